"""Serves the requests of one client, as docs/history-protocol.md describes them."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

from srpnode.core import logwire, tokens
from srpnode.core.logwire import PART_BYTES, LogError
from srpnode.history.admission import Admission, Applicant, Grant
from srpnode.history.engine import EngineError, Room
from srpnode.history.quota import source_of
from srpnode.history.requests import Request, parse
from srpnode.history.rights import Rights, prove
from srpnode.history.room import Page, RoomLog
from srpnode.history.store import DailyLimitError, HistoryOffError, Store
from srpnode.history.turns import Turn, Turns
from srpnode.parse import ascii_host

HELLO_S = 10
IDLE_S = 120
PART_S = 120  # on a slow link, a part waits behind other records
REQUEST_OVERHEAD_BYTES = 4_000  # of its task
ROW_BYTES = 200  # of a record in the header of a page
SPARE_TASKS = 8  # of a connection, which no budget counts
REFUSAL_PAUSE_S = 5  # at most, between two refusals for the daily limit
EMPTY = Page({})
WAIT_ENDED = Page({"error": "closed", "message": "the wait was ended"})  # not counted as a refusal

Send = Callable[[bytes], Awaitable[None]]


@dataclass(slots=True)
class Upload:
    room: bytes
    size: int
    data: bytearray
    deadline_s: float = 0


class Connection:
    """Handles messages in order. What needs the engine continues in a task."""

    def __init__(self, store: Store, admission: Admission, address: str, send: Send) -> None:
        self.grant: Grant | None = None
        self.cluster = b""
        self.deadline_s = time.monotonic() + HELLO_S
        self._store = store
        self._source = source_of(address)
        self._send = send
        self._admission = admission
        self._address = address
        self._nonce = os.urandom(32)
        self._host = ""
        self._rooms: dict[bytes, RoomLog] = {}
        self._rights: dict[bytes, Rights] = {}  # in the open rooms
        self._tasks: set[asyncio.Task[None]] = set()
        self._waiting: dict[bytes, tuple[int, asyncio.Task[None]]] = {}  # by room
        self._upload: Upload | None = None
        self._turns = Turns()
        self._sending = asyncio.Lock()
        self._next_refusal_s = 0.0
        self._is_closed = False

    async def greet(self) -> None:
        await self._respond(0, Page({"version": 1, "nonce": self._nonce.hex()}))

    async def receive(self, message: bytes) -> bool:
        """Returns False if the connection must end."""
        request_id = 0
        if self.grant:
            self._admission.count(len(message))
        try:
            frame = logwire.decode(message)
            request_id = frame.request_id
            if response := await self._handle(parse(frame)):
                await self._respond(request_id, response)
        except LogError as error:
            self._turns.end(request_id, error.code)
            await self._respond(request_id, self._refuse(error))
            return request_id != 0
        finally:
            if self.cluster:
                self.deadline_s = time.monotonic() + IDLE_S
        return True

    async def review(self) -> bool:
        """Checks the admission again. Returns False if the connection must end."""
        if grant := self.grant:
            try:
                renewed = await self._admission.admit(grant.applicant)
            except LogError as error:
                self._store.refusals[error.code] += 1
                return self.grant is not grant  # a new hello came meanwhile
            if self.grant is grant:
                self.grant = renewed
        return True

    def expire_upload(self, now_s: float) -> None:
        if self._upload and now_s > self._upload.deadline_s:
            self._end_upload()

    async def close(self) -> None:
        """Appends in progress finish, so that they are counted and their readers are woken."""
        self._end_upload()
        self._is_closed = True
        for _, task in self._waiting.values():
            task.cancel()
        try:
            if self._tasks:
                await asyncio.wait(self._tasks)
        finally:
            while self._rooms:
                await self._store.release(self._rooms.popitem()[1], self._source)

    async def _handle(self, request: Request) -> Page | None:
        """Returns None if a task will respond."""
        if request.op == "hello":
            return await self._hello(request)
        if request.op == "open":
            await self._open(request)
        elif request.op == "close":
            await self._end_wait(request.room)
            if request.room in self._rooms:
                del self._rights[request.room]
                await self._store.release(self._rooms.pop(request.room), self._source)
        elif request.op != "ping" or request.bypassed or request.uncached:
            if request.room not in self._rooms:
                raise LogError("closed", "open the room first")
            self._rights[request.room].check(request)
            if request.op == "ping":
                self._take_report(request)
            elif request.op != "append" or self._assemble(request):
                await self._start(request, self._rooms[request.room])
                return None
        return EMPTY

    def _take_report(self, request: Request) -> None:
        room = Room(self.cluster, request.room)
        if request.bypassed:
            self._store.count_bypassed(room, request.bypassed)
        if request.uncached:
            self._store.quota_of(self.cluster).uncached = room.id.hex(), time.monotonic()

    async def _hello(self, request: Request) -> Page:
        if self.cluster not in (b"", request.cluster):
            raise LogError("malformed", "a connection serves one cluster")
        if self._store.hosts and ascii_host(request.host) not in self._store.hosts:
            raise LogError("denied", "the URL's host is not in history.hosts of this server")
        terms = self._store.quota_of(request.cluster).terms()
        context = tokens.log_context(self._nonce, request.cluster, request.host)
        applicant = Applicant(self._address, request.cluster, *request.access, context)
        self.grant = await self._admission.admit(applicant)
        self.cluster = request.cluster
        self._host = request.host
        return Page(terms)

    async def _open(self, request: Request) -> None:
        if not self.cluster:
            raise LogError("closed", "no hello has been accepted")
        challenge = logwire.room_challenge(self._nonce, self.cluster, request.room, self._host)
        await asyncio.sleep(0)  # a burst of signatures must not hold up other clients
        rights = prove(request, challenge)
        if request.room not in self._rooms:
            if len(self._rooms) >= logwire.ROOMS_MAX:
                raise LogError("quota", f"{logwire.ROOMS_MAX} rooms are open; leave one first")
            room = Room(self.cluster, request.room)
            self._rooms[request.room] = await self._store.open(room, self._source)
        if rights.is_owner or request.room not in self._rights:
            self._rights[request.room] = rights

    def _assemble(self, request: Request) -> bool:
        """Returns True once the request's body is a whole record."""
        if request.size == len(request.body) and not request.offset:
            return True
        if not request.offset:
            self._end_upload()
            self._upload = Upload(request.room, request.size, bytearray())
        if not (upload := self._upload):
            raise LogError("busy", "the upload has ended; start it again")
        try:
            rest = upload.size - len(upload.data)
            expected = upload.room, upload.size, len(upload.data), min(rest, PART_BYTES)
            if (request.room, request.size, request.offset, len(request.body)) != expected:
                raise LogError("malformed", "the part does not continue the upload")
            self._store.buffers.take(self._source, len(request.body))
        except LogError:
            self._end_upload()
            raise
        upload.data += request.body
        upload.deadline_s = time.monotonic() + PART_S
        if len(upload.data) < upload.size:
            return False
        request.body = bytes(upload.data)
        self._end_upload()
        return True

    def _end_upload(self) -> None:
        if self._upload:
            self._store.buffers.release(self._source, len(self._upload.data))
            self._upload = None

    async def _end_wait(self, room: bytes) -> None:
        if room in self._waiting:
            request_id, task = self._waiting.pop(room)
            task.cancel()
            await self._respond(request_id, WAIT_ENDED)

    async def _start(self, request: Request, log: RoomLog) -> None:
        # A finished task stays in the set until the loop's next turn, hence the margin.
        if len(self._tasks) >= 2 * (logwire.REQUESTS_MAX + len(self._rooms)):
            raise LogError("busy", "too many requests are in flight; wait for their responses")
        if is_waiting := request.op == "read" and request.wait:
            await self._end_wait(request.room)
            if len(self._tasks) > len(self._rooms) + SPARE_TASKS:
                async with self._sending:  # a client that does not read must not pile up tasks
                    await asyncio.sleep(0)
        else:
            self._store.buffers.take(self._source, len(request.body) + REQUEST_OVERHEAD_BYTES)
        turn = self._turns.start(request.id, request.follows) if request.op == "append" else None
        request.is_letter = self._rights[request.room].writes_letters
        task = asyncio.create_task(self._run(request, log, is_waiting, turn))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        if is_waiting:
            self._waiting[request.room] = request.id, task

    async def _run(
        self, request: Request, log: RoomLog, is_waiting: bool, turn: Turn | None
    ) -> None:
        buffers = self._store.buffers
        held = 0 if is_waiting else len(request.body) + REQUEST_OVERHEAD_BYTES
        try:
            try:
                response = await self._execute(request, log, turn)
                rows = len(response.header.get("records", ()))
                buffers.take(self._source, size := len(response.body) + ROW_BYTES * rows)
                held += size
                self._store.events["delivered"] += rows
                self._store.events["gaps"] += response.header.get("gap", 0)
            except LogError as error:
                response = self._refuse(error)
            if turn:
                self._turns.end(request.id, response.header.get("error"), turn)
            if is_waiting:
                del self._waiting[request.room]
            await self._respond(request.id, response)
        finally:
            buffers.release(self._source, held)
            if turn and not turn.has_ended:  # else its followers would wait forever
                self._turns.end(request.id, "unavailable", turn)

    async def _execute(self, request: Request, log: RoomLog, turn: Turn | None) -> Page:
        if turn:
            return await self._append(request, log, turn)
        match request.op:
            case "read":
                read = log.wait if request.wait else log.read
                return await read(request.after, request.limit)
            case "back":
                return await log.back(request.before, request.limit)
            case "erase":
                await self._store.erase(log, request.cursor)
                return EMPTY
            case "find":
                page = await log.find(request.event)
                page.header["time_ms"] = self._store.now_ms(log.room.cluster)
                return page
        return Page({}, await log.fetch(request.cursor, request.offset))

    async def _append(self, request: Request, log: RoomLog, turn: Turn) -> Page:
        try:
            return Page({"cursor": await self._store.append(log, self._source, request, turn)})
        except DailyLimitError as error:
            # Clients up to 0.4.0 send their whole outbox again half a second after each refusal.
            await asyncio.sleep(max(0, self._next_refusal_s - time.monotonic()))
            self._next_refusal_s = time.monotonic() + min(error.retry_s, REFUSAL_PAUSE_S)
            raise

    def _refuse(self, error: LogError) -> Page:
        self._store.refusals[error.code] += 1
        is_internal = isinstance(error, EngineError)  # its text names files and servers
        message = "the server's storage is unavailable; try again" if is_internal else str(error)
        header: dict[str, object] = {"error": error.code, "message": message}
        if isinstance(error, HistoryOffError):
            header["off"] = True
        if isinstance(error, DailyLimitError):
            header |= {"limit": "history_source_bytes", "retry_s": error.retry_s}
        return Page(header)

    async def _respond(self, request_id: int, response: Page) -> None:
        async with self._sending:
            if self._is_closed and response.body:
                return
            message = response.encode(request_id)
            if self.grant:
                await self._admission.pace(self._source, len(message))
                self._admission.count(len(message))
            with suppress(ConnectionError):
                await self._send(message)
            if self.cluster:  # on a slow link, the next request waits for this response
                self.deadline_s = time.monotonic() + IDLE_S
