"""Prints reference.txt: checksums of what ml_dtypes makes of every code, and of every f32 at or next to a rounding boundary.

Usage: pip install ml_dtypes && python3 reference.py > reference.txt
"""

import importlib
from typing import Any

import numpy as np

ml_dtypes: Any = importlib.import_module("ml_dtypes")

FORMATS = {
    "F16": np.float16,
    "BF16": ml_dtypes.bfloat16,
    "F8E4M3": ml_dtypes.float8_e4m3fn,
    "F8E5M2": ml_dtypes.float8_e5m2,
    "F6E3M2": ml_dtypes.float6_e3m2fn,
    "F6E2M3": ml_dtypes.float6_e2m3fn,
    "F4E2M1": ml_dtypes.float4_e2m1fn,
}


def checksum(words: list[int]) -> str:
    """FNV-1a over words instead of bytes."""
    digest = 0xCBF29CE484222325
    for word in words:
        digest = (digest ^ word) * 0x100000001B3 % 2**64
    return f"{digest:016x}"


def canonical(values: Any) -> Any:
    """Handlers treat every NaN as the positive quiet one."""
    return np.where(np.isnan(values), np.uint32(0x7FC00000), values.view(np.uint32)).view(np.float32)


def main() -> None:
    # No format has more than 10 fraction bits, so each value and each tie is an f32 whose low 12 bits are zero.
    grid = np.arange(2**20, dtype=np.uint32) << 12
    probes = canonical((grid[:, None] + np.array([0, 1, 0xFFF], dtype=np.uint32)).ravel().view(np.float32))
    print(f"# Made by reference.py with ml_dtypes {ml_dtypes.__version__} and NumPy {np.__version__}.")
    print("# format, bits, largest value, checksum of to_f32, checksum of from_f32")
    for name, dtype in FORMATS.items():
        info, unsigned = ml_dtypes.finfo(dtype), f"u{np.dtype(dtype).itemsize}"
        with np.errstate(all="ignore"):
            values = canonical(np.arange(2**info.bits).astype(unsigned).view(dtype).astype(np.float32))
            codes = probes.astype(dtype).view(unsigned)
        print(name, info.bits, float(info.max), checksum(values.view(np.uint32).tolist()), checksum(codes.tolist()))


if __name__ == "__main__":
    main()
