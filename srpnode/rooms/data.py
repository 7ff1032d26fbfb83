"""Turns an application's data into a payload and back. tests/vectors/rooms.json has examples."""

import json
import math
from datetime import date, time
from decimal import Decimal
from typing import Any

BYTES_PREFIX = b"\xff\x01"  # no UTF-8 text begins with 0xff; the second byte is the version
DEPTH_MAX = 100
INTEGER_MAX = 2**53  # JavaScript rounds larger ones
BYTES = (bytes, bytearray, memoryview)

Path = tuple[str | int, ...]


def encode(data: object) -> bytes:
    """Raises TypeError or ValueError for data that would not arrive as it was sent."""
    if isinstance(data, BYTES):
        return BYTES_PREFIX + bytes(data)
    _check(data, ())
    # The error handler writes a lone surrogate as the escape sequence of JSON.
    return _to_json(data).encode(errors="backslashreplace")


def decode(payload: bytes) -> Any:
    """A payload that encode() has not made becomes text, or else stays bytes."""
    if payload.startswith(BYTES_PREFIX):
        return payload[len(BYTES_PREFIX) :]
    try:
        text = payload.decode()
    except UnicodeDecodeError:
        return bytes(payload)
    try:
        return _from_json(text)
    except (ValueError, RecursionError):
        return text


def _check(value: object, path: Path) -> None:
    if value is None or isinstance(value, str):
        return
    if isinstance(value, int):
        if abs(value) > INTEGER_MAX:
            raise ValueError(f"{_name(path)} is too large for JavaScript: send it as a string")
    elif isinstance(value, float):
        if not math.isfinite(value):
            raise ValueError(f"{_name(path)} is {value}, which JSON lacks: send None instead")
    elif len(path) >= DEPTH_MAX:
        raise ValueError(f"data contains itself or has more than {DEPTH_MAX} levels: flatten it")
    elif isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise TypeError(f"{_name(path)} has the key {key!r}: convert it with str()")
            _check(item, (*path, key))
    elif isinstance(value, list | tuple):
        for index, item in enumerate(value):
            _check(item, (*path, index))
    else:
        kind = type(value).__name__
        raise TypeError(f"{_name(path)} has the type {kind}, which JSON lacks: {_remedy(value)}")


def _name(path: Path) -> str:
    return "data" + "".join(f"[{step!r}]" for step in path)


def _remedy(value: object) -> str:
    if isinstance(value, BYTES):
        return "send the bytes as the whole data, upload() them, or convert them with .hex()"
    if isinstance(value, date | time):
        return "convert it with .isoformat()"
    return "convert it to a dict, list, string or number"


def _read_float(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise ValueError("not a finite number")
    return number


def _read_integer(text: str) -> int | float:
    """JavaScript writes a float such as 1e20 as an integer, which encode() would refuse."""
    number = int(text)
    if abs(number) <= INTEGER_MAX:
        return number
    rounded = _read_float(text)
    has_same_digits = Decimal(repr(rounded)) == number
    return rounded if has_same_digits else number


_to_json = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode
_from_json = json.JSONDecoder(
    parse_float=_read_float, parse_int=_read_integer, parse_constant=_read_float
).decode
