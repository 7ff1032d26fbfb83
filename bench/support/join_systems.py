"""What bench.join compares. Each system stores an event for a reader that comes later.

write() keeps `window` events in flight until each is confirmed, and read() then takes them all.
"""

import asyncio
import os
import subprocess
import tempfile
import threading
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import nats
from paho.mqtt import client as mqtt

from bench.support.history_systems import CLUSTER_ID, EVENT_BYTES, NAME, Plain, Sqlite
from srpnode import Encryption, join, network
from tests.support.base.ports import free_port
from tests.support.base.waiting import eventually_async

MOSQUITTO = Path(__file__).parents[2] / "build/mosquitto/usr/sbin/mosquitto"
PAYLOAD = os.urandom(EVENT_BYTES)


async def repeat(send: Callable[[], Awaitable[object]], count: int, window: int) -> None:
    numbers = iter(range(count))

    async def send_in_turn() -> None:
        for _ in numbers:
            await send()

    await asyncio.gather(*(send_in_turn() for _ in range(window)))


class Join(Sqlite):
    title = "join()"

    async def write(self, name: str, count: int, window: int) -> None:
        async with await join(self.site.url, NAME, name) as room:
            await repeat(lambda: room.send("event", PAYLOAD, timeout_s=600), count, window)

    async def read(self, name: str, count: int) -> None:
        async with await join(self.site.url, NAME, name) as room:
            cursor = await room.consume("event", lambda _: None, after="start", until="end")
        assert cursor.startswith(f"{count}-")


class LowerLayer(Sqlite):
    """Its outbox keeps 128 events in flight by itself."""

    title = "network()"

    async def write(self, name: str, count: int, window: int) -> None:
        async with await network(cluster_id=CLUSTER_ID, peers=self.site.url) as net:
            room = await net.subcluster(Encryption.create_shared_key(name), presence=False)
            for _ in range(count):
                await room.emit("event", PAYLOAD)
                if window == 1:
                    await room.flush()
            await room.flush(None)

    async def read(self, name: str, count: int) -> None:
        await read_by_listener(self, name, count)


class JetStream(Plain):
    title = "JetStream"

    def __init__(self) -> None:
        super().__init__(servers=1)

    async def write(self, name: str, count: int, window: int) -> None:
        async with await nats.connect(self.cluster.urls) as client:
            stream = client.jetstream(timeout=60)
            await repeat(lambda: stream.publish(f"room.{name}", PAYLOAD), count, window)

    async def read(self, name: str, count: int) -> None:
        await read_by_listener(self, name, count)


async def read_by_listener(system: Sqlite | Plain, name: str, count: int) -> None:
    events: list[bytes] = []
    async with AsyncExitStack() as clients:
        join_room = await system.connect(clients, presence=False)
        await join_room(name, events.append)
        await eventually_async(lambda: len(events) == count)


class Mosquitto(AsyncExitStack):
    """QoS 1 with a persistent session. The broker confirms an event that is only in its memory."""

    title = "Mosquitto"

    async def start(self) -> None:
        self.port = free_port()
        config = Path(self.enter_context(tempfile.TemporaryDirectory()), "mosquitto.conf")
        lines = "allow_anonymous true", "max_queued_messages 0", "set_tcp_nodelay true"
        config.write_text("\n".join([f"listener {self.port} 127.0.0.1", *lines]))
        broker = subprocess.Popen([MOSQUITTO, "-c", config], stderr=subprocess.PIPE)
        self.enter_context(broker)
        self.callback(broker.terminate)
        self.pids = [broker.pid]
        assert any(b"running" in line for line in broker.stderr)

    async def write(self, name: str, count: int, window: int) -> None:
        reader = self._connect(name)
        subscribed = threading.Event()
        reader.on_subscribe = lambda *_: subscribed.set()
        reader.subscribe(name, qos=1)
        _run_until(reader, subscribed.is_set)

        writer = self._connect(f"{name} writer", window)
        confirmed = 0

        def send_next(*_: object) -> None:
            nonlocal confirmed
            confirmed += 1
            if confirmed + window <= count:
                writer.publish(name, PAYLOAD, qos=1)

        writer.on_publish = send_next
        while not writer.is_connected():
            writer.loop()
        for _ in range(window):
            writer.publish(name, PAYLOAD, qos=1)
        _run_until(writer, lambda: confirmed == count)

    async def read(self, name: str, count: int) -> None:
        events: list[object] = []
        reader = self._connect(name)
        reader.on_message = lambda *arguments: events.append(arguments)
        _run_until(reader, lambda: len(events) == count)

    def _connect(self, client_id: str, window: int = 1) -> mqtt.Client:
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, clean_session=False)
        client.max_inflight_messages = window
        client.connect("127.0.0.1", self.port)
        return client


def _run_until(client: mqtt.Client, is_done: Callable[[], bool]) -> None:
    while not is_done():
        assert client.loop() == mqtt.MQTT_ERR_SUCCESS
    client.disconnect()
