"""Sends the responses of one connection, within the buffer budget and the bandwidth limit."""

import asyncio
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import suppress
from typing import Any, Protocol

from aiohttp import WSMessage

from srpnode.history.engine import EngineError
from srpnode.history.serving.admission import Admission
from srpnode.history.serving.pages import Page
from srpnode.history.serving.quota import Quota
from srpnode.history.serving.repeats import UnstoredError
from srpnode.history.serving.store import DailyLimitError, HistoryOffError, Store

ROW_BYTES = 200  # of a record in the header of a page


class Socket(Protocol):
    """A prepared WebSocket."""

    def __aiter__(self) -> AsyncIterator[WSMessage]: ...

    async def send_bytes(self, data: bytes) -> None:
        """Waits while the client does not read."""

    def is_drained(self) -> bool:
        """Whether the socket is open, and the kernel has taken all earlier messages."""

    def send_now(self, data: bytes, /) -> None:
        """Only for a socket that is drained."""


class Outlet:
    """Responses that have to wait leave in the order of the calls.

    quota        that of the application, once the client is admitted: it counts the traffic
    sent_s       when the last response left
    tasks        those that will respond
    """

    __slots__ = (
        "_admission",
        "_is_closed",
        "_loop",
        "_sending",
        "_socket",
        "_source",
        "_store",
        "_waiting",
        "quota",
        "sent_s",
        "tasks",
    )

    def __init__(self, store: Store, admission: Admission, source: bytes, socket: Socket) -> None:
        self.quota: Quota | None = None
        self.sent_s = 0.0
        self.tasks: set[asyncio.Task[None]] = set()
        self._loop = asyncio.get_running_loop()
        self._store = store
        self._admission = admission
        self._source = source
        self._socket = socket
        self._sending = asyncio.Lock()
        self._waiting = 0  # responses that hold the lock or wait for it
        self._is_closed = False

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.Task(work, loop=self._loop)
        self.tasks.add(task)
        task.add_done_callback(self._finish)

    def _finish(self, task: asyncio.Task[None]) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and isinstance(error := task.exception(), Exception):
            self._store.explain(error)

    async def close(self) -> None:
        """Waits for the tasks, but sends no more records."""
        self._is_closed = True
        if self.tasks:
            await asyncio.wait(self.tasks)

    async def drain(self) -> None:
        """Waits for the earlier responses, and lets their tasks end."""
        async with self._sending:
            await asyncio.sleep(0)

    def deliver_now(self, request_id: int, page: Page) -> int:
        """Sends a page without a task or the budget. Returns its size, or 0 if it has to wait."""
        if not self.quota or self._waiting or not self._socket.is_drained():
            return 0
        message = page.encode(request_id)
        size = len(message)
        if not self._admission.allow_message(size):
            return 0
        self._count(page)
        self.quota.out_bytes += size
        self._socket.send_now(message)
        self.sent_s = time.monotonic()
        return size

    async def deliver(self, request_id: int, page: Page) -> None:
        """Holds the page in the budget until it is sent. Raises LogError if it does not fit."""
        size = len(page.body) + ROW_BYTES * len(page.header.get("records", ()))
        self._store.buffers.take(self._source, size)
        try:
            self._count(page)
            await self.respond(request_id, page)
        finally:
            self._store.buffers.release(self._source, size)

    def make_refusal(self, cause: Exception) -> Page:
        """Counts an error, and returns the response for the caller to send."""
        error = self._store.explain(cause)
        self._store.refusals[error.code] += 1
        is_internal = isinstance(error, EngineError)  # its text names files and servers
        message = "the server's storage is unavailable; try again" if is_internal else str(error)
        header: dict[str, object] = {"error": error.code, "message": message}
        if error.reason:
            header["reason"] = error.reason
        if isinstance(error, HistoryOffError):
            header["off"] = True
        if isinstance(error, UnstoredError):
            header["unstored"] = True
        if isinstance(error, DailyLimitError):
            header |= {"limit": "history_source_bytes", "retry_s": error.retry_s}
        return Page(header)

    async def respond(self, request_id: int, response: Page) -> None:
        self._waiting += 1
        try:
            await self._send_in_turn(request_id, response)
        finally:
            self._waiting -= 1

    async def _send_in_turn(self, request_id: int, response: Page) -> None:
        async with self._sending:
            if self._is_closed and response.body:
                return
            message = response.encode(request_id)
            if self.quota:
                await self._admission.pace(self._source, len(message))
                self._admission.count(len(message))
                self.quota.out_bytes += len(message)
            with suppress(OSError):
                await self._socket.send_bytes(message)
            self.sent_s = time.monotonic()

    def _count(self, page: Page) -> None:
        if rows := page.header.get("records"):
            self._store.events["delivered"] += len(rows)
        if page.header.get("gap"):
            self._store.events["gaps"] += 1
