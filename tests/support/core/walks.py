"""Reads a room page by page, as web/socket/catchup/walk.js does, for scripted users."""

import struct
from collections.abc import Callable

from srpnode.core import codec
from tests.support.core.world import CLUSTER

REQUEST_LABEL, LISTING_LABEL = b"\x08", b"\x02"
REQUEST = struct.Struct(">8s8sQIIB")  # token, cursor, wanted packets, cookie, since, flags
LISTING_HEAD = struct.Struct(">8s8s?B")  # token, next cursor, whether more follows, packets sent
LISTING_TIMES = struct.Struct(">III")  # complete, since, reach
TAG_BYTES = 8
WINDOW_PACKETS = 32
OMITS_PAYLOADS = 16


class Walk:
    """A user's place in one room, and the identity that it asks."""

    def __init__(self, room: bytes, identity: int, since_s: int) -> None:
        self.room = room
        self.identity = identity
        self.token = b""  # of the request that is under way
        self.timeouts = 0
        self._cursor = bytes(8)
        self._since_s = since_s
        self._wanted = 0

    def make_request(self, token: bytes, cookie: int) -> bytes:
        self.token = token
        fields = token, self._cursor, self._wanted, cookie, self._since_s
        message = REQUEST.pack(*fields, OMITS_PAYLOADS)
        self._wanted = 0
        return codec.encode(
            codec.SYNC,
            packet_id=token * 4,
            cluster_id=CLUSTER,
            subcluster_id=self.room,
            usr1=REQUEST_LABEL,
            message=message,
        )

    def read_listing(self, message: bytes, is_known: Callable[[str], object]) -> bool:
        """Returns whether a further request is due."""
        _, cursor, has_more, _ = LISTING_HEAD.unpack_from(message)
        times_at = len(message) - LISTING_TIMES.size
        complete_s, since_s, _ = LISTING_TIMES.unpack_from(message, times_at)
        tags = (
            message[at : at + TAG_BYTES] for at in range(LISTING_HEAD.size, times_at, TAG_BYTES)
        )
        lacking = [index for index, tag in enumerate(tags) if not is_known(tag.hex())]
        self.token, self.timeouts = b"", 0
        if lacking:
            self._wanted = sum(1 << index for index in lacking[:WINDOW_PACKETS])
            return True
        self._cursor = cursor if has_more or complete_s else bytes(8)
        if complete_s and not has_more:
            self._since_s = since_s
        return has_more
