"""Sends our broadcasts, in order, once the members are known and their queues have space."""

import asyncio
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any, TypeVar

from srpnode.peer.errors import ClosedError, StalledError
from srpnode.peer.session_room import SessionRoom
from srpnode.rooms.members.links import BACKLOG_BYTES, Link, Links, Target
from srpnode.rooms.members.reach import Reach
from srpnode.rooms.members.values import Member
from srpnode.rooms.members.waiting import Waiting

WAITING_MAX = 16_384
WAITING_BYTES_MAX = 64_000_000
CLOSED = "the room was closed during the wait for its members"

T = TypeVar("T")


class Broadcaster:
    def __init__(self, room: SessionRoom, links: Links, waiting: Waiting, reach: Reach) -> None:
        self._room = room
        self._links = links
        self._waiting = waiting
        self._reach = reach
        self._has_discovered = False
        self._owners: dict[asyncio.Future[Any], object] = {}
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
        send = partial(self._try_to_send, payload, to, is_reliable)
        self._waiting_bytes += len(payload)
        try:
            reached = await self._repeat(owner, self, send, timeout_s)
        finally:
            self._waiting_bytes -= len(payload)
        if reached is None and self._knows_members():
            raise self._stall("a member is too slow: send less, or pass reliable=False")
        if reached is None:
            raise self._stall(self._explain_unknown())
        await self._room.pace()
        return reached

    async def wait_for_list(self, owner: object, timeout_s: float | None) -> list[Member]:
        """The members that a broadcast would reach."""
        members = await self._repeat(owner, "list", self._try_to_list, timeout_s)
        if members is None:
            raise StalledError(self._explain_unknown())
        return members

    def release(self, owner: object) -> None:
        for outcome, its_owner in self._owners.items():
            if its_owner is owner and not outcome.done():
                outcome.set_exception(ClosedError(CLOSED))

    async def _repeat(
        self, owner: object, queue: Hashable, step: Callable[[], T | None], timeout_s: float | None
    ) -> T | None:
        """Repeats a step until it has a result. Returns None after the timeout."""
        outcome: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def attempt() -> bool:
            result = None if outcome.done() else step()
            if result is not None:
                outcome.set_result(result)
            return outcome.done()

        self._owners[outcome] = owner
        try:
            self._waiting.add(queue, attempt)
            if not outcome.done():
                await self._wait(outcome, timeout_s)
        finally:
            del self._owners[outcome]
            self._waiting.remove(queue, attempt)
        return None if outcome.cancelled() else outcome.result()

    async def _wait(self, outcome: asyncio.Future[T], timeout_s: float | None) -> None:
        stop_watching = self._waiting.on_expiry(timeout_s, outcome.cancel)
        try:
            await asyncio.wait([outcome])
        finally:
            stop_watching()

    def _try_to_list(self) -> list[Member] | None:
        members = [link.member for link in self._links.listed()]
        is_deaf = not members and self._reach.obstacle is not None
        if is_deaf or self._links.is_discovering:
            return None
        self._links.warn_if_crowded()
        return members

    def _explain_unknown(self) -> str:
        obstacle = self._reach.obstacle
        reason = "raise timeout_s" if obstacle is None else obstacle.message
        return f"the members are not known yet: {reason}"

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
            links = [link for link in links if not link.is_behind]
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
        return self._reach.is_online and not self._links.is_discovering

    def _is_slow(self, link: Link) -> bool:
        """A member that may have crashed holds up nobody."""
        device = link.member.device
        is_full = link.is_behind or self._room.queued_bytes(device) >= BACKLOG_BYTES
        return is_full and not self._room.is_silent(device)

    def _stall(self, reason: str) -> StalledError:
        self._room.count("broadcasts_stalled")
        return StalledError(f"the broadcast was not sent, because {reason}")
