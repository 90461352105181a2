"""Cuts the North Pacific out of the ETOPO5 relief, and writes it to stdout as a gzipped NumPy array.

    apt-get download ferret-datasets && dpkg-deb -x ferret-datasets_*.deb unpacked
    python north_pacific.py unpacked/usr/share/ferret-vis/data/etopo5.cdf > etopo5-north-pacific.npy.gz

ETOPO5 is by the NOAA National Geophysical Data Center (Data Announcement 88-MGG-02), and in the public domain. The array has
768 x 1,536 heights in metres. Row 0 is the equator, column 0 is 120 degrees east, and a step is 5 arc minutes. Needs SciPy.
"""

import gzip
import importlib
import io
import sys

import numpy as np

relief = importlib.import_module("scipy.io").netcdf_file(sys.argv[1], mmap=False).variables["ROSE"][:]
array = io.BytesIO()
np.save(array, relief[1080:1848, 1440:2976].astype("<i2"))
sys.stdout.buffer.write(gzip.compress(array.getvalue(), mtime=0))
