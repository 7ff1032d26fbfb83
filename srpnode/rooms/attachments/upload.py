"""Appends the parts of one file to its feed, a few at a time. They are only ever in memory."""

from typing import NamedTuple

from srpnode.core.logwire import PART_BYTES
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.appender import PARTS_IN_FLIGHT, Appender
from srpnode.peer.delivery.publishing.outbox import Entry, Outbox
from srpnode.peer.delivery.room import Room
from srpnode.peer.errors import HistoryError
from srpnode.peer.waiting import Waiters
from srpnode.rooms.attachments.layout import pack_part
from srpnode.rooms.errors import DAILY_LIMIT, NotAcceptedError
from srpnode.rooms.server import Server

# The server commits many parts at once more cheaply. Other requests wait behind the parts in
# flight, so the window grows only while they are confirmed within QUICK_S.
WINDOW_MAX = 16
QUICK_S = 0.1


class Part(NamedTuple):
    size: int
    added_s: float


class Upload:
    """The appender keeps the parts in order, and repeats them after a lost connection.

    size, stored_bytes    of the parts that were added, and of those that the server has confirmed
    """

    def __init__(self, server: Server, feed: Room) -> None:
        self.size = 0
        self.stored_bytes = 0
        self._server = server
        self._feed = feed
        self._outbox = Outbox()
        self._parts: dict[Entry, Part] = {}
        self._window = PARTS_IN_FLIGHT
        self._refusal: HistoryError | None = None
        self._waiters = Waiters()
        self._appender = Appender(server.log, self._outbox, self._on_response, self._on_limit)
        server.log.watchers.append(self._follow_log)
        server.log.note_call()

    @property
    def free_parts(self) -> int:
        return self._window - len(self._parts)

    @property
    def is_stored(self) -> bool:
        return not self._parts

    @property
    def is_in_flight(self) -> bool:
        return any(map(self._appender.is_in_flight, self._parts))

    @property
    def has_left_parts(self) -> bool:
        """Whether the server has a part, or may have."""
        is_unsure = self.is_in_flight or any(entry.may_be_stored for entry in self._parts)
        return is_unsure or self._outbox.confirmations > 0

    def add(self, content: bytes) -> None:
        entry = pack_part(self._feed, self.size, content)
        self.size += len(content)
        self._parts[entry] = Part(len(content), monotonic())
        self._outbox.add(entry)
        self._appender.add(entry)

    async def wait_for_progress(self) -> None:
        """Raises NotAcceptedError."""
        count = len(self._parts)
        await self._waiters.wait(
            lambda: self.is_stored or len(self._parts) < count or self._find_refusal(), None
        )
        if refusal := self._find_refusal():
            raise refusal

    async def wait_for_responses(self) -> None:
        await self._appender.waiters.wait(lambda: not self.is_in_flight, None)

    def stop(self) -> None:
        """Parts that are in flight can still be stored."""
        self._server.log.watchers.remove(self._follow_log)
        for entry in self._parts:
            self._outbox.remove(entry)
        self._appender.resume()  # so that it leaves its line

    def _find_refusal(self) -> NotAcceptedError | None:
        if error := self._refusal:
            return NotAcceptedError(f"the file was not accepted: {error}", error.code)
        return self._server.refusal()

    def _on_response(self, entry: Entry, error: HistoryError | None) -> None:
        self._outbox.remove(entry)
        if error:
            self._refusal = self._refusal or error
        else:
            part = self._parts.pop(entry)
            self.stored_bytes += part.size
            self._resize_window(monotonic() - part.added_s)
        self._waiters.check()

    def _resize_window(self, delay_s: float) -> None:
        wanted = self._window + (1 if delay_s < QUICK_S else -1)
        self._window = max(PARTS_IN_FLIGHT, min(wanted, WINDOW_MAX))
        self._appender.bytes_max = self._window * PART_BYTES

    def _on_limit(self, entry: Entry, _: HistoryError) -> None:
        self._on_response(entry, HistoryError(DAILY_LIMIT, "quota"))

    def _follow_log(self) -> None:
        self._appender.resume()
        self._waiters.check()
