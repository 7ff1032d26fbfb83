"""Keeps a writer's order: an append commits only after the append that it `follows`.

A refusal with `quota` is final, so it stops no later append that meets the same limits. One that
meets other limits fails instead, because the writer may now want to repeat the refused append.
"""

import asyncio

from srpnode.core.logwire import REQUESTS_MAX, LogError

FAILURES_MAX = 2 * REQUESTS_MAX  # more than a client can have missed when it sends a request


class Turn:
    """One append. Its caller sets `limits` before wait(), to the settings that it is held to."""

    __slots__ = "_changed", "_previous", "_queue", "has_ended", "has_failed", "is_refused", "limits"

    def __init__(self, previous: "Turn | None" = None) -> None:
        self.has_ended = False
        self.has_failed = False
        self.is_refused = False
        self.limits: object = None
        self._previous = previous
        self._queue: object = None
        self._changed: asyncio.Event | None = None  # only while a later append waits

    async def wait(self, queue: object = None) -> None:
        """Returns when the previous append has ended, or stands in `queue`. Raises LogError.

        A queue commits in order and fails as a whole. The caller joins it without awaiting.
        """
        previous = self._previous
        self._previous = None
        if previous:
            while not previous.has_ended and not self._may_queue_behind(previous, queue):
                previous._changed = previous._changed or asyncio.Event()
                await previous._changed.wait()
            if previous.has_failed or (previous.is_refused and previous.limits is not self.limits):
                raise LogError("busy", "the previous append has failed; repeat that one first")
        self._queue = queue
        self._wake()

    def end(self, has_failed: bool) -> None:
        self.has_ended = True
        self.has_failed = has_failed
        self._previous = None
        self._wake()

    def _may_queue_behind(self, previous: "Turn", queue: object) -> bool:
        return queue is not None and previous._queue is queue and previous.limits is self.limits

    def _wake(self) -> None:
        if self._changed:
            self._changed.set()
            self._changed = None


class Turns:
    """The appends in progress and the latest failures of one connection, by request ID."""

    def __init__(self) -> None:
        self._running: dict[int, Turn] = {}
        self._failures: dict[int, Turn] = {}  # and refusals; oldest first
        self._forgotten_id = 0

    def start(self, request_id: int, follows: int) -> Turn:
        """`follows` is 0 for an append that follows none."""
        previous = (self._running.get(follows) or self._failures.get(follows)) if follows else None
        has_passed = self._forgotten_id < follows < request_id
        if follows and not previous and not has_passed:
            previous = Turn()
            previous.end(has_failed=True)
        turn = Turn(previous)
        self._running[request_id] = turn
        return turn

    def end(self, request_id: int, error: str | None, turn: Turn | None = None) -> None:
        """`quota` is the only refusal that the engine decides in order, so it is no failure."""
        if turn:
            self._running.pop(request_id, None)
        turn = turn or Turn()
        turn.is_refused = error == "quota"
        turn.end(has_failed=error is not None and not turn.is_refused)
        if error:
            self._failures[request_id] = turn
        if len(self._failures) > FAILURES_MAX:
            oldest = next(iter(self._failures))
            del self._failures[oldest]
            self._forgotten_id = max(self._forgotten_id, oldest)
