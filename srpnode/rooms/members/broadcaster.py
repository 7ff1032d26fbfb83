"""Sends our broadcasts, in order, once the members are known and their queues have space."""

import asyncio
from collections.abc import Callable

from srpnode.peer.errors import ClosedError, StalledError
from srpnode.peer.session_room import SessionRoom
from srpnode.rooms.members.links import BACKLOG_BYTES, Link, Links, Target
from srpnode.rooms.members.waiting import Waiting

WAITING_MAX = 16_384
WAITING_BYTES_MAX = 64_000_000


class Broadcaster:
    def __init__(
        self, room: SessionRoom, links: Links, waiting: Waiting, is_online: Callable[[], bool]
    ) -> None:
        self._room = room
        self._links = links
        self._waiting = waiting
        self._is_online = is_online
        self._has_discovered = False
        self._owners: dict[asyncio.Future[int], object] = {}
        self._waiting_bytes = 0

    async def broadcast(
        self,
        owner: object,
        payload: bytes,
        to: list[Target] | None,
        is_reliable: bool,
        timeout_s: float | None,
    ) -> int:
        if len(self._owners) >= WAITING_MAX or self._waiting_bytes >= WAITING_BYTES_MAX:
            raise self._stall("too many others are waiting: await each broadcast()")
        reached: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        def attempt() -> bool:
            count = None if reached.done() else self._try_to_send(payload, to, is_reliable)
            if count is not None:
                reached.set_result(count)
            return reached.done()

        self._owners[reached] = owner
        self._waiting_bytes += len(payload)
        try:
            self._waiting.add(self, attempt)
            if not reached.done():
                await asyncio.wait([reached], timeout=timeout_s)
        finally:
            del self._owners[reached]
            self._waiting_bytes -= len(payload)
            self._waiting.remove(self, attempt)
        if not reached.done() and self._knows_members():
            raise self._stall("a member is too slow: send less, or pass reliable=False")
        if not reached.done():
            raise self._stall("the members are not known yet: see room.status, or raise timeout_s")
        await self._room.pace()
        return reached.result()

    def release(self, owner: object) -> None:
        for reached, its_owner in self._owners.items():
            if its_owner is owner and not reached.done():
                reached.set_exception(ClosedError("the room was closed before the broadcast"))

    def _try_to_send(
        self, payload: bytes, to: list[Target] | None, is_reliable: bool
    ) -> int | None:
        """Returns the number of recipients, or None if it has to wait."""
        self._has_discovered = self._knows_members()
        if not self._has_discovered:
            return None
        if to is None:
            self._links.warn_if_crowded()
            links = self._links.listed()
        else:
            links = list({link for target in to for link in self._links.find(target)})
        if not is_reliable:
            for link in links:
                self._room.send(link.member.device, payload, is_reliable=False)
            return len(links)
        if any(map(self._is_slow, links)):
            return None
        return sum(self._links.send(link, payload) for link in links)

    def _knows_members(self) -> bool:
        """An empty list proves nothing while we are offline, or have just come back."""
        if self._links.by_device:
            return self._has_discovered or not self._links.is_discovering
        return self._is_online() and not self._links.is_discovering

    def _is_slow(self, link: Link) -> bool:
        """A member that may have crashed holds up nobody."""
        device = link.member.device
        return self._room.queued_bytes(device) >= BACKLOG_BYTES and not self._room.is_silent(device)

    def _stall(self, reason: str) -> StalledError:
        self._room.count("broadcasts_stalled")
        return StalledError(f"the broadcast was not sent, because {reason}")
