"""The waiting calls on one value. Each attempt reads it, applies them in order, and writes once.

Invariants:
  - A request names the record that it replaces, so a repeat can never overwrite a later version.
  - A change runs again only when no request with it can have been stored. So it applies once.
  - A call's outcome is that of its function's last run.
  - A request is sent only while all of its changes are wanted, unless it may be stored already.
  - A call that stores nothing ends on a read that began after the call, or else with the write of
    the changes before it, whose success proves that their version was current.
"""

import asyncio
import copy
import random
from dataclasses import replace
from functools import partial
from itertools import islice

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.connection import LimitError
from srpnode.peer.errors import HistoryError, NetworkError
from srpnode.rooms.data import decode
from srpnode.rooms.errors import DAILY_LIMIT
from srpnode.rooms.values.change import Call
from srpnode.rooms.values.layout import DELETED, UnreadableValueError
from srpnode.rooms.values.register import Reading, Register, may_pass_soon

LOST_RESPONSE = ("unavailable", "no_history")
MERGED_MAX = 256  # calls in one write; further ones take the next
LINE_ROUND_TRIPS = 4  # that an attempt may need on its line; the rest counts as the server's queue
ROUND_TRIP_BYTES = 4000  # of the value, for which the line may need one more round trip
QUEUED_FACTOR = 12  # the pause after a conflict, for each second in that queue
SPREAD_ATTEMPTS = 3  # is added after a read, or rivals would go on reading in step
BACKOFF_MAX_S = 3.0

Merged = dict[Call, bytes]  # the payload after each call


class CallQueue:
    """`progress_s` is the last time that a read or write has brought its calls nearer their end."""

    def __init__(self, register: Register, slots: asyncio.Semaphore) -> None:
        self.register = register
        self.progress_s = 0.0
        self._slots = slots
        self._calls: dict[Call, None] = {}
        self._task: asyncio.Task[None] | None = None

    def add(self, call: Call) -> None:
        self._calls[call] = None
        if not self._task:
            self._task = asyncio.Task(self._run())  # never eager, so calls of one moment merge
            self._task.add_done_callback(self._pass_on_failure)

    def withdraw(self, call: Call, error: NetworkError | None = None) -> None:
        """Ends a call that is still waiting. A cancelled one needs no error."""
        if call not in self._calls:
            return
        if call.replaces is not None:
            self.register.doubt(call.replaces)
        call.error = error and call.explain(error, self.register)
        self._end(call)
        if self._task and not self._calls:
            self._task.cancel()
            self._task = None

    def _end(self, call: Call) -> None:
        if call in self._calls:
            del self._calls[call]
            call.ended.set_result(None)

    def _pass_on_failure(self, task: asyncio.Task[None]) -> None:
        """No call may wait for a task that has gone."""
        if task is self._task:
            self._task = None
            for call in tuple(self._calls):
                self.withdraw(call)
                call.error = asyncio.CancelledError() if task.cancelled() else task.exception()

    async def _run(self) -> None:
        while self._calls:
            if next(iter(self._calls)).is_change and self.register.rest_s:
                await asyncio.sleep(self.register.rest_s)
            async with self._slots:
                backoff_s = await self._attempt()
            if backoff_s:
                await asyncio.sleep(backoff_s)
        self._task = None

    async def _attempt(self) -> float:
        """Returns the pause before the next attempt."""
        start_s = monotonic()
        reading = self.register.recall()
        merged = await self._merge(reading, set()) if reading else {}
        must_read = not merged
        if not reading or must_read:
            earlier = set(self._calls)
            try:
                reading = await self.register.read_settled()
            except NetworkError as error:
                self._fail([call for call in self._calls if call in earlier], error)
                return 0
            if not any(call.conflicts for call in earlier):
                self.progress_s = monotonic()
            merged = await self._merge(reading, earlier)
        if not merged or not await self._store(reading, merged):
            return 0
        for call in merged:
            call.conflicts += 1
        return self._find_backoff_s(merged, monotonic() - start_s, must_read)

    async def _merge(self, reading: Reading, earlier: set[Call]) -> Merged:
        """Ends the calls before the first change, as far as they are earlier than the reading."""
        merged: Merged = {}
        payload = None
        for call in tuple(islice(self._calls, MERGED_MAX)):
            if call.ended.done():
                continue
            changed = await call.apply(partial(self._read_data, call, reading, payload))
            if call.ended.done():
                continue
            payload = payload if changed is None else changed
            if payload is not None:
                merged[call] = payload
            elif call in earlier:
                self._keep(call, reading)
            else:
                break
        return merged

    def _read_data(self, call: Call, reading: Reading, payload: bytes | None) -> object:
        if payload is not None:
            return None if payload == DELETED else decode(payload)
        if reading.has_expired and not call.allows_expired:
            raise self.register.explain_expiry(reading)
        value = self.register.open(reading)
        return value.data if value else None

    def _keep(self, call: Call, reading: Reading) -> None:
        call.kept = reading
        try:
            call.value = self.register.open(reading) if call.error is None else None
        except UnreadableValueError as error:
            call.error = error
        self._end(call)

    async def _store(self, reading: Reading, merged: Merged) -> bool:
        """Returns whether another member came first. After any failure, the reads wait on."""
        changes = [call for call in merged if call.is_change]
        record, version = self.register.pack(next(reversed(merged.values())))
        try:
            is_stored = await self._replace(reading, record, changes)
        except HistoryError as refusal:
            if refusal.code == "conflict" and changes[0].replaces is None:
                return True
            self._fail(changes, self._explain(refusal))
            return False
        if is_stored:
            self.progress_s = monotonic()
            for call, payload in merged.items():
                if call in self._calls and payload != DELETED:
                    call.value = replace(version, data=decode(payload))
                self._end(call)
        return False

    async def _replace(self, reading: Reading, record: bytes, changes: list[Call]) -> bool:
        """False if the request is no longer wanted. Raises the final refusal."""
        log = self.register.log
        may_be_stored = False

        async def attempt() -> bool:
            nonlocal may_be_stored
            connection = await log.connected()
            is_wanted = any if may_be_stored else all
            if not is_wanted(call in self._calls for call in changes):
                return False
            for call in changes:
                call.replaces = reading.head
            try:
                await self.register.replace(connection, reading, record, is_repeat=may_be_stored)
            except HistoryError as error:
                may_be_stored |= error.code in LOST_RESPONSE
                may_be_stored &= not error.is_unstored
                for call in changes:
                    call.replaces = reading.head if may_be_stored else None
                raise
            return True

        return await log.retries.run(attempt, is_repeated=may_pass_soon, size=len(record))

    def _explain(self, refusal: HistoryError) -> NetworkError:
        if refusal.code == "conflict":
            return NetworkError("a response was lost, and it has changed since")
        if isinstance(refusal, LimitError):
            return self.register.explain(HistoryError(DAILY_LIMIT, "quota"))
        return self.register.explain(refusal)

    def _fail(self, calls: list[Call], error: NetworkError) -> None:
        for call in calls:
            self.withdraw(call, copy.copy(error))  # each gets its own traceback

    def _find_backoff_s(self, merged: Merged, attempt_s: float, has_read: bool) -> float:
        """A pause relieves a server that a crowd keeps busy, but only costs a slow line chances."""
        connection = self.register.log.connection
        oldest, payload = next(iter(merged.items()))
        if oldest.conflicts == 1 or not connection:  # mostly, our version was merely outdated
            return 0
        line_s = (LINE_ROUND_TRIPS + len(payload) / ROUND_TRIP_BYTES) * connection.round_trip_s
        spread_s = SPREAD_ATTEMPTS * attempt_s if has_read else 0
        queued_s = max(0, attempt_s - line_s)
        return random.uniform(0, min(spread_s + QUEUED_FACTOR * queued_s, BACKOFF_MAX_S))
