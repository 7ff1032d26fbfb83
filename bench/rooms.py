"""Measures what a room costs on a busy node: python -m bench.rooms [ROW...] [--rooms N...]

Real Python clients in one process use a node with default settings, on loopback without loss.
Long histories are sealed beforehand and stored in the archive. It needs root.
"""

import argparse
import asyncio
import contextlib
import itertools
import os
import resource
import statistics
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from srpnode import Encryption, Network, Subcluster, network
from srpnode.core import codec
from srpnode.peer.wire.packing import Packer
from tests.support.base.needs import is_privileged
from tests.support.base.parallel import enter_own_network
from tests.support.servers.sut import Settings, SrpNode
from tests.support.wire import used

CLUSTER = "bench"
CLUSTER_ID = used.cluster_id(CLUSTER)
EVENT = "news"
EVENT_BYTES = 200
WAIT_S = 45
IDLE_S = 60
SETTLE_S = 5
CLIENTS = "127.129.0.0/16"


def room_key(number: int) -> bytes:
    return Encryption.create_shared_key(f"room {number}")


def history(count: int, room: int = 0) -> Iterator[bytes]:
    packer = Packer(CLUSTER_ID, room_key(room), Encryption.create_key_pair())
    for _ in range(count):
        for fields in packer.pack(EVENT, os.urandom(EVENT_BYTES)):
            yield codec.encode(**fields)


async def complete(received: list[Any], count: int) -> str:
    """Waits for this many items. Returns a remark if some are missing."""
    end_s = time.monotonic() + WAIT_S
    while len(received) < count and time.monotonic() < end_s:
        await asyncio.sleep(0.01)
    return "" if len(received) == count else f" ({len(received)} of {count})"


class Scene(contextlib.AsyncExitStack):
    """A node and its clients, each in a /24 of its own."""

    def __init__(self, foreign_rooms: int) -> None:
        super().__init__()
        self.foreign_rooms = foreign_rooms
        self._clients: list[Network] = []

    def start(self, own: Iterable[bytes] = (), foreign: int = used.FULL_PACKETS) -> None:
        packets = used.foreign_packets([CLUSTER], foreign, self.foreign_rooms)

        def prepare(state_dir: Path) -> None:
            used.store(state_dir, packets, payers=range(1, self.foreign_rooms + 1))
            used.store(state_dir, own)

        self.node = SrpNode(
            ("127.128.0.2", "127.128.0.3"), "127.128.0.8", Settings(prepare=prepare)
        )
        self.callback(self.node.close)
        self.push_async_callback(lambda: asyncio.gather(*(c.close(0) for c in self._clients)))
        self._addresses = (f"127.129.{number}.1" for number in range(256))

    def isolate_clients(self) -> None:
        rule = f"type filter hook input priority 0; ip saddr {CLIENTS} ip daddr {CLIENTS} drop;"
        subprocess.check_call(["nft", f"table ip apart {{ chain input {{ {rule} }}; }}"])
        self.callback(subprocess.check_call, ["nft", "delete table ip apart"])

    async def client(self, **options: Any) -> Network:
        peers = [entry.wire() for entry in self.node.entries]
        options = {"address": next(self._addresses), "timeout_s": WAIT_S, **options}
        net = await network(cluster_id=CLUSTER_ID, peers=peers, **options)
        self._clients.append(net)
        return net

    async def member(self, room: int, **options: Any) -> Subcluster:
        return await (await self.client(**options)).subcluster(room_key(room))

    async def write(self, count: int) -> None:
        async with await self.client() as net:
            room = await net.subcluster(room_key(0))
            for _ in range(count):
                await room.emit(EVENT, os.urandom(EVENT_BYTES))
            await net.flush()

    async def read(self, count: int, **options: Any) -> str:
        """The time from the start of a client until it has this many events."""
        started_s, received = time.monotonic(), []
        async with await self.client(**options) as net:
            (await net.subcluster(room_key(0))).on(EVENT, received.append)
            remark = await complete(received, count)
            return f"{time.monotonic() - started_s:.1f} s{remark}"

    def downloaded_bytes(self) -> int:
        return sum(net.counters()["in_bytes"] for net in self._clients)


async def latency(senders: list[Subcluster], listeners: list[Subcluster], copies: int) -> str:
    """The 99th percentile when each sender publishes once, five of them each second."""
    delays: list[float] = []
    for room in listeners:
        room.on(EVENT, lambda message: delays.append(time.monotonic() - float(message)))
    await asyncio.sleep(SETTLE_S)
    for room in senders:
        await room.emit(EVENT, str(time.monotonic()).ljust(EVENT_BYTES))
        await asyncio.sleep(0.2)
    remark = await complete(delays, copies * len(senders))
    return f"{statistics.quantiles(delays, n=100, method='inclusive')[-1]:.2f} s{remark}"


async def small(scene: Scene, foreign: int = used.FULL_PACKETS) -> str:
    scene.start(foreign=foreign)
    await scene.write(20)
    return await scene.read(20)


async def restart(scene: Scene) -> str:
    scene.start(history(3000), foreign=3000)
    state = scene.enter_context(tempfile.TemporaryDirectory())
    first = await scene.read(3000, state=state)
    await scene.write(20)
    return f"{await scene.read(20, state=state)}; first start {first}"


async def long(scene: Scene) -> str:
    scene.start(history(10_000), foreign=3000)
    return await scene.read(10_000)


async def crowd(scene: Scene) -> str:
    scene.start((packet for room in range(200) for packet in history(50, room)), foreign=3000)
    started_s, received = time.monotonic(), []

    async def join(room: int) -> None:
        (await scene.member(room)).on(EVENT, received.append)

    await asyncio.gather(*map(join, range(200)))
    remark = await complete(received, 200 * 50)
    return f"{time.monotonic() - started_s:.1f} s, {scene.downloaded_bytes() / 1e6:.0f} MB{remark}"


async def eviction(scene: Scene) -> str:
    scene.start(foreign=3000)
    await scene.write(100)
    async with await scene.client(publish_per_minute=0) as net:
        room = await net.subcluster(room_key(1))
        for _ in range(400):
            await room.emit(EVENT, os.urandom(100_000))
            await net.flush()
    return await scene.read(100)


async def idle(scene: Scene) -> str:
    scene.start()
    others = await asyncio.gather(*map(scene.member, range(1, 101)))
    net = await scene.client(metered=True)
    await net.subcluster(room_key(0))
    started_s = time.monotonic()
    for room in itertools.islice(itertools.cycle(others), 10 * IDLE_S):
        await room.emit(EVENT, os.urandom(EVENT_BYTES))
        await asyncio.sleep(0.1)
    per_day = net.counters()["in_bytes"] * 86_400 / (time.monotonic() - started_s)
    return f"{per_day / 1e6:.0f} MB a day"


async def many(scene: Scene, count: int) -> str:
    scene.start()
    scene.isolate_clients()
    net = await scene.client()
    listeners = [await net.subcluster(room_key(room)) for room in range(count)]
    senders = await asyncio.gather(*(scene.member(step * count // 30) for step in range(30)))
    return await latency(senders, listeners, 1)


async def office(scene: Scene) -> str:
    scene.start()
    scene.isolate_clients()
    members = await asyncio.gather(*(scene.member(0, address="127.129.0.1") for _ in range(100)))
    return await latency(members[:50], members, 99)


ROWS: dict[str, tuple[str, str, Callable[[Scene], Awaitable[str]]]] = {
    "small": ("20 events, after 3000 of other rooms", "1 s", partial(small, foreign=3000)),
    "full": ("the same with a full cache", "2 s", small),
    "restart": ("restart with `state`: 3000 read, 20 missed", "3 s", restart),
    "long": ("10 000 events of one room", "20 s", long),
    "crowd": ("200 clients start at once, 50 events each", "15 s, 30 MB", crowd),
    "eviction": ("100 events, after another room published 40 MB", "all arrive", eviction),
    "idle": ("download of a `metered` client beside 100 active rooms", "30 MB a day", idle),
    "30": ("one client in 30 rooms, relayed, p99", "0.5 s", partial(many, count=30)),
    "200": ("one client in 200 rooms, relayed, p99", "0.5 s", partial(many, count=200)),
    "office": ("100 isolated members behind one address, p99", "1 s", office),
}


async def measure(row: Callable[[Scene], Awaitable[str]], foreign_rooms: int) -> str:
    async with Scene(foreign_rooms) as scene:
        return await row(scene)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", default=[*ROWS], help=", ".join(ROWS))
    parser.add_argument("--rooms", type=int, nargs="+", default=[300, 3000], help="foreign rooms")
    options = parser.parse_args()
    if not is_privileged():
        parser.error("the network namespace needs root with all its capabilities")
    enter_own_network()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    print("| | target |" + "".join(f" {count} foreign rooms |" for count in options.rooms))
    print("|---" * (2 + len(options.rooms)) + "|")
    for name in options.rows:
        title, target, row = ROWS[name]
        cells = [asyncio.run(measure(row, count)) for count in options.rooms]
        print(f"| {title} | {target} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
