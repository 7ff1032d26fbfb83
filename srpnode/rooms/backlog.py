"""The unconfirmed events of one room, oldest first. No network I/O.

Without a state, all are in memory. With one, all are in its spool, and only the oldest are in
memory too. Each room has its own limit, so a room that the server refuses blocks no other.
"""

from collections import OrderedDict
from collections.abc import Iterator

from srpnode.peer.delivery.publishing.outbox import Entry, Outbox
from srpnode.peer.delivery.state.spool import Spool

MEMORY_BYTES_MAX = 32_000_000
STORED_BYTES_MAX = 256_000_000  # four days of one small event each second
WINDOW_BYTES = 500_000  # of a spool, in memory


class Backlog:
    """Methods raise StateError, and then have changed nothing.

    outbox    the events in memory
    numbers   the same events, each with its number
    newest    the number of the last event that was added
    """

    def __init__(self, spool: Spool | None) -> None:
        self.outbox = Outbox()
        self.numbers: OrderedDict[Entry, int] = OrderedDict()
        self.is_stored = spool is not None
        self.bytes_max = STORED_BYTES_MAX if spool else MEMORY_BYTES_MAX
        self.count, self._bytes, self.newest = spool.measure() if spool else (0, 0, 0)
        self._spool = spool
        self._loaded = 0  # the number up to which events have entered memory
        self._loaded_bytes = 0

    def has_space(self, entry: Entry) -> bool:
        return self._bytes + entry.size <= self.bytes_max

    def has_passed(self, number: int) -> bool:
        """Whether no event up to this number is left."""
        oldest = next(iter(self.numbers.values()), self._loaded + 1)
        return not self.count or oldest > number

    def add(self, entry: Entry) -> int:
        """Returns the event's number."""
        is_next = self.count == len(self.numbers) and self._loaded_bytes < WINDOW_BYTES
        self.newest = self._spool.add(entry) if self._spool else self.newest + 1
        self.count += 1
        self._bytes += entry.size
        if is_next or not self._spool:
            self._admit(self.newest, entry)
        return self.newest

    def load(self) -> Iterator[Entry]:
        """Moves stored events into memory while they fit."""
        while self._spool and self.count > len(self.numbers) and self._loaded_bytes < WINDOW_BYTES:
            number, entry = self._spool.next(self._loaded)
            self._admit(number, entry)
            yield entry

    def entries(self) -> Iterator[Entry]:
        """All events, also those that are only stored."""
        yield from self.numbers
        number = self._loaded
        for _ in range(self.count - len(self.numbers)):
            assert self._spool
            number, entry = self._spool.next(number)
            yield entry

    def confirm(self, entry: Entry) -> None:
        """Removes a committed event. It raises nothing."""
        if self._spool:
            self._spool.note_done(self.numbers[entry])
        self._forget(entry)

    def withdraw(self, number: int, entry: Entry) -> None:
        """Removes an event that must not be sent."""
        if self._spool:
            self._spool.remove(number, number)
        self._forget(entry)

    def clear(self) -> None:
        if self._spool:
            self._spool.remove(0, self.newest)
        for entry in tuple(self.numbers):
            self._forget(entry)
        self.count = 0
        self._bytes = 0

    def sync(self) -> None:
        if self._spool:
            self._spool.sync()

    def _admit(self, number: int, entry: Entry) -> None:
        entry.keeps_place = True
        self.outbox.add(entry)
        self.numbers[entry] = number
        self._loaded = number
        self._loaded_bytes += entry.size

    def _forget(self, entry: Entry) -> None:
        self.count -= 1
        self._bytes -= entry.size
        if entry in self.numbers:
            del self.numbers[entry]
            self.outbox.remove(entry)
            self._loaded_bytes -= entry.size
