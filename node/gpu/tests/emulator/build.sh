#!/usr/bin/env bash
# Builds the emulator in the folder that holds a copy of its sources, under the name of each library that it replaces.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

# Several test processes may want it at once.
exec 9>build.lock
flock 9
[[ ! -e built ]] || exit 0

compile=(c++ -std=gnu++23 -Wall -Wextra -Werror -fPIC)
"${compile[@]}" -O2 -c -o scheduler.o scheduler.cpp
"${compile[@]}" -O0 -shared -pthread -o libcuda.so library.cpp
# NVSHMEM shares the driver's state. NVRTC is looked up by name among the mapped files, so it is a copy.
ln -sf libcuda.so libnvshmem_host.so.3
ln -sf libcuda.so libnvtx3interop.so.1
cp libcuda.so libnvrtc.so.13
ln -sf libnvrtc.so.13 libnvJitLink.so.13
cp libcuda.so libnvrtc.so.12
ln -sf libnvrtc.so.12 libnvJitLink.so.12
# An older toolkit's unversioned library, which must not be the one that is loaded.
cp libcuda.so libnvrtc.so
touch built
