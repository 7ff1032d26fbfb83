"""Finds a member by its peer ID or public key, also in a room that is too large to list it."""

import asyncio
import contextlib

from srpnode import parse
from srpnode.peer.crypto import check_length
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.room import Member, Room
from srpnode.peer.errors import UnreachableError

TAG_BYTES = 8
EARLY_S = 0.05  # until our first join has left
RETRY_S = 1.0
RETRY_MAX_S = 4.0


def tag_of(room: Room, public_key: bytes) -> bytes:
    """What the nodes know a member's public key by. It differs from room to room."""
    return room.sealer.authenticate(b"member", public_key)[:TAG_BYTES]


async def find(context: Context, room: Room, given: str | bytes, timeout_s: float | None) -> Member:
    """See Subcluster.find()."""
    member: str | bytes
    if isinstance(given, str):
        member = parse.hex_id(given, "peer ID")
        wanted = bytes.fromhex(member)
    else:
        member = check_length(given, 32, "public key")
        wanted = tag_of(room, member)
    wait_s = RETRY_S
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while True:
                room.check_open()
                if found := _find_listed(room, member):
                    return found
                is_sent = context.core.look_up(context.me.cluster_id, room.subcluster_id, wanted)
                await context.waiters.wait(
                    lambda: room.is_closed or _find_listed(room, member),
                    wait_s if is_sent else EARLY_S,
                )
                wait_s = min(2 * wait_s, RETRY_MAX_S) if is_sent else wait_s
    remedy = "check that it runs and is in this room"
    if isinstance(member, str):
        remedy += ". If this is a member's `id` from join(), pass bytes.fromhex(id)"
    raise UnreachableError(f"the member was not found within {timeout_s:g} s: {remedy}")


def _find_listed(room: Room, member: str | bytes) -> Member | None:
    if isinstance(member, str):
        return room.members.get(member)
    # Only a session proves a key. After a crash, the newest peer is the one that runs.
    proven = (each for each in reversed(room.members.values()) if each.reliable)
    return next((each for each in proven if each.public_key == member), None)
