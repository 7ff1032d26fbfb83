"""Our calls to other members.

    waiting --a link responds and has space--> sent --result, error, or end of the link--> ended

A timeout or a cancellation ends either state, and tells the handler of a sent call.
Invariant: a call is sent once, on one link, so it runs at most once.
"""

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Any

from srpnode.peer.clock import monotonic
from srpnode.peer.errors import ClosedError
from srpnode.peer.session_room import SessionRoom
from srpnode.rooms import data
from srpnode.rooms.members import wire
from srpnode.rooms.members.links import BACKLOG_BYTES, Link, Links, Target
from srpnode.rooms.members.reach import Reach
from srpnode.rooms.members.values import CallError
from srpnode.rooms.members.waiting import Waiting
from srpnode.terminal import one_line

PENDING_MAX = 1024
PENDING_BYTES_MAX = 64_000_000
LOOKUP_S = 1.0
LOOKUP_MAX_S = 4.0
REASONS = {
    "not_found": "was not found: check that it runs, has called handle() and has the same "
    "room.fingerprint. A client cannot call itself",
    "no_handler": "has no such handler: check the name in its handle()",
    "busy": "has too many calls in progress: try again later, with fewer at once",
    "failed": "failed to handle it: see its log, or let its handler raise CallError with a text",
    "left": "left before it responded, and the call may have run",
    "timeout": "did not respond in time, and the call may have run or may yet: see timeout_s",
}


@dataclass(eq=False, slots=True)
class Pending:
    owner: object
    target: Target
    name: str
    payload: bytes
    result: asyncio.Future[Any]
    link: Link | None = None  # while its handler may be running
    lookup_due_s: float = 0.0
    lookup_pause_s: float = LOOKUP_S

    def fail(self, code: str, text: str = "") -> None:
        text = text or f"call {self.name!r}: the member {self.target.id[:8]} {REASONS[code]}"
        if not self.result.done():
            self.result.set_exception(CallError(text, code))


class Caller:
    def __init__(self, room: SessionRoom, links: Links, waiting: Waiting, reach: Reach) -> None:
        self._reach = reach
        self._room = room
        self._links = links
        self._waiting = waiting
        self._pending: dict[int, Pending] = {}
        self._pending_bytes = 0
        self._number = 0

    async def call(
        self, owner: object, target: Target, name: str, body: bytes, timeout_s: float | None
    ) -> Any:
        number = self._admit(name)
        loop = asyncio.get_running_loop()
        payload = wire.encode(wire.CALL, number, name, body)
        call = Pending(owner, target, name, payload, loop.create_future())
        attempt = partial(self._try_to_send, call)
        stop_watching = self._waiting.on_expiry(timeout_s, partial(self._expire, call))
        self._pending[number] = call
        self._pending_bytes += len(payload)
        try:
            self._waiting.add(target, attempt)
            return await call.result
        finally:
            del self._pending[number]
            self._pending_bytes -= len(payload)
            self._waiting.remove(target, attempt)
            stop_watching()
            if call.link:
                self._links.send(call.link, wire.encode(wire.CANCEL, number))
                self._room.bundle(call.link.member.device)

    def take_response(self, link: Link, frame: wire.Frame) -> None:
        call = self._pending.get(frame.number)
        if call is None or call.link is not link or call.result.done():
            return
        call.link = None
        if frame.kind == wire.RESULT:
            call.result.set_result(data.decode(frame.body))
        elif frame.name in ("no_handler", "busy"):
            call.fail(frame.name)
        else:
            text = frame.body[: wire.ERROR_BYTES_MAX].decode(errors="replace")
            call.fail("failed", one_line(text))

    def end_link(self, link: Link) -> None:
        for call in self._pending.values():
            if call.link is link:
                call.link = None
                self._fail_unreached(call, "left")

    def release(self, owner: object) -> None:
        for call in self._pending.values():
            if call.owner is owner and not call.result.done():
                call.result.set_exception(ClosedError("the room was closed during the call"))

    def _admit(self, name: str) -> int:
        """Returns the number of a new call."""
        if len(self._pending) >= PENDING_MAX or self._pending_bytes >= PENDING_BYTES_MAX:
            self._room.count("calls_busy")
            text = f"call {name!r}: {PENDING_MAX} calls or 64 MB are pending: make fewer at once"
            raise CallError(text, "busy")
        while True:
            self._number = (self._number + 1) % wire.NUMBERS
            if self._number not in self._pending:
                return self._number

    def _try_to_send(self, call: Pending) -> bool:
        if call.result.done():
            return True
        link = self._choose_link(call.target)
        if link is None:
            self._look_up(call)
            return False
        if self._room.queued_bytes(link.member.device) >= BACKLOG_BYTES:
            return False
        call.link = link
        self._links.send(link, call.payload)
        return True

    def _choose_link(self, target: Target) -> Link | None:
        """A crashed member stays listed for a while. Its successor is newer, and responds."""
        for link in reversed(self._links.find(target)):
            if not self._room.is_silent(link.member.device):
                return link
        return None

    def _look_up(self, call: Pending) -> None:
        wanted = call.target.device or bytes.fromhex(call.target.id)
        if monotonic() < call.lookup_due_s or not self._reach.is_online:
            return
        if not self._room.look_up(wanted):
            self._waiting.hurry()
        else:
            call.lookup_due_s = monotonic() + call.lookup_pause_s
            call.lookup_pause_s = min(2 * call.lookup_pause_s, LOOKUP_MAX_S)

    def _expire(self, call: Pending) -> None:
        if call.link:
            self._fail_unreached(call, "timeout")
        elif self._choose_link(call.target):
            self._room.count("calls_busy")
            call.fail("busy")
        else:
            self._fail_unreached(call, "not_found")

    def _fail_unreached(self, call: Pending, code: str) -> None:
        """Blames the member only if our own side works."""
        obstacle = self._reach.obstacle
        if obstacle is None:
            call.fail(code)
            return
        fate = "was not sent" if code == "not_found" else "got no response, and may have run"
        call.fail(code, f"call {call.name!r} {fate}. This client cannot find members: {obstacle}")
