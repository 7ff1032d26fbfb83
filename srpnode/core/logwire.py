"""The wire format of the room log, for clients and the service.

See docs/internals/history-protocol.md.
"""

import json
import re
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import sha256
from typing import Any, NamedTuple

from srpnode.core import codec

SUBPROTOCOL = "srp-log-1"
PART_BYTES = 65_536  # a larger record travels in parts
RECORD_BYTES_MAX = 12_000_000  # holds the datagrams of an event of 8 MB
DATAGRAMS_MAX = RECORD_BYTES_MAX // 1_024 + 1  # in a record
REQUEST_BYTES_MAX = PART_BYTES + 1_024
RESPONSE_BYTES_MAX = 262_144
PAGE_BYTES = 131_072
PAGE_RECORDS = 256
REQUESTS_MAX = 256  # in flight on one connection, besides one follower for each room
ROOMS_MAX = 1_024  # open on one connection
NAMES_MAX = 32  # in the filter of one request
ID_BYTES = 16
CREDIT_BYTES_MAX = 1 << 30  # in one request
START = "0-0000000000000000"  # the cursor before a room's first record
RETRYABLE = frozenset({"busy", "unavailable"})
WRITER = "writer"
READER = "reader"
ROLES = (WRITER, READER)  # what only the owner of a room is
# The name of every version. It hides the value's name, and no application's event has it.
VALUE_EVENT = "srpnode\0value"

PREFIX = struct.Struct(">IH")
_CURSOR = re.compile(r"(0|[1-9][0-9]{0,14})-[0-9a-f]{16}")
_from_json = json.JSONDecoder().raw_decode  # json.loads() takes twice as long
_to_json = json.JSONEncoder(separators=(",", ":")).encode


class LogError(Exception):
    """A request failed. `code` is one of the protocol's error codes, which `reason` may refine."""

    def __init__(self, code: str, message: str, reason: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason


class Frame(NamedTuple):
    """One WebSocket message."""

    request_id: int
    header: dict[str, Any]
    body: bytes


@dataclass(frozen=True, slots=True)
class Listed:
    """One record of a page. `data` is None if the record must be fetched in parts."""

    cursor: str
    time_ms: int
    size: int
    data: bytes | None


def encode(request_id: int, header: dict[str, Any], body: bytes = b"") -> bytes:
    return join_message(request_id, encode_header(header), body)


def encode_header(header: dict[str, Any]) -> bytes:
    return _to_json(header).encode()


def join_message(request_id: int, header: bytes, body: bytes) -> bytes:
    return PREFIX.pack(request_id, len(header)) + header + body


def decode(message: bytes) -> Frame:
    """Raises LogError."""
    try:
        request_id, length = PREFIX.unpack_from(message)
        end = PREFIX.size + length
        text = message[PREFIX.size : end].strip(b" \t\n\r").decode()
        header, used = _from_json(text)
    except (struct.error, ValueError, RecursionError):
        raise LogError("malformed", "the message has no JSON header") from None
    if end > len(message) or used < len(text) or not isinstance(header, dict):
        raise LogError("malformed", "the header is truncated or is not an object")
    return Frame(request_id, header, message[end:])


def room_challenge(nonce: bytes, cluster_id: bytes, room_id: bytes, host: str) -> bytes:
    """What a client signs with the room's private key."""
    return b"srp-log-open1" + nonce + cluster_id + room_id + host.encode()


def owner_challenge(challenge: bytes) -> bytes:
    """What the owner of a room signs."""
    return b"srpnode\0" + challenge


def owned_room_id(role: str, owner: bytes, room_key: bytes) -> bytes:
    """It contains the room's rule, so nobody can open the room under another."""
    return sha256(b"srpnode\0" + role.encode() + owner + room_key).digest()


def position(cursor: object) -> int:
    """The number of a cursor's record in its room. Raises LogError."""
    if not isinstance(cursor, str) or not (match := _CURSOR.fullmatch(cursor)):
        raise LogError("malformed", "not a cursor; pass one that the log returned")
    return int(match[1])


def join_record(datagrams: Iterable[bytes]) -> bytes:
    return b"".join(len(datagram).to_bytes(2, "big") + datagram for datagram in datagrams)


def split_record(record: bytes) -> list[bytes]:
    """The datagrams of a record. Raises LogError."""
    datagrams: list[bytes] = []
    end = 0
    while end < len(record) or not datagrams:
        start = end + 2
        end = start + int.from_bytes(record[end:start], "big")
        if not start < end <= len(record) or len(datagrams) == DATAGRAMS_MAX:
            raise LogError("malformed", "the record is not the datagrams of one event")
        datagrams.append(record[start:end])
    return datagrams


def check_record(record: bytes, cluster_id: bytes, room_id: bytes) -> tuple[bytes, bytes]:
    """Returns the ID that recognises a repeat, and the event name's ID. Raises LogError.

    A sender renews the tag of an event that waits, so the ID leaves it out.
    """
    try:
        digest, event_id = codec.identify_record(record, cluster_id, room_id, DATAGRAMS_MAX)
    except ValueError as error:
        raise LogError("malformed", str(error)) from None
    return digest[:ID_BYTES], event_id


def event_id_of(record: bytes) -> bytes:
    """The ID of the event's name, in a record that has passed check_record()."""
    return codec.decode(split_record(record)[0])["usr1"]


def read_page(frame: Frame) -> list[Listed]:
    """The records of a response to read, back or find. Raises LogError."""
    rows = frame.header.get("records")
    records = []
    offset = 0
    if not isinstance(rows, list):
        rows = [None]  # refused below, like any malformed row
    for row in rows:
        match row:
            case [str(cursor), int(time_ms), int(size)] if 0 < size <= RECORD_BYTES_MAX:
                position(cursor)
                data = frame.body[offset : offset + size] if size <= PART_BYTES else None
                offset += 0 if data is None else size
                records.append(Listed(cursor, time_ms, size, data))
            case _:
                raise LogError("malformed", "the page has no valid list of records")
    if offset != len(frame.body):
        raise LogError("malformed", "the page's body does not match its list of records")
    return records
