"""The calls on the values of one room, which all its handles share.

Invariants:
  - The changes of one value take effect in their order, and a read waits for the earlier ones.
  - A call holds a room at the server only while it runs, and only CALLS_MAX run at once.
"""

import asyncio
import concurrent.futures
import contextlib
import inspect
from collections.abc import Callable
from functools import lru_cache, partial
from weakref import WeakValueDictionary

from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.errors import NetworkError
from srpnode.rooms.attachments.attachments import Caller
from srpnode.rooms.data import decode
from srpnode.rooms.listener import Callback, Remover, check_callback
from srpnode.rooms.read_health import ReadHealth
from srpnode.rooms.values.change import Change, Edit
from srpnode.rooms.values.copy import ValueCopy
from srpnode.rooms.values.layout import Value, check_name, to_payload
from srpnode.rooms.values.register import Reading, Register
from srpnode.rooms.values.watcher import Watcher

CALLS_MAX = 32  # further ones wait
CACHED_KEYS = 8  # of the values that were used last
RENEWAL_S = 5.0  # that a read waits for its renewal, because the program may end after it
NO_RESULT = (
    "the function of update_value() returned None: return the new data, also after changing it in "
    "place. To remove the value, use delete_value()"
)
NO_ASYNC = "the function of update_value() must not be async: await what it needs before the call"


class Values:
    def __init__(
        self,
        context: Context,
        log: LogClient,
        reads: ReadHealth,
        room_key: bytes,
        open_copy: Callable[[Register], ValueCopy] | None,
    ) -> None:
        self._open_copy = open_copy
        self._registers = lru_cache(CACHED_KEYS)(partial(Register, context, log, reads, room_key))
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._calls = asyncio.Semaphore(CALLS_MAX)

    async def get(self, name: str, caller: Caller) -> Value | None:
        register = self._open(name)
        reading = await caller.wait(self._read_after_changes(register))
        value = register.open(reading)
        await self._renew(register, reading, caller)
        return value

    async def overwrite(self, name: str, payload: bytes, caller: Caller) -> Value | None:
        async def edit(_: Reading) -> bytes:
            return payload

        return await self._change(self._open(name), edit, caller)

    async def update(self, name: str, function: Callback, caller: Caller) -> Value | None:
        register = self._open(name)
        check_callback(function, "the second argument of update_value()")
        return await self._change(register, partial(_apply, function, register), caller)

    def watch(self, name: str, callback: Callback) -> Remover:
        register = self._open(name)
        return Watcher(register, callback).stop

    def _open(self, name: str) -> Register:
        check_name(name)
        return self._registers(name)

    async def _change(self, register: Register, edit: Edit, caller: Caller) -> Value | None:
        change = Change(register, edit)
        try:
            value = await caller.wait(self._in_turn(register.name, change))
        except NetworkError as error:
            raise change.explain(error) from error.__cause__
        if change.kept:
            await self._renew(register, change.kept, caller)
        return value

    async def _in_turn(self, name: str, change: Change) -> Value | None:
        async with self._turns.setdefault(name, asyncio.Lock()), self._calls:
            return await change.run()

    async def _read_after_changes(self, register: Register) -> Reading:
        if turn := self._turns.get(register.name):
            await turn.acquire()
            turn.release()
        async with self._calls:
            return await register.read()

    async def _renew(self, register: Register, reading: Reading, caller: Caller) -> None:
        if reading.renewal_in_s <= 0:
            timeout_s = min(caller.timeout_s or RENEWAL_S, RENEWAL_S)
            with contextlib.suppress(NetworkError):
                await caller.waits.run(register.renew(reading), timeout_s)


async def _apply(function: Callback, register: Register, reading: Reading) -> bytes | None:
    value = register.open(reading)
    data = value.data if value else None
    before = repr(data)  # the function may change it in place, and == takes True for 1
    result = function(data)
    if isinstance(result, concurrent.futures.Future):  # srpnode.sync runs it in the caller's thread
        result = await asyncio.wrap_future(result)
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(NO_ASYNC)
    if result is None:
        raise TypeError(NO_RESULT)
    payload = to_payload(result)
    return None if repr(decode(payload)) == before else payload
