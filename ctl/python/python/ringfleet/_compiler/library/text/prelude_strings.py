"""The methods of strings, in the Python subset of handlers, as in `prelude`.

`strings.py` converts each argument of a method by its annotation.
"""

import math
from typing import Any

from ...prelude import EXACT, Unsupported, byte_at, byte_count

PLUS, MINUS, DIGIT_ZERO, UNDERSCORE, POINT, LETTER_E = b"+-0_.e"
# The powers of five that fit an int, and of ten that are floats.
FIVES, TENS = tuple(5**it for it in range(28)), tuple(float(10**it) for it in range(23))
# A lower-case letter has this bit, and its capital does not.
CASE_BIT = 32
# The greatest width to which a text is padded.
WIDTH_MAX = 256
# The code points beyond ASCII that `int` and `float` read: the zero of each script's ten digits, and the spaces.
ZEROES = tuple(map(ord, filter(str.isdecimal, map(chr, range(128, 0x2_0000)))))[::10]
SPACES = tuple(map(ord, filter(str.isspace, map(chr, range(128, 0x3001)))))


def substring(text: str, start: int, end: int) -> Any:
    """Returns the bytes from `start` to `end`, which are in order and within the text."""


def mapped(text: str, function: Any) -> Any:
    """Returns a text of the same length, with `function(text, at)` for each byte."""


def element(characters: Any, at: int) -> Any:
    """Returns the character at an index that is within the sequence."""


def buffer(size: int) -> Any:
    """Returns an empty text that `push` can extend to the greatest possible `size`."""


def push(into: str, text: str) -> None:
    """Appends to a buffer, in place."""


def parts_list(text: str, maxsplit: int) -> Any:
    """Returns an empty list with room for the parts of a text."""


def fnv1a(text: str) -> Any:
    hashed = 0xCBF2_9CE4_8422_2325
    for at in range(byte_count(text)):
        hashed = (hashed ^ byte_at(text, at)) * 0x0100_0000_01B3 & 0xFFFF_FFFF_FFFF_FFFF
    return hashed


def isascii(text: str, /) -> bool:
    return all(byte_at(text, at) < 128 for at in range(byte_count(text)))


def ascii_length(text: str) -> Any:
    if not isascii(text):
        raise Unsupported
    return byte_count(text)


def character_at(characters: Any, index: int) -> Any:
    if not -len(characters) <= index < len(characters):
        raise IndexError
    return element(characters, index + len(characters) if index < 0 else index)


def code(text: str) -> Any:
    if len(text) != 1:
        raise TypeError
    return code_at(text, 0)


def code_at(text: str, start: int) -> Any:
    """The code point whose UTF-8 begins at this byte."""
    lead = byte_at(text, start)
    if lead < 0x80:
        return lead
    more = 1 + (lead >= 0xE0) + (lead >= 0xF0)
    point = lead & 0x3F >> more
    for at in range(more):
        point = (point << 6 | byte_at(text, start + 1 + at) & 0x3F) & 0x1F_FFFF
    return point


def is_space(byte: int) -> bool:
    return 9 <= byte <= 13 or 28 <= byte <= 32


def is_digit(byte: int) -> bool:
    return DIGIT_ZERO <= byte <= DIGIT_ZERO + 9


def is_lower(byte: int) -> bool:
    return 97 <= byte <= 122


def is_upper(byte: int) -> bool:
    return 65 <= byte <= 90


def is_letter(byte: int) -> bool:
    return is_lower(byte | CASE_BIT)


def cased(byte: int, to_upper: bool) -> int:
    if not is_letter(byte):
        return byte
    return byte & ~CASE_BIT if to_upper else byte | CASE_BIT


def lower(text: str, /) -> Any:
    return mapped(text, lambda it, at: cased(byte_at(it, at), False))


def upper(text: str, /) -> Any:
    return mapped(text, lambda it, at: cased(byte_at(it, at), True))


def swapcase(text: str, /) -> Any:
    return mapped(text, lambda it, at: cased(byte_at(it, at), is_lower(byte_at(it, at))))


def capitalize(text: str, /) -> Any:
    return mapped(text, lambda it, at: cased(byte_at(it, at), at == 0))


def title(text: str, /) -> Any:
    return mapped(text, lambda it, at: cased(byte_at(it, at), at == 0 or not is_letter(byte_at(it, at - 1))))


def consists_of(text: str, test: Any) -> bool:
    return bool(ascii_length(text) > 0 and all(test(byte_at(text, at)) for at in range(byte_count(text))))


def has_any(text: str, test: Any) -> bool:
    return any(test(byte_at(text, at)) for at in range(ascii_length(text)))


def isdigit(text: str, /) -> bool:
    return consists_of(text, is_digit)


def isalpha(text: str, /) -> bool:
    return consists_of(text, is_letter)


def isalnum(text: str, /) -> bool:
    return consists_of(text, lambda byte: is_letter(byte) or is_digit(byte))


def isspace(text: str, /) -> bool:
    return consists_of(text, is_space)


def islower(text: str, /) -> bool:
    return has_any(text, is_lower) and not has_any(text, is_upper)


def isupper(text: str, /) -> bool:
    return has_any(text, is_upper) and not has_any(text, is_lower)


casefold = lower
isdecimal = isnumeric = isdigit


def is_stripped(byte: int, chars: Any) -> bool:
    return is_space(byte) if chars is None else any(byte_at(chars, at) == byte for at in range(byte_count(chars)))


def stripped(text: str, chars: Any, from_left: bool, from_right: bool) -> Any:
    size = ascii_length(text)
    start, end = size if from_left else 0, 0
    for at in range(size):
        if not is_stripped(byte_at(text, at), chars):
            start, end = min(start, at), at + 1
    return substring(text, start, max(start, end) if from_right else size)


def strip(text: str, chars: str | None = None, /) -> Any:
    return stripped(text, chars, True, True)


def lstrip(text: str, chars: str | None = None, /) -> Any:
    return stripped(text, chars, True, False)


def rstrip(text: str, chars: str | None = None, /) -> Any:
    return stripped(text, chars, False, True)


def removeprefix(text: str, prefix: str, /) -> Any:
    return substring(text, byte_count(prefix) if text.startswith(prefix) else 0, ascii_length(text))


def removesuffix(text: str, suffix: str, /) -> Any:
    return substring(text, 0, ascii_length(text) - (byte_count(suffix) if text.endswith(suffix) else 0))


def stands_at(text: str, part: str, start: int) -> bool:
    if start + byte_count(part) > byte_count(text):
        return False
    return all(byte_at(text, start + at) == byte_at(part, at) for at in range(byte_count(part)))


def starts(text: str, part: str, start: Any, end: Any) -> Any:
    """The first and the last position at which `part` could begin within `text[start:end]`."""
    size = ascii_length(text)
    first = 0 if start is None else start + size if start < 0 else start
    stop = size if end is None else end + size if end < 0 else end
    return max(first, 0), max(min(stop, size), 0) - byte_count(part)


def find(text: str, sub: str, start: int | None = None, end: int | None = None, /) -> Any:
    first, last = starts(text, sub, start, end)
    for at in range(last + 1):
        if at >= first and stands_at(text, sub, at):
            return at
    return -1


def rfind(text: str, sub: str, start: int | None = None, end: int | None = None, /) -> Any:
    first, last = starts(text, sub, start, end)
    for at in reversed(range(last + 1)):
        if at >= first and stands_at(text, sub, at):
            return at
    return -1


def found(at: int) -> int:
    if at < 0:
        raise ValueError
    return max(at, 0)


def index(text: str, sub: str, start: int | None = None, end: int | None = None, /) -> Any:
    return found(find(text, sub, start, end))


def rindex(text: str, sub: str, start: int | None = None, end: int | None = None, /) -> Any:
    return found(rfind(text, sub, start, end))


def count(text: str, sub: str, start: int | None = None, end: int | None = None, /) -> Any:
    first, last = starts(text, sub, start, end)
    number = 0
    for at in range(last + 1):
        if at >= first and stands_at(text, sub, at):
            number, first = number + 1, at + byte_count(sub)
    return number


def around(text: str, start: int, end: int) -> Any:
    return substring(text, 0, start), substring(text, start, end), substring(text, end, byte_count(text))


def partition(text: str, sep: str, /) -> Any:
    if not sep:
        raise ValueError
    at, size = find(text, sep), byte_count(text)
    return around(text, size if at < 0 else at, size if at < 0 else at + byte_count(sep))


def rpartition(text: str, sep: str, /) -> Any:
    if not sep:
        raise ValueError
    at = rfind(text, sep)
    return around(text, max(at, 0), 0 if at < 0 else at + byte_count(sep))


def split(text: str, /, sep: str | None = None, maxsplit: int = -1) -> Any:
    if sep is not None and not sep:
        raise ValueError
    size, parts, start = ascii_length(text), parts_list(text, maxsplit), 0
    for at in range(size):
        if at >= start and (is_space(byte_at(text, at)) if sep is None else stands_at(text, sep, at)):
            if sep is not None or start < at:
                if len(parts) == maxsplit:
                    break
                parts.append(substring(text, start, at))
            start = at + (1 if sep is None else byte_count(sep))
    if sep is not None or start < size:
        parts.append(substring(text, start, size))
    return parts


def rsplit(text: str, /, sep: str | None = None, maxsplit: int = -1) -> Any:
    parts = split(text[::-1], None if sep is None else sep[::-1], maxsplit)
    parts.reverse()
    for at in range(len(parts)):
        parts[at] = parts[at][::-1]
    return parts


def replace(text: str, old: str, new: str, count: int = -1, /) -> Any:
    size, start, done = ascii_length(text), 0, 0
    result = buffer(size + (size + 1) * max(0, byte_count(new) - byte_count(old)))
    for at in range(size + 1):
        if at >= start and done != count and stands_at(text, old, at):
            push(result, new)
            start, done = at + byte_count(old), done + 1
        if start <= at < size:
            push(result, substring(text, at, at + 1))
    return result


def padded(text: str, width: int, fill: str, align: str) -> Any:
    """`align` is that of a format, or "center", whose odd character may go to the left."""
    if len(fill) != 1:
        raise TypeError
    missing = max(max(width, 0) - len(text), 0)
    left = 0 if align == "<" else missing if align == ">" else missing // 2
    if align == "center":
        left += missing & width & 1
    result = buffer(byte_count(text) + min(max(width, 0), WIDTH_MAX) * byte_count(fill))
    for _ in range(left):
        push(result, fill)
    push(result, text)
    for _ in range(missing - left):
        push(result, fill)
    return result


def ljust(text: str, width: int, fillchar: str = " ", /) -> Any:
    return padded(text, width, fillchar, "<")


def rjust(text: str, width: int, fillchar: str = " ", /) -> Any:
    return padded(text, width, fillchar, ">")


def center(text: str, width: int, fillchar: str = " ", /) -> Any:
    return padded(text, width, fillchar, "center")


def zfill(text: str, width: int, /) -> Any:
    sign = "-" if text.startswith("-") else "+" if text.startswith("+") else ""
    rest = substring(text, byte_count(sign), byte_count(text))
    return sign + padded(rest, max(width, 0) - byte_count(sign), "0", ">")


def in_ascii(point: int) -> Any:
    for zero in ZEROES:
        if zero <= point <= zero + 9:
            return "0123456789"[point - zero]
    if point not in SPACES:
        raise ValueError
    return " "


def numeral(text: str) -> Any:
    """The text of a number in ASCII, without the spaces around it."""
    if not isascii(text):
        plain = buffer(byte_count(text))
        for at in range(byte_count(text)):
            if byte_at(text, at) & 0xC0 != 0x80:
                push(plain, substring(text, at, at + 1) if byte_at(text, at) < 0x80 else in_ascii(code_at(text, at)))
        text = plain
    return stripped(text, " \t\n\v\f\r", True, True)


def parsed_int(text: str) -> Any:
    """`int(text)`. The number is built below zero, where there is room for one more."""
    digits = numeral(text)
    sign = byte_at(digits, 0) if digits else 0
    number, follows_digit = 0, False
    for at in range(byte_count(digits)):
        byte = byte_at(digits, at)
        if not (is_digit(byte) or byte == UNDERSCORE and follows_digit or at == 0 and byte in (PLUS, MINUS)):
            raise ValueError
        follows_digit = is_digit(byte)
    if not follows_digit:
        raise ValueError
    # Text that is no number raises above, before its digits can overflow.
    for at in range(byte_count(digits)):
        if is_digit(byte := byte_at(digits, at)):
            number = number * 10 - (byte - DIGIT_ZERO)
    return number if sign == MINUS else -number


def parsed_float(text: str) -> Any:
    """`float(text)`. One correctly rounded operation on exact operands gives the result, or else it is a fault."""
    body = lower(numeral(text))
    sign = -1.0 if body.startswith("-") else 1.0
    if body in ("inf", "+inf", "-inf", "infinity", "+infinity", "-infinity", "nan", "+nan", "-nan"):
        return math.nan if body.endswith("nan") else sign * math.inf
    digits = places = exponent = before = 0
    has_digit = has_point = has_exponent = is_below = False
    for at in range(byte_count(body)):
        byte = byte_at(body, at)
        if before == UNDERSCORE and not is_digit(byte):
            raise ValueError
        if is_digit(byte):
            has_digit = True
        elif byte == POINT and not has_point and not has_exponent:
            has_point = True
        elif byte == LETTER_E and has_digit and not has_exponent:
            has_exponent = True
        elif byte in (PLUS, MINUS) and (at == 0 or before == LETTER_E):
            is_below = at > 0 and byte == MINUS
        elif byte != UNDERSCORE or not is_digit(before):
            raise ValueError
        before = byte
    if not has_digit or not is_digit(before) and before != POINT:
        raise ValueError
    # Text that is no number raises above, before its digits can overflow.
    has_point = has_exponent = False
    for at in range(byte_count(body)):
        byte = byte_at(body, at)
        if is_digit(byte) and has_exponent:
            exponent = exponent * 10 + (byte - DIGIT_ZERO)
        elif is_digit(byte):
            digits, places = digits * 10 + (byte - DIGIT_ZERO), places + has_point
        has_point, has_exponent = has_point or byte == POINT, has_exponent or byte == LETTER_E
    power = (-exponent if is_below else exponent) - places
    if digits == 0:
        return sign * 0.0
    if -len(FIVES) < power <= 0:
        return sign * (digits / FIVES[-power]) / (1 << -power)
    if digits > EXACT or not 0 < power < len(TENS):
        raise Unsupported
    return sign * digits * TENS[power]
