"""The messages between members: kind u8 | number u32 | name size u8 | name | body."""

import struct
from typing import NamedTuple

from srpnode.peer.errors import TooLargeError
from srpnode.rooms import data

PRESENCE, BROADCAST, CALL, CANCEL, RESULT, ERROR, PACE = range(1, 8)
READY, BEHIND, MISSING = range(3)  # the number of PACE: how a member keeps up with broadcasts
HEAD = struct.Struct(">BIB")
NUMBERS = 2**32
NAME_BYTES_MAX = 255
BODY_BYTES_MAX = 4_000_000
PRESENCE_BYTES_MAX = 4096
ERROR_BYTES_MAX = 4096


class Frame(NamedTuple):
    kind: int
    number: int
    name: str
    body: bytes


def encode(kind: int, number: int, name: str = "", body: bytes = b"") -> bytes:
    encoded = name.encode()
    return HEAD.pack(kind, number, len(encoded)) + encoded + body


def decode(payload: bytes) -> Frame | None:
    """None if it is malformed, or of an unknown kind."""
    try:
        kind, number, name_bytes = HEAD.unpack_from(payload)
        start = HEAD.size + name_bytes
        name = payload[HEAD.size : start].decode()
    except (struct.error, UnicodeDecodeError):
        return None
    most = PRESENCE_BYTES_MAX if kind == PRESENCE else BODY_BYTES_MAX
    if not (PRESENCE <= kind <= PACE and 0 <= len(payload) - start <= most):
        return None
    return Frame(kind, number, name, payload[start:])


def check_name(name: str) -> None:
    if not isinstance(name, str):
        raise TypeError(f"name: pass a text, such as 'status', not {type(name).__name__}")
    if not 0 < len(name.encode()) <= NAME_BYTES_MAX:
        raise ValueError(f"name: use 1 to {NAME_BYTES_MAX} bytes, and put the rest into the data")


def encode_body(value: object) -> bytes:
    body = data.encode(value)
    if len(body) > BODY_BYTES_MAX:
        raise TooLargeError(
            f"a broadcast, call or result has at most {BODY_BYTES_MAX} bytes, not {len(body)}: "
            "upload() the data and pass its reference, or send it through a byte stream"
        )
    return body
