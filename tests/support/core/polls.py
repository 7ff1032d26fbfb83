"""Polls one identity for rosters, as web/socket/servers/rosters.js does, for scripted users."""

import struct
from collections.abc import Iterable

from srpnode.core import codec
from tests.support.core.world import CLUSTER

POLL_LABEL, ROSTERS_LABEL = b"\x14", b"\x15"
HEAD = struct.Struct(">4sI")  # token, cookie
RECORD = struct.Struct(">BB4s")  # position in the poll, entries or a code, digest
LINKS_AT = 4  # in a response, after the token
TAG_BYTES = 3
ENTRY_BYTES = 4
TOO_LARGE, NO_MEMBER = 254, 255


def encode_poll(rooms: list[bytes], cookie: int, cluster: bytes = CLUSTER) -> bytes:
    message = HEAD.pack(b"poll", cookie) + b"".join(rooms)
    return codec.encode(
        codec.SYNC, packet_id=POLL_LABEL, cluster_id=cluster, usr1=POLL_LABEL, message=message
    )


def read_digests(rosters: bytes) -> dict[int, bytes]:
    """Of each room that lists the asker, by its position in the poll."""
    digests = {}
    at = LINKS_AT + 1 + TAG_BYTES * rosters[LINKS_AT]
    while at < len(rosters):
        position, code, digest = RECORD.unpack_from(rosters, at)
        at += RECORD.size + (ENTRY_BYTES * code if code < TOO_LARGE else 0)
        if code != NO_MEMBER:
            digests[position] = digest
    return digests


def add_to_digest(digest: bytes, packet_ids: Iterable[bytes]) -> bytes:
    """What a room's digest becomes when these packets arrive."""
    total = int.from_bytes(digest) + sum(int.from_bytes(each[:3] + b"\1") for each in packet_ids)
    return (total % 2**32).to_bytes(4)
