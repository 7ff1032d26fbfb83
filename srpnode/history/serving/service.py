"""The room log as the HTTP service mounts it: configuration, upkeep, status and WebSockets."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Any

from aiohttp import WSMsgType

from srpnode.config.applications import cluster_id
from srpnode.config.schema import Config
from srpnode.core import logwire
from srpnode.history import identity
from srpnode.history.engine import UNLIMITED, Engine, EngineError
from srpnode.history.engines import create_engine, engine_name, location
from srpnode.history.serving.admission import Admission, Grant, count_tokens
from srpnode.history.serving.connection import Connection
from srpnode.history.serving.followers import Groups
from srpnode.history.serving.hosts import Hosts
from srpnode.history.serving.keeper import Keeper
from srpnode.history.serving.outlet import Socket
from srpnode.history.serving.quota import LOW_PERCENT, Quota, address_of
from srpnode.history.serving.retention import Retention
from srpnode.history.serving.stamper import Stamper
from srpnode.history.serving.store import Store

CHECK_S = 2.0
REVIEW_S = 0.5
CANCEL_S = 0.1
LAST_STAMP_S = 1.0  # a stop waits no longer for the engine
TRIM_S = 60.0
START_S = 3.0  # the other routes wait no longer for the engine
WRITE_ERROR_S = 60.0  # how long a failed append or an internal error shows in the status
BYPASSED_S = 3_600.0  # the same for events that missed the log or the caches
DAMAGED_S = 86_400.0  # and for a damaged record
CROWDED_S = 300.0  # and for a source near its share of a budget
LOSS_S = 86_400.0  # and for a log that went backwards


class History:
    """Opens no storage until an application has history. Faults show in status(), never raise."""

    PROTOCOL = logwire.SUBPROTOCOL
    MESSAGE_MAX = logwire.REQUEST_BYTES_MAX

    def __init__(
        self,
        config: Config,
        admission: Admission | None = None,
        memory_bytes: int = UNLIMITED,
        keeper: Keeper | None = None,
    ) -> None:
        self._config = config
        self._admission = admission or Admission()
        self._keeper = keeper or Keeper()
        self._retention = Retention(self._keeper)
        self._trim_due_s: dict[bytes, float] = {}  # by cluster
        self._names: dict[bytes, str] = {}  # of all configured applications, by cluster
        self._trimming = asyncio.Lock()
        self._store = Store(self._retention.now_ms, memory_bytes)
        self.hosts = Hosts()
        self._store.hosts = self.hosts
        self._groups: Groups = {}
        self._engine: Engine | None = None
        self._error = ""
        self._trim_error = ""
        self._identities: list[str] = []
        self._identified: set[bytes] = set()  # the clusters that the engine had when it got them
        self._stamper = Stamper()
        self._connections: dict[Connection, asyncio.Timeout] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._checker: asyncio.Task[None] | None = None

    async def start(self) -> None:
        await self.reload(self._config)
        jobs = self._tick_forever, self._trim_forever, self._review_forever
        for job in *jobs, self._store.poll_forever:
            self._tasks.append(asyncio.create_task(self._keep_running(job)))

    async def close(self) -> None:
        # nats-py can lose a cancellation while it connects.
        while tasks := [task for task in (*self._tasks, self._checker) if task and task.cancel()]:
            await asyncio.wait(tasks, timeout=CANCEL_S)
        if self._engine:
            with suppress(TimeoutError):
                async with asyncio.timeout(LAST_STAMP_S):
                    await self._stamper.stamp(self._engine, self._store.changes)
            await self._engine.close()

    async def reload(self, config: Config) -> None:
        """Ends the connections of applications whose terms change, so that they learn of it."""
        old = self._store.quotas
        old_terms = {cluster: quota.terms() for cluster, quota in old.items()}
        quotas: dict[bytes, Quota] = {}
        self._store.quotas = quotas
        for application in config.application:
            if application.history != "off":
                cluster = bytes.fromhex(cluster_id(application))
                quotas[cluster] = old.get(cluster) or Quota(application)
                quotas[cluster].application = application
        self._retention.configure(list(quotas))
        self._trim_due_s.clear()
        self._names = {bytes.fromhex(cluster_id(each)): each.name for each in config.application}
        given_up = (each for each in config.application if each.has_given_up_history)
        self._store.given_up = {bytes.fromhex(cluster_id(each)) for each in given_up}
        self.hosts.configure(config)
        kept = {key for key, quota in quotas.items() if quota.terms() == old_terms.get(key)}
        for connection in self._connections:
            if connection.cluster and connection.cluster not in kept:
                self._end(connection)
        await asyncio.wait([self._start_check()], timeout=START_S)

    def announce(self) -> dict[str, Any] | None:
        """With the identity, a client notices that two of its URLs have separate histories."""
        if not self._store.quotas:
            return None
        names = identity.named(self._identities)
        if self._config.history.engine != "sqlite":
            names = ["nats"]  # servers that start together may each have drawn an identity
        return {"version": 1, "identity": names[0]} if names else {"version": 1}

    def clients(self) -> Iterator[tuple[Grant, Quota]]:
        """The admitted clients, each with the quota of its application."""
        for each in self._connections:
            if each.grant and (quota := self._store.quotas.get(each.cluster)):
                yield each.grant, quota

    def status(self) -> dict[str, Any] | None:
        store = self._store
        if not store.quotas:
            return None
        failures = (_if_recent(each, WRITE_ERROR_S) for each in (store.write_error, store.crash))
        return {
            "engine": engine_name(self._config),
            "location": location(self._config),
            "identities": identity.named(self._identities),
            "stamps": self._stamper.present,
            "synced_stamps": self._stamper.synced,
            "ready": store.engine is not None,
            "error": self._error or next(filter(None, failures), ""),
            "warning": self._trim_error or (self._engine.warning if self._engine else ""),
            "defect": self._engine.defect if self._engine else "",
            "loss": _if_recent(store.loss, LOSS_S),
            "connections": len(self._connections),
            "open_rooms": len(store.rooms),
            **count_tokens(grant for grant, _ in self.clients()),
            "events": store.events,
            "refusals": store.refusals,
            "crowded": list(self._describe_budgets()),
            "applications": {
                quota.application.name: {
                    "bytes": quota.stored_bytes,
                    "max_bytes": quota.application.history_bytes,
                    "retention_s": quota.retention_s,
                    "clients": quota.clients,
                    "in_bytes": quota.in_bytes,
                    "out_bytes": quota.out_bytes,
                    "bypassed_room": _if_recent(quota.bypassed, BYPASSED_S),
                    "uncached_room": _if_recent(quota.uncached, BYPASSED_S),
                    "damaged_room": _if_recent(quota.damaged, DAMAGED_S),
                    "crowded": list(self._describe_crowded(quota)),
                    **self._retention.status(cluster),
                }
                for cluster, quota in store.quotas.items()
            },
        }

    async def serve(
        self, socket: Socket, address: str, is_receiving: Callable[[], bool] = lambda: False
    ) -> None:
        """Serves a prepared WebSocket. The caller closes it afterwards."""
        connection = Connection(self._store, self._groups, self._admission, address, socket)
        connection.is_receiving = is_receiving
        connection.on_no_history = self._report_no_history
        connection.on_unknown_host = self._keeper.log_unknown_host
        try:
            async with asyncio.timeout(None) as self._connections[connection]:
                await connection.greet()
                async for message in socket:
                    data = message.data if message.type == WSMsgType.BINARY else b""
                    if not await connection.receive(data):
                        break
                    del message, data  # an idle connection holds none
        except OSError:  # also the TimeoutError of _end()
            pass
        except Exception as error:
            self._store.explain(error)
        finally:
            del self._connections[connection]
            await connection.close()

    async def trim(self, cluster: bytes) -> None:
        """Removes what has expired. The service does this by itself about every minute."""
        try:
            async with self._trimming:
                if self._store.engine and (quota := self._store.quotas.get(cluster)):
                    await self._retention.trim(self._store.engine, cluster, quota)
            self._trim_error = ""
        except EngineError as error:
            self._trim_error = f"expired history cannot be removed: {error}"

    def _report_no_history(self, cluster: bytes) -> None:
        self._keeper.log_no_history(cluster, self._names.get(cluster))

    def _describe_source(self, source: bytes) -> str:
        return f"address {self._keeper.show_address(address_of(source))}"

    def _describe_crowded(self, quota: Quota) -> Iterator[tuple[str, str, bool]]:
        for setting, key, is_full in quota.find_crowded(time.monotonic()):
            is_room = setting == "history_room_bytes"
            yield setting, f"room {key.hex()}" if is_room else self._describe_source(key), is_full

    def _describe_budgets(self) -> Iterator[str]:
        for budget in self._store.budgets:
            source, at_s = budget.crowded
            if source and time.monotonic() - at_s < CROWDED_S:
                share = f"more than {LOW_PERCENT} % of its share of {budget.name}"
                yield f"{self._describe_source(source)} uses {share}"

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
            self._engine = self._engine or create_engine(self._config, self._store.explain)
            await self._engine.prepare(list(quotas))
            usage = await self._engine.usage()
            identities = await self._identify(self._engine, set(usage))
            await self._stamper.update(self._engine, self._store.changes)
            self._identities = identities  # the status never mixes two stores
        except Exception as error:
            if not self._error:  # waiting readers find out, and try another service
                for log in self._store.rooms.values():
                    log.notify()
            self._error = str(self._store.explain(error))
            return
        for cluster, quota in quotas.items():
            quota.stored_bytes = usage.get(cluster, 0)
            quota.is_prepared = True
        self._store.engine = self._engine
        self._error = ""
        with suppress(EngineError):  # a request for that room reports it
            await self._store.measure_crowded(self._engine)

    async def _identify(self, engine: Engine, clusters: set[bytes]) -> list[str]:
        """The identities of the store. Raises EngineError."""
        identities = await engine.identities()
        if identity.own(identities) == identity.UNNAMED or clusters != self._identified:
            with suppress(EngineError):  # a full store must still be readable
                identities = await identity.establish(engine)
                self._identified = clusters
        return identities

    async def _keep_running(self, job: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await job()
            except Exception as error:
                self._store.explain(error)
            await asyncio.sleep(CHECK_S)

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
            now_s = time.time()
            revision = self._admission.revision
            for connection in list(self._connections):
                grant = connection.grant
                is_due = grant and (grant.revision != revision or now_s >= grant.expires_s)
                if is_due and not await connection.review() and connection in self._connections:
                    self._end(connection)

    async def _trim_forever(self) -> None:
        due_s = self._trim_due_s
        while True:
            for cluster, quota in list(self._store.quotas.items()):
                if quota.is_prepared and time.monotonic() >= due_s.get(cluster, 0):
                    # Random, so that the services of one engine rarely do the same work.
                    pause_s = min(TRIM_S, quota.retention_s or TRIM_S) * random.uniform(0.5, 1)
                    due_s[cluster] = time.monotonic() + pause_s
                    await self.trim(cluster)
            await asyncio.sleep(CHECK_S)


def _if_recent(finding: tuple[str, float], limit_s: float) -> str:
    text, at_s = finding
    return text if time.monotonic() - at_s < limit_s else ""
