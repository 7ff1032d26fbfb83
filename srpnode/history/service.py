"""The room log as the HTTP service mounts it: configuration, upkeep, status and WebSockets."""

import asyncio
import random
import time
from typing import Any

from aiohttp import WSMsgType, web

from srpnode import parse
from srpnode.config.applications import cluster_id
from srpnode.config.schema import Config
from srpnode.core import logwire
from srpnode.history.admission import Admission
from srpnode.history.connection import Connection
from srpnode.history.engine import UNLIMITED, Engine, EngineError
from srpnode.history.engines import create_engine
from srpnode.history.quota import Quota
from srpnode.history.store import Store

CHECK_S = 2.0
REVIEW_S = 0.5
TRIM_S = 60.0
START_S = 3.0  # the other routes wait no longer for the engine
WRITE_ERROR_S = 60.0  # how long a failed append shows in the status
BYPASSED_S = 3_600.0  # the same for events that missed the log
LOSS_S = 86_400.0  # and for a log that went backwards


class History:
    """Opens no storage until an application has history. Faults show in status(), never raise."""

    PROTOCOL = logwire.SUBPROTOCOL
    MESSAGE_MAX = logwire.REQUEST_BYTES_MAX

    def __init__(
        self, config: Config, admission: Admission | None = None, memory_bytes: int = UNLIMITED
    ) -> None:
        self._config = config
        self._admission = admission or Admission()
        self._store = Store(memory_bytes)
        self._engine: Engine | None = None
        self._error = self._trim_error = ""
        self._connections: dict[Connection, asyncio.Timeout] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._checker: asyncio.Task[None] | None = None

    async def start(self) -> None:
        await self.reload(self._config)
        jobs = self._tick_forever(), self._trim_forever(), self._store.poll_forever()
        self._tasks = [*map(asyncio.create_task, (*jobs, self._review_forever()))]

    async def close(self) -> None:
        tasks = [task for task in (*self._tasks, self._checker) if task]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self._engine:
            await self._engine.close()

    async def reload(self, config: Config) -> None:
        """Ends the connections of applications whose terms change, so that they learn of it."""
        old = self._store.quotas
        old_terms = {cluster: quota.terms() for cluster, quota in old.items()}
        quotas = self._store.quotas = {}
        for application in config.application:
            if application.history != "off":
                cluster = bytes.fromhex(cluster_id(application))
                quotas[cluster] = old.get(cluster) or Quota(application)
                quotas[cluster].application = application
        given_up = (each for each in config.application if each.has_given_up_history)
        self._store.given_up = {bytes.fromhex(cluster_id(each)) for each in given_up}
        self._store.hosts = {parse.ascii_host(parse.endpoint(at)[0]) for at in config.history.hosts}
        kept = {key for key, quota in quotas.items() if quota.terms() == old_terms.get(key)}
        for connection in self._connections:
            if connection.cluster and connection.cluster not in kept:
                self._end(connection)
        await asyncio.wait([self._start_check()], timeout=START_S)

    def announce(self) -> dict[str, Any] | None:
        return {"version": 1} if self._store.quotas else None

    def status(self) -> dict[str, Any] | None:
        store = self._store
        if not store.quotas:
            return None
        return {
            "engine": "sqlite" if self._config.history.engine == "sqlite" else "nats",
            "ready": store.engine is not None,
            "error": self._error or _if_recent(store.write_error, WRITE_ERROR_S),
            "warning": self._trim_error or (self._engine.warning if self._engine else ""),
            "defect": self._engine.defect if self._engine else "",
            "loss": _if_recent(store.loss, LOSS_S),
            "connections": len(self._connections),
            "open_rooms": len(store.rooms),
            "events": store.events,
            "refusals": store.refusals,
            "applications": {
                quota.application.name: {
                    "bytes": quota.stored_bytes,
                    "max_bytes": quota.application.history_bytes,
                    "retention_s": quota.retention_s,
                    "bypassed_room": _if_recent(quota.bypassed, BYPASSED_S),
                }
                for quota in store.quotas.values()
            },
        }

    async def serve(self, socket: web.WebSocketResponse, address: str) -> None:
        """Serves a prepared WebSocket. The caller closes it afterwards."""
        connection = Connection(self._store, self._admission, address, socket.send_bytes)
        try:
            async with asyncio.timeout(None) as self._connections[connection]:
                await connection.greet()
                async for message in socket:
                    data = message.data if message.type == WSMsgType.BINARY else b""
                    if not await connection.receive(data):
                        break
                    del message, data  # an idle connection holds none
        except TimeoutError:
            pass
        finally:
            del self._connections[connection]
            await connection.close()

    def _end(self, connection: Connection) -> None:
        if not (timeout := self._connections[connection]).expired():
            timeout.reschedule(0)

    def _start_check(self) -> asyncio.Task[None]:
        if not self._checker or self._checker.done():
            self._checker = asyncio.create_task(self._check_engine())
        return self._checker

    async def _check_engine(self) -> None:
        """Opens the engine if needed, and learns what other processes have stored or removed."""
        if not (quotas := self._store.quotas):
            return
        try:
            self._engine = self._engine or create_engine(self._config)
            await self._engine.prepare(list(quotas))
            usage = await self._engine.usage()
        except EngineError as error:
            if not self._error:  # waiting readers find out, and try another service
                for log in self._store.rooms.values():
                    log.notify()
            self._error = str(error)
            return
        for cluster, quota in quotas.items():
            quota.stored_bytes, quota.is_prepared = usage.get(cluster, 0), True
        self._store.engine, self._error = self._engine, ""

    async def _tick_forever(self) -> None:
        while True:
            await asyncio.sleep(CHECK_S)
            self._start_check()
            now_s = time.monotonic()
            for connection in self._connections:
                connection.expire_upload(now_s)
                if now_s > connection.deadline_s:
                    self._end(connection)

    async def _review_forever(self) -> None:
        while True:
            await asyncio.sleep(REVIEW_S)
            now_s, revision = time.time(), self._admission.revision
            for connection in list(self._connections):
                grant = connection.grant
                is_due = grant and (grant.revision != revision or now_s >= grant.expires_s)
                if is_due and not await connection.review() and connection in self._connections:
                    self._end(connection)

    async def _trim_forever(self) -> None:
        due_s: dict[bytes, float] = {}
        while True:
            for cluster in list(self._store.quotas):
                quota = self._store.quotas.get(cluster)
                if quota and quota.retention_s and time.monotonic() >= due_s.get(cluster, 0):
                    await self._trim(cluster, quota.retention_s)
                    # Random, so that the services of one engine rarely do the same work.
                    pause_s = min(TRIM_S, quota.retention_s) * random.uniform(0.5, 1)
                    due_s[cluster] = time.monotonic() + pause_s
            await asyncio.sleep(CHECK_S)

    async def _trim(self, cluster: bytes, retention_s: int) -> None:
        try:
            if self._store.engine:
                await self._store.engine.trim(cluster, int(1000 * (time.time() - retention_s)))
            self._trim_error = ""
        except EngineError as error:
            self._trim_error = f"expired history cannot be removed: {error}"


def _if_recent(finding: tuple[str, float], limit_s: float) -> str:
    text, at_s = finding
    return text if time.monotonic() - at_s < limit_s else ""
