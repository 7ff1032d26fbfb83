"""Measures delivery between Python peers across an emulated link: python -m bench.delivery

It needs root for its network namespace, and exits with 1 if anything is lost without a report.
"""

import argparse
import asyncio
import os
import statistics
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress

from srpnode import DeliveryError, Network, Subcluster, network
from tests.support.base.needs import is_privileged
from tests.support.base.parallel import enter_own_network
from tests.support.lab.link import REALISTIC, Emulator, on_loopback
from tests.support.servers.fixtures import Net
from tests.support.servers.sut import Settings, SrpNode

WAIT_S = 120


async def until(condition: Callable[[], object]) -> float:
    """Returns the seconds until the condition holds. Raises TimeoutError."""
    started_s = time.monotonic()
    async with asyncio.timeout(WAIT_S):
        while not condition():
            await asyncio.sleep(0.005)
    return time.monotonic() - started_s


async def separate(hosts: list[str]) -> None:
    """Blocks the direct paths among these addresses."""
    among = "{ " + ", ".join(hosts) + " }"
    rule = f"type filter hook input priority 0; ip saddr {among} ip daddr {among} drop;"
    command = ["nft", f"table ip apart {{ chain input {{ {rule} }}; }}"]
    await asyncio.to_thread(subprocess.check_call, command)


class Bench:
    """A node with default settings, and the measurements on it."""

    def __init__(self, net: Net, node: SrpNode, runs: int) -> None:
        self.silently_lost = 0
        self._net, self._runs = net, runs
        self._entries = [entry.wire() for entry in node.entries]

    @asynccontextmanager
    async def room(
        self, size: int, relayed: bool = False
    ) -> AsyncIterator[list[tuple[Network, Subcluster]]]:
        """Members that all list each other."""
        key, hosts = os.urandom(32), [self._net.host() for _ in range(size)]
        if relayed:
            await separate(hosts)
        async with AsyncExitStack() as stack:
            members = []
            for host in hosts:
                peer = await network(cluster_id=key, peers=self._entries, address=host)
                members.append((await stack.enter_async_context(peer), await peer.subcluster(key)))
            await until(lambda: all(len(room.peers) == size - 1 for _, room in members))
            yield members

    async def send(self, rooms: list[Subcluster], count: int, size: int, publish: bool) -> str:
        """The median time from the first emit until all have arrived and are confirmed."""
        sender, receiver = rooms
        emit = sender.emit if publish else next(iter(sender.peers.values())).emit
        missing: set[bytes] = set()
        receiver.on("data", missing.discard)
        times, reported = [], 0
        for _ in range(self._runs):
            missing.update(os.urandom(size) for _ in range(count))
            started_s = time.monotonic()
            for value in tuple(missing):
                await emit("data", value)
            try:
                await sender.flush(WAIT_S)
            except DeliveryError as error:
                reported += len(error.undelivered)
                missing.difference_update(each.value for each in error.undelivered)
            with suppress(TimeoutError):
                await until(lambda: not missing)
            times.append(time.monotonic() - started_s)
            self.silently_lost += len(missing)
            missing.clear()
        return f"{statistics.median(times):.2f} s" + f", {reported} reported" * bool(reported)

    async def run(self, link: Emulator) -> None:
        print("| loss | path | 1 MB | 2000 messages of 100 bytes | 50 publishes | `#leave` |")
        print("|---|---|---|---|---|---|")
        for loss, path in ((loss, path) for loss in (1, 5) for path in ("direct", "relayed")):
            link.set(REALISTIC.but(loss=loss / 100))
            print(f"| {loss} % | {path} | {await self.pair(path == 'relayed')} |", flush=True)
        link.set(REALISTIC)
        print()
        await self.compare_failover()
        started_s = time.monotonic()
        async with self.room(30):
            print(f"30 peers start and list each other: {time.monotonic() - started_s:.1f} s")
        print(f"lost without a report: {self.silently_lost}")

    async def compare_failover(self) -> None:
        print(f"2 MB, relayed from the start: {await self.relay(from_start=True)}")
        print(f"2 MB, after a failover: {await self.relay(from_start=False)}")

    async def relay(self, from_start: bool) -> str:
        async with self.room(2, from_start) as ((_, sender), (_, receiver)):
            peers = [*sender.peers.values(), *receiver.peers.values()]
            await until(lambda: all(peer.direct != from_start for peer in peers))
            await self.send([sender, receiver], 5, 100, publish=False)
            if not from_start:
                await separate([peer.address for peer in peers])
                await peers[0].emit("data", "this message finds the path broken")
                await until(lambda: not any(peer.direct for peer in peers))
            return await self.send([sender, receiver], 1, 2_000_000, publish=False)

    async def pair(self, relayed: bool) -> str:
        async with self.room(2, relayed) as ((first, sender), (_, receiver)):
            await until(lambda: all(peer.direct != relayed for peer in sender.peers.values()))
            loads = ((1, 1_000_000, False), (2000, 100, False), (50, 100, True))
            cells = [await self.send([sender, receiver], *load) for load in loads]
            left_s, _ = await asyncio.gather(until(lambda: not receiver.peers), first.close())
            return " | ".join([*cells, f"{left_s:.2f} s"])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, choices=range(1, 10), help="for each cell")
    parser.add_argument("--failover", action="store_true", help="only 2 MB after a failover")
    arguments = parser.parse_args()
    if not is_privileged():
        parser.error("the lossy link needs a network namespace: run this as root")
    enter_own_network()
    net = Net()
    with on_loopback() as link, closing(SrpNode(net.node(0), net.pinger, Settings())) as node:
        bench = Bench(net, node, arguments.runs)
        asyncio.run(bench.compare_failover() if arguments.failover else bench.run(link))
    return int(bench.silently_lost > 0)


if __name__ == "__main__":
    sys.exit(main())
