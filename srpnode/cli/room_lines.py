"""Sends the piped lines of `srpnode room send`, in batches of those that have already arrived.

It stops at the first failure, and says which lines are stored. A server at a limit would store a
small event behind a refused one, so a batch that may not fit is sent line by line.
"""

from collections.abc import Awaitable, Callable

from srpnode.cli.room_input import Input
from srpnode.errors import OperatorError
from srpnode.peer.delivery.log.appender import BYTES_IN_FLIGHT, RECORDS_IN_FLIGHT
from srpnode.peer.errors import NetworkError
from srpnode.rooms.errors import NotAcceptedError
from srpnode.rooms.event import Event
from srpnode.rooms.sender import Packed, Sender

FAILURES = OperatorError, NetworkError, ValueError


class LineSender:
    """`on_stored` gets the events in the order of their lines."""

    def __init__(
        self,
        sender: Sender,
        name: str,
        timeout_s: float,
        on_stored: Callable[[list[Event]], Awaitable[None]],
    ) -> None:
        self._sender = sender
        self._name = name
        self._timeout_s = timeout_s
        self._on_stored = on_stored
        self._batch: dict[int, Packed] = {}  # by line number
        self._batch_bytes = 0
        self._taken = 0  # the last line that is blank, or has entered a batch
        self._stored = 0  # the last line before the first that is not confirmed
        self._doubtful = 0  # the last line after that which may be stored too

    async def send(self, source: Input) -> None:
        """Raises one of FAILURES, after which describe() tells the outcome."""
        async for lines in source.read_lines():
            for line in lines:
                await self._take(source, line)
            await self._flush()

    def describe(self) -> str:
        stored = f"lines 1 to {self._stored} are stored"
        if self._stored < 2:
            stored = "line 1 is stored" if self._stored else "no line is stored"
        first = self._stored + 1
        if not self._doubtful:
            return f"{stored}; send the input again from line {first}"
        known = f"{stored}, and " if self._stored else ""
        lines = f"line {first}" if first == self._doubtful else f"lines {first} to {self._doubtful}"
        return f"{known}{lines} may be stored; later lines were not sent"

    async def _take(self, source: Input, line: bytes) -> None:
        number = self._taken + 1
        if line.strip() or source.is_text:
            try:
                packed = self._sender.pack(self._name, source.parse(line, f"line {number}"))
            except FAILURES:
                await self._flush()
                raise
            self._batch[number] = packed
            self._batch_bytes += packed.entry.size
        self._taken = number
        if len(self._batch) == RECORDS_IN_FLIGHT or self._batch_bytes >= BYTES_IN_FLIGHT:
            await self._flush()

    async def _flush(self) -> None:
        if len(self._batch) > 1 and await self._fits():
            await self._send_first(len(self._batch))
        while self._batch:
            await self._send_first(1)
        self._batch_bytes = 0
        self._stored = self._taken

    async def _fits(self) -> bool:
        return await self._sender.fits(list(self._batch.values()), self._timeout_s)

    async def _send_first(self, count: int) -> None:
        numbers = list(self._batch)[:count]
        self._stored = numbers[0] - 1
        outcomes = await self._sender.send_all(
            [self._batch[number] for number in numbers], self._timeout_s
        )
        events = []
        failure = None
        for number, outcome in zip(numbers, outcomes, strict=True):
            if isinstance(outcome, Event) and not failure:
                events.append(outcome)
                del self._batch[number]
                continue
            if isinstance(outcome, NetworkError):
                failure = failure or outcome
            if not isinstance(outcome, NotAcceptedError):
                self._doubtful = number
        self._stored = next(iter(self._batch), self._taken + 1) - 1
        await self._on_stored(events)
        if failure:
            raise failure
