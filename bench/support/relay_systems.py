"""A node and a JetStream server behind one interface, each in a control group. Needs root."""

import asyncio
import itertools
import os
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import nats
from nats.aio.client import Client
from nats.aio.msg import Msg

from bench.support.servers import cpu_s_of
from bench.support.socket_crowd import User
from srpnode.archive import files, packets
from srpnode.archive.archive import Archive
from srpnode.archive.cores import Arrival
from srpnode.archive.settings import Settings
from srpnode.net.clock import now_ns
from tests.support.base.cgroups import enter_groups
from tests.support.base.page_cache import drop_cached
from tests.support.base.ports import free_ports
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.cluster import UNPACKED
from tests.support.servers.node import Node
from tests.support.servers.status import read_archive

Datagrams = Iterator[tuple[int, bytes]]  # each with its payer
Publish = Callable[[bytes], Coroutine[Any, Any, object]]

AGE_S = 86_400  # of the oldest stored packet
FILLED_AT_ONCE = 50_000
FILLING_CACHE_KB = 500_000
PUBLISHED_AT_ONCE = 2000
LISTED_AFTER_S = 1.5  # as in web/socket/catchup/catchup.js
STORING_S = 2  # the last confirmation says nothing of the other streams
GO_MEMORY_SHARE = 0.75  # of the limit, at which Go collects its garbage early


class WholeReader(User):
    """Gets the photos too, as JetStream's readers do."""

    FLAGS = 0


class System(ABC):
    """folder: of its store, which outlasts it"""

    title = ""

    def __init__(self, folder: Path, group: Path, memory_bytes: int) -> None:
        self.folder = folder
        self.pid = 0
        self._through = enter_groups(group)
        self._memory_bytes = memory_bytes

    @abstractmethod
    async def fill(self, datagrams: Datagrams, count: int) -> None:
        """Makes a store with these packets, outside the control group."""

    @abstractmethod
    def start(self) -> None:
        """Returns when the store is open. It is full, so each new packet evicts an old one."""

    @abstractmethod
    def kill(self) -> None:
        """Does nothing unless it runs."""

    @abstractmethod
    async def join(
        self, clients: AsyncExitStack, room: bytes, on_event: Callable[[], None]
    ) -> Publish:
        """Connects a new member. The function that it returns waits for the confirmation."""

    @abstractmethod
    async def replay(self, clients: AsyncExitStack, room: bytes) -> int:
        """Lets a new client read a whole room. Returns the number of packets."""

    def chill(self) -> None:
        drop_cached(self.folder)

    def read_cpu_s(self) -> float:
        """Of all threads since the start."""
        return cpu_s_of(self.pid)

    def read_peak_bytes(self) -> int:
        words = Path(f"/proc/{self.pid}/status").read_text().split()
        return 1024 * int(words[words.index("VmHWM:") + 1])


class Srpnode(System):
    title = "srpnode"
    node: Node | None = None
    _users = itertools.count()

    async def fill(self, datagrams: Datagrams, count: int) -> None:
        def read_clocks() -> tuple[int, int]:
            return time.time_ns() // 10**6, now_ns() // 10**6

        self.folder.mkdir(mode=0o700)
        archive = Archive(self.folder, Settings(10**13), [lambda _, d: (0, d)], read_clocks, 0)
        archive.write()
        assert archive.store
        archive.store.db.execute(f"PRAGMA cache_size = -{FILLING_CACHE_KB}")
        arrivals = (
            Arrival(AGE_S * (count - number) // count, *each)
            for number, each in enumerate(itertools.islice(datagrams, count))
        )
        while batch := list(itertools.islice(arrivals, FILLED_AT_ONCE)):
            archive.submit(lambda store: store.add(batch, store.clock.now_s()))
            archive.write()
            assert not archive.report().failure, archive.report().failure
        archive.finish()
        (self.folder / "size").write_text(str((self.folder / files.DATABASE).stat().st_size))

    def start(self, *, is_full: bool = True) -> None:
        self.node = node = Node()
        (node.directory / "state").symlink_to(self.folder.absolute())
        size = (self.folder / "size").read_text() if is_full else 0
        node.write("[cache]", f"disk_bytes = {size}", top="private_network = true")
        node.start(through=self._through)
        assert node.process
        self.pid = node.process.pid
        read_archive(node)

    def kill(self) -> None:
        if self.node:
            self.node.close()
        self.node = None

    def make_user(
        self, clients: AsyncExitStack, on_event: Callable[[], None], kind: type[User] = User
    ) -> User:
        assert self.node
        user = kind(next(self._users), self.node.ports[:2], on_event)
        clients.callback(user.close)
        return user

    async def join(
        self, clients: AsyncExitStack, room: bytes, on_event: Callable[[], None]
    ) -> Publish:
        user = self.make_user(clients, on_event)
        await user.connect([room])
        walks = await clients.enter_async_context(asyncio.TaskGroup())
        newest = b""

        async def follow(event: bytes) -> None:
            """The module lists the room after its last event."""
            await asyncio.sleep(LISTED_AFTER_S)
            if event is newest:
                await user.walk(room)

        async def publish(event: bytes) -> None:
            nonlocal newest
            newest = event
            walks.create_task(follow(event))
            await user.publish(event)

        return publish

    async def replay(self, clients: AsyncExitStack, room: bytes) -> int:
        events: list[None] = []
        user = self.make_user(clients, lambda: events.append(None), WholeReader)
        await user.connect([room])
        await user.walk(room)
        return len(events)


class JetStream(System):
    """One stream, with a subject for each room.

    Members have plain subscriptions, and readers have ordered consumers.
    """

    title = "JetStream, one stream"
    stream_count = 1
    _process: subprocess.Popen[bytes] | None = None

    def _launch(self, through: list[str], sync_interval: str) -> None:
        (port,) = free_ports(1)
        self._url = f"nats://127.0.0.1:{port}"
        file, log = self.folder / "nats.conf", self.folder / "nats.log"
        store = f'jetstream {{ store_dir: "{self.folder}", sync_interval: "{sync_interval}" }}'
        file.write_text(f'listen: "127.0.0.1:{port}"\n{store}\n')
        log.write_text("")
        limit = {"GOMEMLIMIT": str(int(GO_MEMORY_SHARE * self._memory_bytes))}
        command = [*through, str(UNPACKED / "usr/sbin/nats-server"), f"-c={file}", f"-l={log}"]
        self._process = subprocess.Popen(command, env=os.environ | limit)
        self.pid = self._process.pid
        eventually(lambda: "Server is ready" in log.read_text(), "JetStream", nap_s=0.02)

    async def _connect(self, clients: AsyncExitStack) -> Client:
        async def ignore(_: Exception) -> None:
            """The next call raises, so the client need not log the end of its server."""

        client = await nats.connect(self._url, no_echo=True, allow_reconnect=False, error_cb=ignore)
        clients.push_async_callback(client.close)
        return client

    async def fill(self, datagrams: Datagrams, count: int) -> None:
        self.folder.mkdir()
        self._launch([], "2m")
        async with AsyncExitStack() as clients:
            client = await self._connect(clients)
            streams = client.jetstream(timeout=DEADLINE_S)
            names = [f"rooms{number}" for number in range(self.stream_count)]
            for name in names:
                await streams.add_stream(name=name, subjects=[f"{name}.*"])
            for number, (_, data) in enumerate(itertools.islice(datagrams, count), 1):
                is_awaited = number % PUBLISHED_AT_ONCE == 0 or number == count
                subject = self._name_subject(_read_room(data))
                await (streams if is_awaited else client).publish(subject, data)
            await asyncio.sleep(STORING_S)
            states = {name: (await streams.stream_info(name)).state for name in names}
            assert sum(state.messages for state in states.values()) == count
            for name, state in states.items():
                await streams.update_stream(
                    name=name, subjects=[f"{name}.*"], max_bytes=state.bytes
                )
        self.kill(signal.SIGTERM)

    def _name_stream(self, room: bytes) -> str:
        return f"rooms{int.from_bytes(room) % self.stream_count}"

    def _name_subject(self, room: bytes) -> str:
        return f"{self._name_stream(room)}.{room.hex()}"

    def start(self) -> None:
        self._launch(self._through, "always")

    def kill(self, number: signal.Signals = signal.SIGKILL) -> None:
        if self._process:
            self._process.send_signal(number)
            self._process.wait()
        self._process = None

    async def join(
        self, clients: AsyncExitStack, room: bytes, on_event: Callable[[], None]
    ) -> Publish:
        async def receive(_: Msg) -> None:
            on_event()

        client = await self._connect(clients)
        await client.subscribe(self._name_subject(room), cb=receive)
        await client.flush()
        streams = client.jetstream(timeout=DEADLINE_S)
        return lambda event: streams.publish(self._name_subject(_read_room(event)), event)

    async def replay(self, clients: AsyncExitStack, room: bytes) -> int:
        client = await self._connect(clients)
        streams = client.jetstream(timeout=DEADLINE_S)
        consumer = await streams.subscribe(
            self._name_subject(room), stream=self._name_stream(room), ordered_consumer=True
        )
        count = 1
        while (await consumer.next_msg(DEADLINE_S)).metadata.num_pending:
            count += 1
        return count


class ShardedJetStream(JetStream):
    """JetStream reads whole blocks, so it replays a room fastest from a small stream.

    The price is that each stream has its own size limit, and none spans all rooms.
    """

    title = "JetStream, 1000 streams"
    stream_count = 1000


def _read_room(data: bytes) -> bytes:
    return packets.split_name(packets.read_name(data))[1]
