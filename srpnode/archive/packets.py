"""What the archive reads from a datagram, and the units in which it keeps one.

A room's *name* is the first two fields of its packets, as they are on the wire. An *ID* is the
first eight bytes of a packet ID as a signed number, which SQLite stores and compares quickly.
"""

import struct
import zlib

from srpnode.core import codec

SECOND = 1 << 16  # in the unit of a packet's position
TTL_S = codec.TTL_MS // 1000
TTL_SLACK_MS = 1_800_000  # a ttl that is at most so much below the default counts as none
INDEX_AT = 15
TTL_AT = 19
FIELDS_AT = 23
LENGTH_BYTES = 2  # precede each field
SMALL_PARTS = 64  # an event with more data fragments is large, because it exceeds 64 KB
SLOT_BITS = 12
UNCLAIMED = 1  # as a payer: a flood may have hidden the address (ordering.py); 0 is unknown


def is_own_ttl(ttl_ms: int) -> bool:
    """Whether the sender has chosen this ttl. Socket sends six hours by default."""
    return not codec.TTL_MS - TTL_SLACK_MS <= ttl_ms <= codec.TTL_MS


def find_deadline_s(arrived_s: int, ttl_ms: int) -> int:
    """The first second in which a packet is overdue, or 0 if it has no ttl of its own."""
    return arrived_s + ttl_ms // 1000 + 1 if is_own_ttl(ttl_ms) else 0


def read_ttl_ms(data: bytes) -> int:
    return int.from_bytes(data[TTL_AT:FIELDS_AT])


def clamp_own_ttl_ms(left_ms: int) -> int:
    """Keeps what is left of an own ttl from looking like the default, or like 0 for no limit."""
    left_ms = max(left_ms, 1)
    return left_ms if is_own_ttl(left_ms) else codec.TTL_MS - TTL_SLACK_MS - 1


def shorten_ttl(data: bytes, by_s: int) -> bytes:
    left_ms = clamp_own_ttl_ms(read_ttl_ms(data) - 1000 * by_s)
    return data[:TTL_AT] + left_ms.to_bytes(4) + data[FIELDS_AT:]


def read_previous_id(data: bytes, name: bytes) -> int:
    """In a data fragment, that is the ID of the event's head."""
    at = FIELDS_AT + len(name) + LENGTH_BYTES
    return int.from_bytes(data[at : at + 8], signed=True)


def _skip_fields(data: bytes, count: int) -> int:
    """Unlike the decoder, this raises nothing for a damaged datagram."""
    at = FIELDS_AT
    for _ in range(count):
        at += LENGTH_BYTES + int.from_bytes(data[at : at + LENGTH_BYTES])
    return at


def read_name(data: bytes) -> bytes:
    return data[FIELDS_AT : _skip_fields(data, 2)]


def read_packet_id(data: bytes) -> bytes:
    at = _skip_fields(data, 3) + LENGTH_BYTES
    return data[at : at + 32]


def split_name(name: bytes) -> tuple[bytes, bytes]:
    """Returns the padded IDs of the cluster and the room."""
    room_at = LENGTH_BYTES + name[1]
    cluster, room = name[LENGTH_BYTES:room_at], name[room_at + LENGTH_BYTES :]
    return cluster.ljust(32, b"\0"), room.ljust(32, b"\0")


def find_slot(name: bytes) -> int:
    """The room's slot in the table of losses. Linked servers must agree on it."""
    total: int = sum(struct.unpack("<8Q", b"".join(split_name(name))))
    return total * 0x9E3779B97F4A7C15 % 2**64 >> 64 - SLOT_BITS


def find_range(prefix: bytes) -> tuple[int, int]:
    """The lowest and the highest ID that begin with these bytes."""
    first = int.from_bytes(prefix[:8].ljust(8, b"\0"), signed=True)
    return first, first + (1 << 8 * max(8 - len(prefix), 0)) - 1


def find_checksum(data: bytes, place: int) -> int:
    """SQLite returns a flipped bit without an error, so each row has this checksum."""
    seed = (place ^ place >> 32) % 2**32
    return zlib.crc32(data, seed) - 2**31  # a signed number takes four bytes


def is_sound(data: object, place: object, checksum: object) -> bool:
    """A flipped bit can also change the type of a column."""
    if not isinstance(data, bytes) or not isinstance(place, int):
        return False
    return find_checksum(data, place) == checksum
