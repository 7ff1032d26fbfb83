"""The queue behind events() and once()."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from srpnode.peer.clock import monotonic
from srpnode.peer.listening.backlog import Backlog
from srpnode.peer.listening.callback import Runner
from srpnode.peer.listening.jobs import Job, Outcome, Receipt
from srpnode.peer.message import Message

EVENTS_MAX = 1024  # waiting events of one iterator
RESERVE = 16_384  # more of them, rather than dropping a message that was acknowledged
BYTES_MAX = 64_000_000  # waiting for one iterator; the reserve doubles it
ABANDONED_S = 10.0  # a full iterator that is not read for so long stops slowing senders down
STUCK_S = 600.0  # the same for the events that a room has missed


class ReadQueue(Backlog):
    """The events of one iterator.

    is_once          it belongs to once(), which finishes its event at once
    taken            how many events it has handed out
    has_backlog      it has had events of a catch-up or of an earlier loop, and some may still wait
    """

    def __init__(
        self, event: str, runner: Runner, on_doubt: Callable[[ReadQueue, Receipt], None]
    ) -> None:
        super().__init__()
        self.event = event
        self.is_once = False
        self.taken = 0
        self.has_backlog = False
        self._runner = runner
        self._on_doubt = on_doubt
        self._changed = asyncio.Event()
        self._is_closed = False
        self._active_s = monotonic()  # when it was last read or empty

    @property
    def label(self) -> str:
        return f"the loop over {self.event!r}"

    @property
    def is_full(self) -> bool:
        return self.has_reached(EVENTS_MAX, BYTES_MAX)

    @property
    def is_behind(self) -> bool:
        """Whether it is full and still being read."""
        return self.is_full and monotonic() - self._active_s < ABANDONED_S

    @property
    def is_slow(self) -> bool:
        """Like is_behind, but with more patience for a loop that has begun."""
        return self.is_full and self.taken > 0 and monotonic() - self._active_s < STUCK_S

    def ask(self, is_bare: bool) -> Job:
        """Ends the calling task's last job. Pass the result to read()."""
        self._runner.run_deferred()
        return self._runner.jobs.ask(self, is_bare)

    async def read(self, job: Job | None, owner: object = None) -> Any:
        """Raises StopAsyncIteration after the last event. Without a job, the event is finished.

        owner    stays referenced until then, because the queue ends when its owner is discarded
        """
        try:
            value, receipt = await self._take()
            if job:
                job.receipt = receipt
            elif receipt:
                receipt.settle(Outcome.SUCCEEDED)
            return value
        finally:
            del owner  # a traceback would keep it
            if job and not job.receipt:
                self._runner.jobs.end(job, Outcome.INTERRUPTED)

    def put(self, value: Any, receipt: Receipt | None, is_lossless: bool) -> int:
        """Returns how many events were dropped. is_lossless: no waiting message may be one."""
        keeps_all = is_lossless and isinstance(value, Message)
        if keeps_all and value.peer_id and self._is_used_up():
            return 1
        if not self.items:
            self._active_s = monotonic()
            self.has_backlog = False
        dropped = 0
        while self.is_full and not keeps_all and not self._may_use_reserve():
            _, oldest = self.pop()
            dropped += 1
            if oldest:
                oldest.settle(Outcome.INTERRUPTED)
        if receipt and receipt.is_backlog:
            self.has_backlog = True
        self.push(value, receipt)
        self._changed.set()
        return dropped

    def inherit(self, backlog: Backlog) -> None:
        """Takes the events that an earlier listener has left."""
        self.has_backlog = backlog.size > 0
        self.take_over(backlog)
        self._changed.set()

    def report_doubt(self, receipt: Receipt) -> None:
        self._on_doubt(self, receipt)

    def close(self) -> None:
        self._is_closed = True
        self._changed.set()

    async def _take(self) -> tuple[Any, Receipt | None]:
        while True:
            while not self.items:
                if self._is_closed:
                    raise StopAsyncIteration
                self._changed.clear()
                await self._changed.wait()
            self._active_s = monotonic()
            value, receipt = self.pop()
            if receipt and self._runner.jobs.withholds(receipt):
                receipt.settle(Outcome.INTERRUPTED)
                self._runner.jobs.waiters.check()
            else:
                self.taken += 1
                return value, receipt

    def _may_use_reserve(self) -> bool:
        oldest = self.items[0][0]
        is_acknowledged = isinstance(oldest, Message) and bool(oldest.peer_id and oldest.author)
        return is_acknowledged and self.is_behind and not self._is_used_up()

    def _is_used_up(self) -> bool:
        return self.has_reached(EVENTS_MAX + RESERVE, 2 * BYTES_MAX)
