"""What the benchmarks of history compare: our clients on either engine, and plain JetStream.

connect() returns a function that joins a room. That one takes the room's name and a listener, and
returns a function that sends a list of events and waits until they are confirmed.
"""

import asyncio
import os
import sqlite3
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, closing

import nats

from srpnode import Encryption, network
from srpnode.config.load import load
from srpnode.core import codec, logwire
from srpnode.history.engine import START, Append, Record, Room
from srpnode.history.engines import create_engine, database_path
from srpnode.history.engines.nats import batches
from srpnode.history.engines.nats.streams import subject_of
from tests.support.clients.release import TODAY, Version
from tests.support.servers.cluster import Cluster
from tests.support.servers.site import Site
from tests.support.servers.stage import until

NAME = "bench"
CLUSTER_ID = Encryption.create_cluster_id(NAME)
EVENT_BYTES, RECORD_BYTES = 200, 760  # before and after sealing
FRAME_BYTES = 150  # about, around the message of a packet
WINDOW = 256
FILL_S = 86_400  # the records of a room are spread over this time
FILL_ROOMS = 16  # at once
FILL_RECORDS = 100  # in one commit

Listener = Callable[[bytes], object]
Send = Callable[[list[bytes]], Awaitable[None]]
Join = Callable[[str, Listener | None], Awaitable[Send]]


class Sqlite(AsyncExitStack):
    title = "SQLite"

    def __init__(self, version: Version = TODAY) -> None:
        super().__init__()
        self.version = version

    @property
    def pids(self) -> list[int]:
        """The processes that store and deliver events."""
        return [self.site.service.process.pid]

    async def start(self, *history: str) -> None:
        """`history` has the lines of [history]."""
        lines = "[history]", *history, f'[[application]]\nname = "{NAME}"'
        limits = "gossip = false", "history_bytes = 0", "history_room_bytes = 0"
        site = Site(*lines, 'history = "7d"', *limits, gateway=False)
        self.site = self.enter_context(self.version.runs(site))
        await until(lambda: site.status()["history"]["ready"])

    async def connect(self, stack: AsyncExitStack, **options: object) -> Join:
        """`options` are those of subcluster()."""
        net = await network(cluster_id=CLUSTER_ID, peers=self.site.url)
        await stack.enter_async_context(net)

        async def join(name: str, listener: Listener | None) -> Send:
            room = await net.subcluster(Encryption.create_shared_key(name), **options)
            if listener:
                room.on("event", listener)

            async def send(events: list[bytes]) -> None:
                for event in events:
                    await room.emit("event", event)
                await room.flush()
                assert room.has_history

            return send

        return join

    async def add_rooms(self, count: int) -> None:
        """Rooms of one record each, written directly because clients would take an hour."""
        record = _filler()
        with closing(sqlite3.connect(database_path(load(str(self.site.node.file)).config))) as db:
            (last,) = db.execute("SELECT max(key) FROM rooms").fetchone()
            db.executescript(f"""
                PRAGMA cache_size = -200000;
                WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count})
                INSERT INTO rooms SELECT NULL, 1, randomblob(32), '{START}', '{record.cursor}',
                    {record.size}, {record.time_ms} FROM n;
                INSERT INTO records SELECT NULL, 1, key, 1, zeroblob(16), time_ms, size, x'',
                    zeroblob(size) FROM rooms WHERE key > {last};
            """)

    async def add_records(self, names: list[str], count: int) -> None:
        """Fills each room through the engine. Nobody could decrypt these records."""
        engine = create_engine(load(str(self.site.node.file)).config)
        await engine.prepare([])

        async def fill(name: str) -> None:
            room = Room(CLUSTER_ID, Encryption.create_key_pair(name).public_key)
            for start in range(0, count, FILL_RECORDS):
                numbers = range(start, min(start + FILL_RECORDS, count))
                records = (_make_record(room, FILL_S * (1 - n / count)) for n in numbers)
                await engine.append(room, [Append(each, keeps_time=True) for each in records])

        for start in range(0, len(names), FILL_ROOMS):
            await asyncio.gather(*map(fill, names[start : start + FILL_ROOMS]))
        await engine.close()


class Nats(Sqlite):
    title = "NATS engine"
    settings = ""  # of JetStream

    def __init__(self, servers: int = 3, version: Version = TODAY) -> None:
        super().__init__(version)
        self.servers = servers

    @property
    def pids(self) -> list[int]:
        return [*super().pids, *(each.pid for each in self.cluster.processes.values())]

    async def start(self) -> None:
        cluster = Cluster(self.servers)
        for file in cluster.directory.glob("*.conf"):
            file.write_text(file.read_text().replace("jetstream {", "jetstream {" + self.settings))
        self.cluster = self.enter_context(cluster)
        await super().start(f'engine = "{self.cluster.url}"', f"replicas = {self.servers}")

    async def add_rooms(self, count: int) -> None:
        subjects = [subject_of(Room(CLUSTER_ID, os.urandom(32)), "batch") for _ in range(count)]
        await _publish_all(self.cluster, subjects, batches.encode([batches.Link()], [_filler()]))


class SyncedNats(Nats):
    """As the playbook sets it up."""

    title = "synced NATS engine"
    settings = "sync_interval: always,"


class Plain(AsyncExitStack):
    """No encryption and no signatures; one ordered consumer for each reader."""

    title = "plain JetStream"

    def __init__(self, servers: int = 3) -> None:
        super().__init__()
        self.servers = servers

    @property
    def pids(self) -> list[int]:
        return [each.pid for each in self.cluster.processes.values()]

    async def start(self) -> None:
        self.cluster = self.enter_context(Cluster(self.servers))
        async with await nats.connect(self.cluster.urls) as client:
            stream = client.jetstream(timeout=30)
            await stream.add_stream(name=NAME, subjects=["room.*"], num_replicas=self.servers)

    async def connect(self, stack: AsyncExitStack, **_: object) -> Join:
        client = await stack.enter_async_context(await nats.connect(self.cluster.urls))
        stream = client.jetstream(timeout=60)

        async def join(name: str, listener: Listener | None) -> Send:
            subject = f"room.{name}"

            async def receive(message: nats.aio.msg.Msg) -> None:
                listener(message.data)

            async def send(events: list[bytes]) -> None:
                for start in range(0, len(events), WINDOW):
                    window = events[start : start + WINDOW]
                    await asyncio.gather(*(stream.publish(subject, event) for event in window))

            if listener:
                reader = await stream.subscribe(
                    subject, cb=receive, stream=NAME, ordered_consumer=True
                )
                stack.push_async_callback(reader.unsubscribe)
            return send

        return join

    async def add_rooms(self, count: int) -> None:
        subjects = [f"room.{os.urandom(32).hex()}" for _ in range(count)]
        await _publish_all(self.cluster, subjects, bytes(EVENT_BYTES))


def _filler() -> Record:
    return Record(1, bytes(16), int(1000 * time.time()), RECORD_BYTES, b"", bytes(RECORD_BYTES))


def _make_record(room: Room, age_s: float) -> Record:
    """It passes the check for damage."""
    fields = {"cluster_id": room.cluster, "subcluster_id": room.id, "packet_id": os.urandom(32)}
    packet = codec.encode(codec.PUBLISH, message=bytes(RECORD_BYTES - FRAME_BYTES), **fields)
    data = logwire.join_record([packet])
    record_id, _ = logwire.check_record(data, *room)
    return Record(1, record_id, int(1000 * (time.time() - age_s)), len(data), b"", data)


async def _publish_all(cluster: Cluster, subjects: list[str], data: bytes) -> None:
    async with await nats.connect(cluster.urls) as client:
        stream = client.jetstream(timeout=60)
        for start in range(0, len(subjects), WINDOW):
            window = subjects[start : start + WINDOW]
            await asyncio.gather(*(stream.publish(subject, data) for subject in window))
