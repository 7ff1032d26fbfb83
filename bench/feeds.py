"""Measures rooms without presence, and a feed: python -m bench.feeds [rooms] [feed]

`rooms` puts Python clients behind links with 20 Mbit/s, 40 ms and 1 % loss, and needs root.
`feed` runs on loopback. Its followers are bare connections in this process, and each of them
decrypts the post and checks its author.
"""

import argparse
import asyncio
import json
import resource
import subprocess
import sys
import time
from contextlib import AsyncExitStack, ExitStack, closing
from pathlib import Path
from statistics import median

import aiohttp

from bench.support.history_systems import CLUSTER_ID, EVENT_BYTES, NAME, Nats, Sqlite
from srpnode import Encryption, network
from srpnode.core import logwire
from srpnode.peer.wire.ownership import Rule
from srpnode.peer.wire.packing import Packer
from tests.support.lab import link
from tests.support.lab.namespaces import Namespace, Namespaces
from tests.support.servers.site import Site
from tests.support.wire.log_client import Client, Pages

ROOMS = FOLLOWERS = 1000
UNREAD_EVERY, UNREAD = 10, 3  # every tenth room has three unread events
IDLE_S = 60
RUNS = 5
SERVER = "198.51.100.1"


def key_of(number: int) -> bytes:
    return Encryption.create_shared_key(str(number))


def count_bytes() -> int:
    """Of the link, in both directions, with all headers."""
    lines = Path("/proc/net/dev").read_text().splitlines()
    fields = next(line for line in lines if "uplink:" in line).partition(":")[2].split()
    return int(fields[0]) + int(fields[8])


async def write_rooms(url: str) -> None:
    async with await network(cluster_id=CLUSTER_ID, peers=url) as net:
        for number in range(0, ROOMS, UNREAD_EVERY):
            room = await net.subcluster(key_of(number), presence=False)
            for _ in range(UNREAD):
                await room.emit("line", bytes(EVENT_BYTES))
        await net.flush()


async def follow_rooms(url: str, count: int, idle_s: int) -> None:
    """Prints the time and CPU time from the start to the last count, and the idle bytes."""
    start_s, cpu_s, lines = time.monotonic(), time.process_time(), []
    async with await network(cluster_id=CLUSTER_ID, peers=url) as net:
        rooms = [await net.subcluster(key_of(n), presence=False) for n in range(count)]
        for room in rooms:
            room.on("line", lines.append)
        while not all(room.synced for room in rooms):
            await asyncio.sleep(0.01)
        assert len(lines) == UNREAD * len(range(0, count, UNREAD_EVERY))
        figures = [time.monotonic() - start_s, time.process_time() - cpu_s]
        await asyncio.sleep(idle_s / 6)
        before = count_bytes()
        await asyncio.sleep(idle_s)
        print(json.dumps([*figures, count_bytes() - before]))


def start_client(host: Namespace, *words: object) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "bench.feeds", "--client", *map(str, words)]
    return subprocess.Popen(host.enter(command), stdout=subprocess.PIPE)


def measure_rooms(hosts: list[Namespace]) -> None:
    """Runs inside the server's namespace."""
    site = Site(f'[[application]]\nname = "{NAME}"\nhistory = "7d"\ngossip = false', gateway=False)
    site.node.file.write_text(site.node.file.read_text().replace("127.0.0.1", SERVER))
    url = site.url.replace("127.0.0.1", SERVER)
    with site:
        asyncio.run(write_rooms(url))
        runs = [
            json.loads(start_client(hosts[0], url, ROOMS, 0).communicate()[0]) for _ in range(RUNS)
        ]
        times = sorted(taken_s for taken_s, *_ in runs)
        print(
            f"unread counts of {ROOMS} rooms, from the client's start: median {median(times):.2f} s"
            f" ({times[0]:.2f} to {times[-1]:.2f}), {median(run[1] for run in runs):.2f} s of CPU"
        )
        clients = [
            start_client(host, url, n, IDLE_S) for host, n in zip(hosts, (1, ROOMS), strict=True)
        ]
        one, many = (json.loads(client.communicate()[0])[2] for client in clients)
        print(f"idle for {IDLE_S} s: {one} bytes in one room, {many} in {ROOMS}: {many / one:.2f}")


def rooms() -> None:
    with Namespaces() as spaces, ExitStack() as links:
        server, hosts = spaces.add("server"), [spaces.add("one"), spaces.add("many")]
        server.ip(f"address add {SERVER}/32 dev lo")
        for number, host in enumerate(hosts, 1):
            name, subnet = f"link{number}", f"203.0.113.{4 * number + 1}/30"
            links.enter_context(closing(link.connect(server, name, host, "uplink", link.REALISTIC)))
            server.ip(f"address add {subnet} dev {name}")
            host.ip(
                f"address add 203.0.113.{4 * number + 2}/30 dev uplink",
                f"route add default via 203.0.113.{4 * number + 1}",
            )
        server.call(measure_rooms, hosts)


async def feed(system: Sqlite) -> None:
    owner, key = Encryption.create_key_pair(), key_of(0)
    packer = Packer(CLUSTER_ID, key, owner, Rule(logwire.WRITER, owner.public_key))

    async def join(number: int) -> Pages:
        headers = {"X-Forwarded-For": f"10.{number // 256}.{number % 256}.1"}
        client = await Client.connect(session, system.site.url, NAME, headers=headers)
        return await (await client.open_owned(logwire.WRITER, owner.public_key, key)).follow()

    async def receive(pages: Pages) -> None:
        (record,) = await pages.records(1)
        assert packer.open_record(record).author == owner.public_key

    async with system, AsyncExitStack() as stack:
        await system.start()
        session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
        await stack.enter_async_context(session)
        net = await stack.enter_async_context(
            await network(cluster_id=CLUSTER_ID, peers=system.site.url)
        )
        author = await net.subcluster(key, writer=owner)
        followers = [await join(number) for number in range(FOLLOWERS)]
        times = []
        for _ in range(RUNS):
            receiving = asyncio.gather(*map(receive, followers))
            await asyncio.sleep(1)
            start_s = time.monotonic()
            await author.emit("post", bytes(EVENT_BYTES))
            await receiving
            times.append(time.monotonic() - start_s)
    print(
        f"{system.title}: a post reaches the last of {FOLLOWERS} followers after a median of "
        f"{median(times):.2f} s ({min(times):.2f} to {max(times):.2f})"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", default=["rooms", "feed"], help="rooms, feed")
    parser.add_argument("--client", nargs=3, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not {*options.rows} <= {"rooms", "feed"}:
        parser.error("the rows are rooms and feed")
    if options.client:
        url, count, idle_s = options.client
        asyncio.run(follow_rooms(url, int(count), int(idle_s)))
        return
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    if "feed" in options.rows:
        for system in Sqlite, Nats:
            asyncio.run(feed(system()))
    if "rooms" in options.rows:
        rooms()


if __name__ == "__main__":
    main()
