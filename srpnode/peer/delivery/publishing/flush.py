"""Waits until the events of a peer, a room or the whole network are confirmed.

A timeout raises StalledError with the reason. The events stay in the outbox, and are still sent.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable

from srpnode import parse
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.publishing.census import Need
from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.publishing.publisher import Publisher
from srpnode.peer.delivery.room import Member
from srpnode.peer.errors import ClosedError, StalledError
from srpnode.peer.listening.listeners import Listeners
from srpnode.peer.transport.access import Access

REFUSED_S = 1.0  # without a confirmation; members may confirm what the nodes refuse


class Flusher:
    def __init__(
        self, context: Context, publisher: Publisher, access: Access, log: LogClient
    ) -> None:
        self._context = context
        self._publisher = publisher
        self._access = access
        self._log = log
        access.watchers.append(context.waiters.check)

    async def flush(
        self,
        scope: Listeners,
        peers: Iterable[Member],
        entries: list[Entry],
        timeout_s: float | str | None,
    ) -> None:
        """Waits for these publishes and the present queues of these peers."""
        context = self._context
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        self._log.note_call()
        marks = {peer: peer.session.sender.written for peer in peers if peer.session}

        def is_settled(need: Need = Need.UNKNOWN) -> bool:
            while entries and self._publisher.is_settled(entries[-1], need):
                entries.pop()
            return not entries and all(
                not peer.session or peer.session.sender.acknowledged >= mark
                for peer, mark in marks.items()
            )

        with context.failures.flushing(scope), contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._wait(lambda: context.listeners.is_closed or is_settled(), entries)
        self._publisher.disk.sync()  # only unconfirmed events need it
        if context.state and (failure := context.state.failure):
            context.state.failure = None
            raise failure
        if is_settled(Need.CERTAIN):  # a running census is no failure
            return
        if context.listeners.is_closed:
            raise ClosedError("this peer is closed; its state folder keeps the unconfirmed events")
        if entries and (refusal := self._access.any_refusal()):
            raise refusal
        reason = self._publisher.explain_stall()
        raise StalledError(f"no peer confirmed all events within {timeout_s:g} s: {reason}")

    async def _wait(self, is_done: Callable[[], bool], entries: list[Entry]) -> None:
        """Gives up early on publishes that the nodes refuse."""
        waiters = self._context.waiters
        outbox = self._publisher.outbox

        def is_over() -> bool:
            return is_done() or bool(entries and self._access.any_refusal())

        while True:
            await waiters.wait(is_over, None)
            await waiters.wait(is_done, REFUSED_S, lambda: outbox.confirmations)
            if is_over():
                return
