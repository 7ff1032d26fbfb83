"""The packets with which one server reads the archive of another. All are sync packets.

    request   Asks for the listings after a cursor, and has a wish for each packet that is lacking.
    copy      One for each wish: the stored datagram, with another type and the wish's number in its
              hops, because a full datagram has no room for a label. If the packet is gone, the copy
              has only that number, and the nonce as its message.
    listing   One to five follow the copies. Each describes either packets or losses.

Times are ages in seconds, so the clocks of two servers need not agree.
"""

import struct
from enum import IntEnum, IntFlag
from typing import NamedTuple, Self

from srpnode.archive import packets
from srpnode.core import codec

REQUEST_LABEL = b"\6"  # usr1
NONCE_BYTES = 8
START = bytes(20)  # a cursor that no source knows
WISHES_MAX = 80  # of a request
LISTINGS_MAX = 5  # of a response
ITEMS_MAX = 48  # of a listing
LOSSES_MAX = 60  # of a listing
NUMBERS = 1 << 24  # of wishes
LEFT_BITS = 20  # of the time that an item has left; its slot has the other twelve
LEFT_MAX_S = (1 << LEFT_BITS) - 1
NEVER_S = 1 << 29  # the age of a loss that has not happened

_REQUEST = struct.Struct(">8sBB20s")
_WISH = struct.Struct(">I4sI")
_LISTING = struct.Struct(">8sBBBI20s20s")
_ITEM = struct.Struct(">4sIIII")
_LOSS = struct.Struct(">I3i")
_CURSOR = struct.Struct(">3sB4sQI")
_CURSOR_MAGIC = b"arc"
_WANTS_NEWS, _WANTS_LOSSES = 128, 64  # beside the number of listings
_TYPE_AT, _HOPS_AT, _HOPS_END = 4, 11, 15  # in a datagram
_COPY_BIT = 128  # in the first byte of the hops
_FEATURES_AT, _MARK_AT = 19, 25  # in the packet ID of a pong (core/access/verdicts.pxd)
_LISTS_NEWS, _MARK_FEATURES = 128, 128


class Name(NamedTuple):
    """Identifies a packet within one reading."""

    id_start: bytes  # four bytes
    content: int  # a hash under the nonce, which tells packets with the same ID apart


class Wish(NamedTuple):
    number: int
    name: Name


class Request(NamedTuple):
    nonce: bytes  # the fetcher's secret for this reading
    round: int
    listings: int  # with 0, the response has one listing without records
    wants_news: bool  # a cursor at the end begins the next pass
    wants_losses: bool  # the pass ends with the table of losses
    cursor: bytes
    wishes: list[Wish]

    def pack(self) -> bytes:
        wanted = self.listings | _WANTS_NEWS * self.wants_news | _WANTS_LOSSES * self.wants_losses
        wishes = b"".join(_WISH.pack(number, *name) for number, name in self.wishes)
        return _REQUEST.pack(self.nonce, self.round, wanted, self.cursor) + wishes

    @classmethod
    def unpack(cls, message: bytes) -> Self | None:
        if len(message) < _REQUEST.size:
            return None
        nonce, round_number, wanted, cursor = _REQUEST.unpack_from(message)
        records = _WISH.iter_unpack(_trim(message[_REQUEST.size :], _WISH))
        return cls(
            nonce,
            round_number,
            min(wanted % _WANTS_LOSSES, LISTINGS_MAX),
            bool(wanted & _WANTS_NEWS),
            bool(wanted & _WANTS_LOSSES),
            cursor,
            [Wish(number, Name(*name)) for number, *name in records][:WISHES_MAX],
        )


class Item(NamedTuple):
    """Describes a packet."""

    name: Name
    age_s: int
    left_s: int  # until it leaves the cache for plain peers
    slot: int  # of its room in the table of losses
    payer: int  # a keyed hash of the address that pays for its room; 0: unknown

    def pack(self) -> bytes:
        return _ITEM.pack(*self.name, self.age_s, self.slot << LEFT_BITS | self.left_s, self.payer)


class Loss(NamedTuple):
    """The ages of the newest packets that the rooms of one slot have lost."""

    slot: int
    lasting_age_s: int  # of a packet without a ttl
    brief_age_s: int  # of a packet with a ttl
    deadline_age_s: int  # of the last such deadline; negative until it has passed

    def pack(self) -> bytes:
        return _LOSS.pack(*self)


class Flag(IntFlag):
    ENDS_RESPONSE = 1
    ENDS_PASS = 2
    HAS_LOSSES = 16


class Listing(NamedTuple):
    nonce: bytes
    round: int
    flags: int
    copies: int  # that have preceded it in this response; the core fills this in
    held: int  # packets at the source; may be 0 after the first pass
    cursor: bytes
    next_cursor: bytes
    records: bytes

    def pack(self) -> bytes:
        return _LISTING.pack(*self[:-1]) + self.records

    @classmethod
    def unpack(cls, message: bytes) -> Self | None:
        if len(message) < _LISTING.size:
            return None
        return cls._make((*_LISTING.unpack_from(message), message[_LISTING.size :]))

    def read_items(self) -> list[Item]:
        if self.flags & Flag.HAS_LOSSES:
            return []
        records = _ITEM.iter_unpack(_trim(self.records, _ITEM))
        return [
            Item(Name(start, content), age_s, both & LEFT_MAX_S, both >> LEFT_BITS, payer)
            for start, content, age_s, both, payer in records
        ]

    def read_losses(self) -> list[Loss]:
        if not self.flags & Flag.HAS_LOSSES:
            return []
        records = _LOSS.iter_unpack(_trim(self.records, _LOSS))
        return [Loss(slot % (1 << packets.SLOT_BITS), *ages_s) for slot, *ages_s in records]


def _trim(records: bytes, layout: struct.Struct) -> bytes:
    return records[: len(records) - len(records) % layout.size]


class Stage(IntEnum):
    """What a pass lists next. Linked servers store these numbers in their cursors."""

    ALL_PACKETS = 16
    ALL_LOSSES = 17
    NEWS = 18
    OWN_LOSSES = 19
    END = 20


class Position(NamedTuple):
    """What the cursor of an archive means."""

    stage: Stage
    run: bytes  # of the source, when it made the cursor
    serial: int  # of the last packet that has been listed
    detail: int  # among packets: how many serials the pass has left. Among losses: the next slot

    def pack(self) -> bytes:
        return _CURSOR.pack(_CURSOR_MAGIC, *self)

    @classmethod
    def unpack(cls, cursor: bytes) -> Self | None:
        magic, stage, run, serial, detail = _CURSOR.unpack(cursor)
        if magic != _CURSOR_MAGIC or not Stage.ALL_PACKETS <= stage <= Stage.END or serial >> 62:
            return None
        return cls(Stage(stage), run, serial, detail)


def name_packet(data: bytes, nonce: bytes) -> Name:
    return Name(packets.read_packet_id(data)[:4], codec.name_content(data, nonce))


def has_name(data: bytes, name: Name, nonce: bytes) -> bool:
    return name_packet(data, nonce) == name


def is_copy(data: bytes) -> bool:
    return data[_TYPE_AT] == codec.SYNC and data[_HOPS_AT] >= _COPY_BIT


def pack_copy(data: bytes | None, number: int, nonce: bytes) -> bytes:
    """data: the stored datagram, or None if the packet is gone"""
    copy = bytearray(data or codec.encode(codec.SYNC, message=nonce))
    hops = min(int.from_bytes(copy[_HOPS_AT:_HOPS_END]), _COPY_BIT - 1)
    copy[_TYPE_AT] = codec.SYNC
    copy[_HOPS_AT:_HOPS_END] = bytes([_COPY_BIT | hops]) + (number % NUMBERS).to_bytes(3)
    return bytes(copy)


def unpack_copy(copy: bytes) -> tuple[int, bytes]:
    """The wish's number, and the publish."""
    data = bytearray(copy)
    data[_TYPE_AT] = codec.PUBLISH
    data[_HOPS_AT:_HOPS_END] = (copy[_HOPS_AT] - _COPY_BIT).to_bytes(4)
    return int.from_bytes(copy[_HOPS_AT + 1 : _HOPS_END]), bytes(data)


def is_supplying(pong_id: bytes) -> bool:
    """Whether the packet ID of a pong says that its sender responds to requests for the news."""
    if pong_id[20:24] != b"srp1" or len(pong_id) <= _MARK_AT:
        return False
    return bool(pong_id[_MARK_AT] & _MARK_FEATURES and pong_id[_FEATURES_AT] & _LISTS_NEWS)
