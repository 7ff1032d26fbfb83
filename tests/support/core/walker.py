"""Reads a room page by page, as socket-relay.js does."""

import struct
from typing import NamedTuple

from srpnode.core import codec
from tests.support.core.world import SUB, Peer, only

SOCKET_REQUEST = b"\x08"
START = bytes(8)
ALL = 2**64 - 1
TAG_BYTES = 8
HAS_STATE, FIRST_VISIT, OMITS_BULK, OMITS_TAGS = b"\x01", b"\x02", b"\x04", b"\x08"
OMITS_PAYLOADS, WANTS_PARTS, NAMES_EVENTS = b"\x10", b"\x20", b"\x50"
CANNOT_TELL, HAS_HEAD, LACKS_HEAD = 1, 2, 3
INCOMPLETE = 2**32 - 1  # the reach of a first visit that lacks packets


class Listing(NamedTuple):
    cursor: bytes
    has_more: bool
    sent: int
    tags: list[bytes]
    read_s: int
    next_since_s: int
    reach_s: int


class Parts(NamedTuple):
    state: int
    held: list[int]  # the indexes
    sent: list[int]


def tags(ids):
    return [each[:TAG_BYTES] for each in ids]


def read_listing(message):
    listed = [message[at : at + TAG_BYTES] for at in range(18, len(message) - 12, TAG_BYTES)]
    times_s = struct.unpack(">3I", message[-12:])
    return Listing(message[8:16], bool(message[16]), message[17], listed, *times_s)


class Walker:
    def __init__(self, world, address="198.51.100.1", kind=Peer, **values):
        self.world = world
        self.peer = kind(address, **{"subcluster": SUB, **values})
        self.connect()

    def connect(self):
        self.world.prove(self.peer)
        (pong,) = only(self.world.send(self.peer, self.peer.ping()), codec.PONG)
        self.cookie = pong.frame["clock"]

    def make_request(self, since_s=0, cursor=START, wanted=0, size=None, flags=b"\0"):
        message = bytes(8) + cursor + struct.pack(">QII", wanted, self.cookie, since_s) + flags
        ids = {"cluster_id": self.peer.cluster, "subcluster_id": self.peer.subcluster}
        return codec.encode(codec.SYNC, usr1=SOCKET_REQUEST, message=message[:size], **ids)

    def request(self, *arguments, **values):
        """Returns the listing, or None. `packets` has the packets of this response."""
        sent = self.world.send(self.peer, self.make_request(*arguments, **values))
        self.packets = only(sent, codec.PUBLISH)
        listings = [read_listing(item.frame["message"]) for item in only(sent, codec.SYNC)]
        return listings[0] if listings else None

    def request_parts(self, head, first=0, wanted=ALL):
        """Returns the response about 64 packets of an event, or None."""
        flags = WANTS_PARTS + head[:TAG_BYTES] + struct.pack(">IQ", first, wanted)
        sent = self.world.send(self.peer, self.make_request(flags=flags))
        self.packets = only(sent, codec.PUBLISH)
        for item in only(sent, codec.SYNC):
            bits, state, count = struct.unpack_from(">8xQBB", item.frame["message"])
            assert count == len(self.packets)
            held = [first + n for n in range(64) if bits >> n & 1]
            return Parts(state, held, [each.frame["index"] for each in self.packets])
        return None

    def walk(self, since_s=0, cursor=START, flags=b"\0", pause_s=0):
        """Returns the tags of all pages. `last` is the last listing, and `pages` their number."""
        listed = []
        for self.pages in range(1, 1000):
            self.last = self.request(since_s, cursor, flags=flags)
            listed += self.last.tags
            cursor = self.last.cursor
            self.world.pass_time(pause_s)
            if not self.last.has_more:
                return listed
        raise AssertionError("the walk does not end")
