"""The calls on the values of one room, which all its handles share.

Invariants:
  - The calls on one value take effect in their order.
  - A value holds a room at the server only during an attempt, and only ATTEMPTS_MAX run at once.
  - Closing a handle ends its reads. Its changes go on until finish() ends them.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable
from functools import lru_cache, partial
from weakref import WeakValueDictionary

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.context import Context
from srpnode.peer.errors import ClosedError, NetworkError
from srpnode.rooms.listener import Callback, Remover, check_callback
from srpnode.rooms.read_health import ReadHealth
from srpnode.rooms.server import Server
from srpnode.rooms.values.change import Call
from srpnode.rooms.values.copy import ValueCopy
from srpnode.rooms.values.layout import Value, check_name
from srpnode.rooms.values.queue import CallQueue
from srpnode.rooms.values.register import Register, Setbacks
from srpnode.rooms.values.watcher import Watcher
from srpnode.rooms.waits import CLOSED_ROOM, Caller, Waits

ATTEMPTS_MAX = 32  # further values wait
CACHED_KEYS = 8  # of the values that were used last
RENEWAL_S = 5.0  # that a read waits for its renewal, because the program may end after it
CLOSING_S = 2.0  # that closing waits for changes without progress


class Values:
    def __init__(
        self,
        context: Context,
        server: Server,
        setbacks: Setbacks,
        reads: ReadHealth,
        room_key: bytes,
        open_copy: Callable[[Register], ValueCopy] | None,
    ) -> None:
        self._open_copy = open_copy
        self._log = server.log
        self._make_register = partial(Register, context, server.log, setbacks, reads, room_key)
        self._registers: WeakValueDictionary[str, Register] = WeakValueDictionary()
        self._copies: WeakValueDictionary[str, ValueCopy] = WeakValueDictionary()
        self._recent = lru_cache(CACHED_KEYS)(self._find_register)
        self._queues: WeakValueDictionary[str, CallQueue] = WeakValueDictionary()
        self._changes: dict[Call, CallQueue] = {}  # that have not ended
        self._slots = asyncio.Semaphore(ATTEMPTS_MAX)
        self._waits = Waits(server)  # of the changes

    @property
    def is_idle(self) -> bool:
        return not self._changes

    async def get(self, name: str, caller: Caller) -> Value | None:
        return await self._run(name, None, caller)

    async def overwrite(self, name: str, payload: bytes, caller: Caller) -> Value | None:
        return await self._run(name, payload, caller)

    async def update(
        self, name: str, function: Callback, caller: Caller, allows_expired: bool
    ) -> Value | None:
        check_callback(function, "the second argument of update_value()")
        return await self._run(name, function, caller, allows_expired)

    def watch(self, name: str, callback: Callback) -> Remover:
        register = self._open(name)
        return Watcher(register, callback, self._copies.get(name)).stop

    async def finish(self, timeout_s: float | None, handle: Waits | None = None) -> None:
        """Waits for the changes of a closed handle, or of all handles. The rest fail."""
        changes = {
            call: queue for call, queue in self._changes.items() if handle in (None, call.handle)
        }
        queues = set(changes.values())
        start_s = monotonic()
        end_s = math.inf if timeout_s is None else start_s + timeout_s

        def is_over() -> bool:
            return not self._log.connection or all(call.ended.done() for call in reversed(changes))

        try:
            while not is_over():
                progress_s = max(start_s, *(queue.progress_s for queue in queues))
                wait_s = min(progress_s + CLOSING_S, end_s) - monotonic()
                if wait_s <= 0:
                    break
                await self._log.waiters.wait(is_over, wait_s)
        finally:
            for call, queue in changes.items():
                queue.withdraw(call, ClosedError(CLOSED_ROOM))
                self._changes.pop(call, None)

    def close(self) -> None:
        self._waits.close()

    def _open(self, name: str) -> Register:
        check_name(name)
        return self._recent(name)

    def _find_register(self, name: str) -> Register:
        """Listeners and calls share it, so a change can start from the version of a listener."""
        register = self._registers.get(name) or self._make_register(name)
        self._registers[name] = register
        if self._open_copy and name not in self._copies:
            self._copies[name] = copy = self._open_copy(register)
            register.on_stored = copy.save_own
        return register

    async def _run(
        self, name: str, edit: bytes | Callback | None, caller: Caller, allows_expired: bool = False
    ) -> Value | None:
        register = self._open(name)
        queue = self._queues.setdefault(name, CallQueue(register, self._slots))
        call = Call(edit, caller.waits, allows_expired)
        await self._wait_for(call, queue, caller)
        if call.error is not None:
            raise call.error
        if call.kept and call.kept.renewal_in_s <= 0:
            timeout_s = min(caller.timeout_s or RENEWAL_S, RENEWAL_S)
            with contextlib.suppress(NetworkError):
                await caller.waits.run(register.renew(call.kept), timeout_s)
        return call.value

    async def _wait_for(self, call: Call, queue: CallQueue, caller: Caller) -> None:
        waits = self._waits if call.is_change else caller.waits
        if call.is_change:
            self._changes[call] = queue
        queue.add(call)
        try:
            await waits.run(asyncio.wait([call.ended]), caller.timeout_s)
        except NetworkError as error:
            queue.withdraw(call, error)
        finally:
            queue.withdraw(call)
            if self._changes.pop(call, None):
                self._log.waiters.check()
