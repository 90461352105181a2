"""The hashes of keys, in the Python subset of handlers, as in `prelude`.

No text is built. Each function takes the hash of a key's text so far and its number of bytes, and returns both after one more part.
"""

from typing import Any

from . import byte_at, byte_count

COMMA, BACKSLASH, MINUS, DIGIT_ZERO, LOWER_A, LOWER_X = b",\\-0ax"
CASE_BIT = 32
MASK = 0xFFFF_FFFF_FFFF_FFFF
# Of the largest `u64`.
DIGITS_MAX = 20
UUID_DIGITS = 32
# `0x` and 16 digits.
HASH_BYTES = 18


def step(hashed: int, byte: int) -> Any:
    return (hashed ^ byte) * 0x0100_0000_01B3 & MASK


def with_comma(hashed: int, size: int) -> Any:
    return step(hashed, COMMA), size + 1


def with_text(hashed: int, size: int, text: str, escapes: bool) -> Any:
    if byte_count(text) == 0:
        raise ValueError
    for at in range(byte_count(text)):
        byte = byte_at(text, at)
        if escapes and byte in (COMMA, BACKSLASH):
            hashed, size = step(hashed, BACKSLASH), size + 1
        hashed = step(hashed, byte)
    return hashed, size + byte_count(text)


def with_int(hashed: int, size: int, number: int) -> Any:
    if number < 0:
        hashed, size = step(hashed, MINUS), size + 1
    rest, scale = abs(number), number & 0 | 1
    for _ in range(DIGITS_MAX):
        if rest // scale < 10:
            break
        scale *= 10
    for _ in range(DIGITS_MAX):
        hashed, size = step(hashed, DIGIT_ZERO + rest // scale % 10), size + 1
        if scale == 1:
            break
        scale //= 10
    return hashed, size


def hex_value(byte: int) -> Any:
    """The value of a hexadecimal digit in lower case, or else 16."""
    if DIGIT_ZERO <= byte <= DIGIT_ZERO + 9:
        return byte - DIGIT_ZERO
    return byte - LOWER_A + 10 if LOWER_A <= byte <= LOWER_A + 5 else 16


def with_uuid(hashed: int, size: int, text: str) -> Any:
    has_hyphens, at = byte_count(text) == UUID_DIGITS + 4, 0
    if not has_hyphens and byte_count(text) != UUID_DIGITS:
        raise ValueError
    for digit in range(UUID_DIGITS):
        if digit in (8, 12, 16, 20):
            if has_hyphens:
                if byte_at(text, at) != MINUS:
                    raise ValueError
                at += 1
            hashed = step(hashed, MINUS)
        byte = byte_at(text, at)
        if byte > DIGIT_ZERO + 9:
            byte |= CASE_BIT
        if hex_value(byte) == 16:
            raise ValueError
        hashed, at = step(hashed, byte), at + 1
    return hashed, size + UUID_DIGITS + 4


def spells_hash(text: str) -> Any:
    if byte_count(text) != HASH_BYTES or byte_at(text, 0) != DIGIT_ZERO or byte_at(text, 1) != LOWER_X:
        return False
    return all(hex_value(byte_at(text, at)) < 16 for at in range(2, HASH_BYTES))


def spelled_hash(text: str) -> Any:
    hashed = 0
    for at in range(2, HASH_BYTES):
        hashed = (hashed << 4 | hex_value(byte_at(text, at))) & MASK
    return hashed


def check_size(size: int, most: int) -> None:
    if size > most:
        raise ValueError
