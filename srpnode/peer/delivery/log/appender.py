"""Appends the events of the outbox to the log, until each is committed or refused."""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from functools import partial

from srpnode.core.logwire import PART_BYTES, Frame, join_record
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.log.connection import TRANSIENT, Connection
from srpnode.peer.delivery.outbox import Entry, Outbox
from srpnode.peer.errors import HistoryError
from srpnode.peer.waiting import Alarm

RECORDS_IN_FLIGHT = 128
PARTS_IN_FLIGHT = 4
BYTES_IN_FLIGHT = PARTS_IN_FLIGHT * PART_BYTES  # of small records
PAUSE_S = 0.5


class Appender:
    """Sends small records in order. They pass between the parts of a large one.

    paused    the IDs of rooms whose last append failed; they resume at their oldest event
    """

    def __init__(
        self, log: LogClient, outbox: Outbox, on_end: Callable[[Entry, HistoryError | None], None]
    ) -> None:
        self.paused: set[bytes] = set()
        self.problem: HistoryError | None = None  # why the last append failed
        self.advanced_s = -math.inf  # when the service last took a record or a part
        self._log, self._outbox, self._on_end = log, outbox, on_end
        self._queue: deque[Entry] = deque()
        self._uploads: deque[Entry] = deque()
        self._in_flight: set[Entry] = set()
        self._bytes = 0
        self._alarm = Alarm()
        log.watchers.append(self._resume)

    def add(self, entry: Entry) -> None:
        if self._log.connection:
            self._queue.append(entry)
            self._send()

    async def upload(self) -> None:
        """Sends the large records, one at a time."""
        while True:
            while self._uploads and (connection := self._log.connection):
                if self._is_due(entry := self._uploads.popleft()):
                    self._in_flight.add(entry)
                    try:
                        await self._send_parts(connection, entry)
                    except HistoryError as error:
                        self._end(entry, error)
                    else:
                        self._end(entry, None)
            await self._alarm.sleep_until(math.inf)

    def _is_due(self, entry: Entry) -> bool:
        is_waiting = entry in self._outbox.entries and entry not in self._in_flight
        return is_waiting and entry.subcluster_id not in self.paused

    def _send(self) -> None:
        while self._queue and (connection := self._log.connection):
            if len(self._in_flight) >= RECORDS_IN_FLIGHT or self._bytes >= BYTES_IN_FLIGHT:
                return
            if not self._is_due(entry := self._queue.popleft()):
                continue
            if sum(2 + len(datagram) for datagram in entry.datagrams) > PART_BYTES:
                self._uploads.append(entry)
                self._alarm.ring()
                continue
            record = join_record(entry.datagrams)
            self._in_flight.add(entry)
            self._bytes += len(record)
            response = connection.request(entry, {"op": "append"}, record)
            response.add_done_callback(partial(self._on_response, entry, len(record)))

    def _on_response(self, entry: Entry, size: int, response: asyncio.Future[Frame]) -> None:
        self._bytes -= size
        try:
            response.result()
        except HistoryError as error:
            self._end(entry, error)
        else:
            self._advance(size)
            self._end(entry, None)

    async def _send_parts(self, connection: Connection, entry: Entry) -> None:
        record, taken = join_record(entry.datagrams), 0
        parts: deque[tuple[asyncio.Future[Frame], int]] = deque()
        for offset in range(0, len(record), PART_BYTES):
            header = {"op": "append", "size": len(record), "offset": offset}
            body = record[offset : offset + PART_BYTES]
            parts.append((connection.request(entry, header, body), len(body)))
            is_last = offset + PART_BYTES >= len(record)
            while len(parts) >= (1 if is_last else PARTS_IN_FLIGHT):
                response, size = parts.popleft()
                await response
                taken += size
                if taken > entry.uploaded:  # a repeated upload is no progress
                    entry.uploaded = taken
                    self._advance(size)

    def _advance(self, size: int) -> None:
        self.advanced_s = time.monotonic()
        self._log.counters["history_appended_bytes"] += size
        self._outbox.confirmations += 1

    def _end(self, entry: Entry, error: HistoryError | None) -> None:
        self._in_flight.remove(entry)
        self.problem = error
        if error and error.code in TRANSIENT:
            if not self.paused:
                asyncio.get_running_loop().call_later(PAUSE_S, self._resume)
            self.paused.add(entry.subcluster_id)
        elif entry in self._outbox.entries:
            self._on_end(entry, error)
        self._send()

    def _resume(self) -> None:
        self.paused.clear()
        self._uploads.clear()
        self._queue = deque(self._outbox.entries if self._log.connection else ())
        self._send()
