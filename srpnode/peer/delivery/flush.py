"""Waits until the events of a peer, a room or the whole network are confirmed."""

from collections.abc import Iterable

from srpnode import parse
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.outbox import Entry
from srpnode.peer.delivery.publisher import Publisher
from srpnode.peer.delivery.room import Member
from srpnode.peer.errors import ClosedError, StalledError
from srpnode.peer.listeners import Listeners


class Flusher:
    def __init__(self, context: Context, publisher: Publisher) -> None:
        self._context, self._publisher = context, publisher

    async def flush(
        self,
        scope: Listeners,
        peers: Iterable[Member],
        entries: list[Entry],
        timeout_s: float | str | None,
    ) -> None:
        """Waits for these publishes and the present queues of these peers."""
        context, timeout_s = self._context, parse.seconds(timeout_s, "timeout_s")
        marks = {peer: peer.session.sender.written for peer in peers if peer.session}

        def is_settled() -> bool:
            while entries and entries[-1] not in self._publisher.outbox.entries:
                entries.pop()
            return not entries and all(
                not peer.session or peer.session.sender.acknowledged >= mark
                for peer, mark in marks.items()
            )

        with context.failures.flushing(scope):
            await context.waiters.wait(
                lambda: context.listeners.is_closed or is_settled(), timeout_s
            )
        if context.state and (failure := context.state.failure):
            context.state.failure = None
            raise failure
        if context.listeners.is_closed and not is_settled():
            raise ClosedError("this peer is closed; its state folder keeps the unconfirmed events")
        if not is_settled():
            reason = self._publisher.explain_stall()
            raise StalledError(f"no peer confirmed all events within {timeout_s:g} s: {reason}")
