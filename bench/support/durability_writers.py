"""Three ways to write to one NATS cluster, so that its faults can be told from those of srpnode."""

import asyncio
import itertools
import os
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any, Protocol

import nats
from nats.aio.client import Client
from nats.js.api import StreamConfig
from nats.js.errors import APIError, NotFoundError

from srpnode.core import logwire
from srpnode.history.engine import Room
from srpnode.history.engines.nats.streams import SHARDS, stream_of
from srpnode.peer.crypto import Encryption
from tests.support.servers.stage import Stage
from tests.support.wire.log_client import OpenRoom

REQUEST_S = 2
Entry = tuple[object, bytes]  # a place in the log, and the data there


class Writers(Protocol):
    """One writer at each server. All of them write to the same log."""

    stream: str

    async def start(self, urls: list[str], stack: AsyncExitStack) -> None: ...

    def make(self) -> bytes: ...

    async def write(self, writer: int, data: bytes) -> Entry:
        """Returns once the data is confirmed."""

    async def read(self) -> set[Entry]:
        """Everything that a newcomer gets."""


async def connect(urls: list[str], stack: AsyncExitStack) -> Client:
    async def ignore(_: Exception) -> None:
        pass

    options: dict[str, Any] = {"max_reconnect_attempts": -1, "reconnect_time_wait": 0.5}
    client = await nats.connect(urls, dont_randomize=True, error_cb=ignore, **options)
    stack.push_async_callback(client.close)
    return client


def nearest_first(urls: list[str]) -> list[list[str]]:
    return [urls[index:] + urls[:index] for index in range(len(urls))]


class Plain:
    """Publishes with nats-py, without any code of srpnode."""

    def __init__(self, number: int) -> None:
        self.stream = f"{type(self).__name__.lower()}-{number}"

    async def start(self, urls: list[str], stack: AsyncExitStack) -> None:
        clients = [await connect(each, stack) for each in nearest_first(urls)]
        self._contexts = [client.jetstream(timeout=REQUEST_S) for client in clients]
        creator = clients[0].jetstream(timeout=30)
        config = StreamConfig(self.stream, subjects=[self.stream], num_replicas=len(urls))
        async with asyncio.timeout(60):
            while True:
                with suppress(APIError):  # a new cluster takes some servers for offline
                    await creator.add_stream(config)
                    return
                await asyncio.sleep(1)

    def make(self) -> bytes:
        return os.urandom(500)

    async def write(self, writer: int, data: bytes) -> Entry:
        headers = await self._make_headers(writer)
        receipt = await self._contexts[writer].publish(self.stream, data, headers=headers)
        return receipt.seq, data

    async def read(self) -> set[Entry]:
        context, found = self._contexts[0], set[Entry]()

        async def get(sequence: int) -> None:
            with suppress(NotFoundError):
                found.add((sequence, (await context.get_msg(self.stream, sequence)).data or b""))

        last = (await context.stream_info(self.stream)).state.last_seq
        for start in range(1, last + 1, 50):
            await asyncio.gather(*map(get, range(start, min(start + 50, last + 1))))
        return found

    async def _make_headers(self, writer: int) -> dict[str, str] | None:
        return None


class Conditional(Plain):
    """Names the previous message, as srpnode and the key-value store of NATS do."""

    async def _make_headers(self, writer: int) -> dict[str, str] | None:
        last = 0
        with suppress(NotFoundError):
            last = (await self._contexts[writer].get_last_msg(self.stream, self.stream)).seq or 0
        return {"Nats-Expected-Last-Subject-Sequence": str(last)}


def name_room_in(shard: int) -> str:
    names = (f"durability-{number}" for number in itertools.count())
    create_keys = Encryption.create_key_pair
    return next(name for name in names if create_keys(name).public_key[0] % SHARDS == shard)


class Services:
    """Appends to one room through three log services."""

    stream = ""

    def __init__(self, shard: int, directory: Path) -> None:
        self._room_name = name_room_in(shard)
        self._directory = directory
        self._rooms: list[OpenRoom] = []

    async def start(self, urls: list[str], stack: AsyncExitStack) -> None:
        self._url = ",".join(urls)
        for each in nearest_first(urls):
            self._rooms.append(await self._open(",".join(each), stack))
        self.stream = stream_of(Room(self._rooms[0].client.cluster, self._rooms[0].id))

    def make(self) -> bytes:
        return bytes(self._rooms[0].make())

    async def write(self, writer: int, data: bytes) -> Entry:
        return await self._rooms[writer].append(data), data

    async def read(self) -> set[Entry]:
        """Uses a new service, whose cache is empty."""
        async with AsyncExitStack() as stack:
            room, found = await self._open(self._url, stack), set[Entry]()
            header: dict[str, Any] = {"more": True, "cursor": None}
            while header["more"]:
                frame = await room.ask("read", after=header["cursor"])
                found |= {(each.cursor, each.data or b"") for each in logwire.read_page(frame)}
                header = frame.header
            return found

    async def _open(self, url: str, stack: AsyncExitStack) -> OpenRoom:
        stage = await stack.enter_async_context(Stage(self._directory, engine=url))
        stage.room_name = self._room_name
        room: OpenRoom = await stage.room()
        return room
