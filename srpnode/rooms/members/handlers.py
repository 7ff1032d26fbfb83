"""Runs the application's handlers for the calls of other members.

Invariants:
  - A call gets one response, or none once it is cancelled.
  - A handler counts towards the limits until it has ended, also if it ignores its cancellation.
"""

import asyncio
import concurrent.futures
import inspect
import logging
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from srpnode.peer.session_room import SessionRoom
from srpnode.rooms import data
from srpnode.rooms.members import wire
from srpnode.rooms.members.caller import PENDING_BYTES_MAX, PENDING_MAX
from srpnode.rooms.members.links import QUEUE_BYTES_MAX, Link, Links
from srpnode.rooms.members.values import Call, CallError

SHARES = 4  # all members together may run this many times the calls of one
UNSENT_BYTES_MAX = QUEUE_BYTES_MAX - 2 * wire.BODY_BYTES_MAX  # leaves space for errors
UNSENT = "the handler ran, but too many results wait for this caller: make fewer calls at once"

Handler = Callable[[Call], Any]

logger = logging.getLogger("srpnode")


class BusyError(Exception):
    """A wrapper raises it instead of starting the application's handler."""


class Running(NamedTuple):
    call: Call
    task: asyncio.Future[Any]


class Load:
    """The running handlers of one link."""

    def __init__(self) -> None:
        self.by_number: dict[int, Running] = {}
        self.bytes = 0


class Handlers:
    def __init__(self, room: SessionRoom, links: Links) -> None:
        self._room = room
        self._links = links
        self._by_name: dict[str, Handler] = {}
        self._loads: dict[Link, Load] = {}  # only those with a running handler
        self._count = 0
        self._bytes = 0

    def add(self, name: str, handler: Handler) -> None:
        if name in self._by_name:
            raise ValueError(f"{name!r} has a handler already: first call what handle() returned")
        self._by_name[name] = handler

    def remove(self, name: str) -> None:
        del self._by_name[name]

    def take_call(self, link: Link, frame: wire.Frame) -> None:
        load = self._loads.get(link)
        if load and frame.number in load.by_number:
            self._room.count("drop_member_malformed")
        elif frame.name not in self._by_name:
            self._links.send(link, wire.encode(wire.ERROR, frame.number, "no_handler"))
        elif self._is_busy(link, load):
            self._refuse(link, frame)
        else:
            self._start(link, frame)

    def cancel(self, link: Link, number: int) -> None:
        load = self._loads.get(link)
        running = load.by_number.get(number) if load else None
        if running and not running.call.is_cancelled:
            running.call.is_cancelled = True
            if running.task is not asyncio.current_task():  # which is closing the room
                running.task.cancel()

    def end_link(self, link: Link) -> None:
        if load := self._loads.get(link):
            for number in load.by_number:
                self.cancel(link, number)

    def _is_busy(self, link: Link, load: Load | None) -> bool:
        if load and (len(load.by_number) >= PENDING_MAX or load.bytes >= PENDING_BYTES_MAX):
            return True
        if self._count >= SHARES * PENDING_MAX or self._bytes >= SHARES * PENDING_BYTES_MAX:
            return True
        return self._is_behind(link)

    def _is_behind(self, link: Link) -> bool:
        return self._room.queued_bytes(link.member.device) >= UNSENT_BYTES_MAX

    def _start(self, link: Link, frame: wire.Frame) -> None:
        call = Call(frame.name, data.decode(frame.body), link.member.id, link.member)
        try:
            result = self._by_name[frame.name](call)
        except (Exception, asyncio.CancelledError) as error:  # it may read a cancelled future
            self._fail(link, frame, error)
            return
        if isinstance(result, concurrent.futures.Future):
            result = asyncio.wrap_future(result)
        if not inspect.isawaitable(result):
            self._succeed(link, frame, result)
            return
        task = asyncio.ensure_future(result)
        load = self._loads.setdefault(link, Load())
        load.by_number[frame.number] = Running(call, task)
        load.bytes += len(frame.body)
        self._count += 1
        self._bytes += len(frame.body)
        task.add_done_callback(partial(self._finish, link, frame))

    def _finish(self, link: Link, frame: wire.Frame, task: asyncio.Future[Any]) -> None:
        load = self._loads[link]
        call = load.by_number.pop(frame.number).call
        load.bytes -= len(frame.body)
        self._count -= 1
        self._bytes -= len(frame.body)
        if not load.by_number:
            del self._loads[link]
        error = asyncio.CancelledError() if task.cancelled() else task.exception()
        if call.is_cancelled:
            if error and not isinstance(error, asyncio.CancelledError | CallError):
                _log(frame, error)
        elif error:
            self._fail(link, frame, error)
        else:
            self._succeed(link, frame, task.result())

    def _succeed(self, link: Link, frame: wire.Frame, result: object) -> None:
        if self._is_behind(link):
            self._room.count("drop_member_queue")
            self._fail(link, frame, CallError(UNSENT))
            return
        try:
            body = wire.encode_body(result)
        except (TypeError, ValueError) as error:
            self._fail(link, frame, error)
        else:
            self._links.send(link, wire.encode(wire.RESULT, frame.number, "", body))

    def _fail(self, link: Link, frame: wire.Frame, error: BaseException) -> None:
        if isinstance(error, BusyError):
            self._refuse(link, frame)
            return
        text = b""
        if isinstance(error, CallError):
            text = str(error).encode(errors="replace")[: wire.ERROR_BYTES_MAX]
        else:
            _log(frame, error)
        self._links.send(link, wire.encode(wire.ERROR, frame.number, "failed", text))

    def _refuse(self, link: Link, frame: wire.Frame) -> None:
        self._room.count("calls_busy")
        self._links.warn_once("calls are refused as busy: let handlers end sooner, or call less")
        self._links.send(link, wire.encode(wire.ERROR, frame.number, "busy"))


def _log(frame: wire.Frame, error: BaseException) -> None:
    logger.error("the handler for %r failed", frame.name, exc_info=error)
