"""The servers that bench.service compares, each with bare clients of its protocol.

follow() opens a connection that follows a room from its end, and calls a listener for each event.
It returns a function that writes one event on that connection and waits for the confirmation.
"""

import asyncio
import itertools
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any

import aiohttp
import nats
from nats.js.api import DeliverPolicy, RePublish

from bench.support.history_systems import EVENT_BYTES, NAME, RECORD_BYTES, Sqlite
from srpnode.core.logwire import RETRYABLE, LogError
from tests.support.servers.cluster import Cluster
from tests.support.wire.log_client import Client, OpenRoom, Pages

RETRIES = 100
RETRY_S = 0.5
FILL_RECORDS = 100_000
CREDIT_BYTES = 131_072  # as in our clients, which refill it after three quarters

Listener = Callable[[], None]
Write = Callable[[], Awaitable[object]]


class Service(AsyncExitStack):
    """The HTTP service of srpnode. Each client has an address in a network of its own."""

    def __init__(self, title: str, server: Sqlite) -> None:
        super().__init__()
        self.title = title
        self.server = server
        self._numbers = itertools.count()

    @property
    def pids(self) -> list[int]:
        return self.server.pids

    async def start(self, rooms: list[str]) -> None:
        """Spreads FILL_RECORDS over the rooms."""
        await self.enter_async_context(self.server)
        await self.server.start()
        await self.server.add_records(rooms, FILL_RECORDS // len(rooms))
        self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
        await self.enter_async_context(self._session)

    async def follow(self, name: str, listener: Listener) -> Write:
        number = next(self._numbers)
        headers = {"X-Forwarded-For": f"10.{number // 256}.{number % 256}.1"}
        client = await Client.connect(self._session, self.server.site.url, NAME, headers=headers)
        room = await _insist(client.open, name)
        end = await room.ask("back", limit=0)
        pages = await room.follow(CREDIT_BYTES, after=end.header["cursor"])
        self.callback(asyncio.create_task(_listen(room, pages, listener)).cancel)
        payload_bytes = RECORD_BYTES - len(room.make(1)) + 1
        return lambda: _insist(room.ask, "append", room.make(payload_bytes))

    def restart(self) -> float:
        """Returns the time at which the old process had ended."""
        service = self.server.site.service
        service.process.terminate()
        service.process.wait()
        ended_s = time.monotonic()
        service.start()
        return ended_s


async def _insist(ask: Callable[..., Awaitable[Any]], *arguments: object) -> Any:
    """Repeats a request as our clients do, such as when the engine is not ready after a restart."""
    for _ in range(RETRIES):
        try:
            return await ask(*arguments)
        except LogError as error:
            if error.code not in RETRYABLE:
                raise
        await asyncio.sleep(RETRY_S)
    return await ask(*arguments)


async def _listen(room: OpenRoom, pages: Pages, listener: Listener) -> None:
    with suppress(ConnectionError):
        while True:
            for _ in (await pages.take()).header["records"]:
                listener()
            if 4 * pages.taken_bytes >= 3 * CREDIT_BYTES:
                await room.client.send("refill", room=room.id.hex(), credit=pages.taken_bytes)
                pages.taken_bytes = 0


class Consumers(AsyncExitStack):
    """One NATS server with its default sync and an empty stream. Each follower is a consumer."""

    title = "JetStream consumers"
    settings = ""
    republish: RePublish | None = None

    @property
    def pids(self) -> list[int]:
        return [self._cluster.processes[0].pid]

    async def start(self, _: list[str]) -> None:
        cluster = Cluster(1)
        file = cluster.directory / "0.conf"
        file.write_text(file.read_text().replace("jetstream {", "jetstream {" + self.settings))
        self._cluster = self.enter_context(cluster)
        async with await nats.connect(cluster.urls) as client:
            stream = client.jetstream(timeout=30)
            await stream.add_stream(name=NAME, subjects=["room.*"], republish=self.republish)

    async def follow(self, name: str, listener: Listener) -> Write:
        client = await self.enter_async_context(await nats.connect(self._cluster.urls))
        stream = client.jetstream(timeout=60)

        async def receive(_: object) -> None:
            listener()

        if self.republish:
            await client.subscribe(f"live.{name}", cb=receive)
            await client.flush()
        else:
            options = {"ordered_consumer": True, "deliver_policy": DeliverPolicy.NEW}
            reader = await stream.subscribe(f"room.{name}", cb=receive, stream=NAME, **options)
            self.push_async_callback(reader.unsubscribe)
        return lambda: stream.publish(f"room.{name}", os.urandom(EVENT_BYTES))


class Synced(Consumers):
    """It syncs each event, and republishes it to plain subscribers."""

    title = "synced JetStream"
    settings = "sync_interval: always,"
    republish = RePublish(src="room.*", dest="live.{{wildcard(1)}}")
