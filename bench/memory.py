"""The peak memory of node, gateway and HTTP service on a machine of 512 MB: python -m bench.memory

The server gets the budgets that are the default on such a machine, and default table sizes.
The node has no rate limits, so that its tables fill within seconds.
Each load asks for more than the budget allows. All clients use loopback, and end by themselves.
"""

import asyncio
import contextlib
import re
import resource
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import aiohttp

from bench.support import programs, servers
from srpnode.config.schema import SMALLEST_DEFAULT_CACHE_BYTES
from srpnode.core import logwire
from srpnode.process import machine
from tests.support.servers.gateway import Page
from tests.support.servers.site import Site
from tests.support.servers.tunnel import BINARY, HANDSHAKE, header
from tests.support.wire.log_client import Client as LogClient
from tests.support.wire.used import read_entry
from tests.support.wire.webrtc import FIRST, UNORDERED

MACHINE_BYTES = 512_000_000
CONNECTIONS = 3000
NETWORKS = 200
PEERS = 98_000
LOG = HANDSHAKE.replace("tunnel-1", "log-1").replace("/tunnel", "/log")
UNFINISHED = header(BINARY, 65_000) + bytes(64_000)
# name: second byte of the clients' addresses, request, and what follows the response
HTTP_LOADS = {
    "oversized": (10, LOG, header(BINARY, 8_000_000) + bytes(300_000)),
    "headers": (11, LOG + "a: b\r\n" * 100 + f"Cookie: {'c' * 8000}\r\n"),
    "empty": (12, LOG, b"\x82\x80\0\0\0\0" * 500),
    "files": (13, "GET /srp/srpnode.js HTTP/1.1\r\nHost: [::1]:3516\r\n"),
    "tunnels": (14, HANDSHAKE, UNFINISHED),
}
CLIENT_ERRORS = OSError, logwire.LogError, aiohttp.ClientError, TypeError


def sources(count: int, block: int) -> Iterator[str]:
    return (f"127.{block}.{n % NETWORKS}.{1 + n // NETWORKS}" for n in range(count))


def hold_connections(site: Site, block: int, head: str, sent: bytes = b"") -> None:
    """Each connection sends a request, then `sent`, and reads no more than the status."""
    with contextlib.ExitStack() as stack:
        for source in sources(CONNECTIONS, block):
            tcp = stack.enter_context(socket.socket())
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            tcp.settimeout(2)
            with contextlib.suppress(OSError):
                tcp.bind((source, 0))
                tcp.connect(("127.0.0.1", site.port))
                tcp.sendall(f"{head}\r\n".encode())
                tcp.recv(12)
                tcp.setblocking(False)
                tcp.send(sent)


async def use_history(site: Site) -> None:
    """Clients hold rooms open, upload the largest records, and ask for pages without reading.

    Others follow a busy room, and leave its pages unread.
    """

    clients: list[LogClient] = []

    async def connect(source: str) -> LogClient:
        headers = {"X-Forwarded-For": source}
        clients.append(await LogClient.connect(session, site.url, "chat", headers=headers))
        return clients[-1]

    async def open_rooms(source: str) -> None:
        client = await connect(source)
        for number in range(500):
            room = await client.open(f"{source} {number}")
            await client.send("follow", room=room.id.hex(), after=logwire.START, credit=1)

    async def upload(source: str) -> None:
        room = await (await connect(source)).open("large")
        await room.append(room.make(8_000_000))

    async def stall(source: str) -> None:
        room = await (await connect(source)).open("full")
        room.client.reader.cancel()
        for _ in range(200):
            await room.client.send("read", room=room.id.hex())

    async def ignore_pages(source: str) -> None:
        room = await (await connect(source)).open("busy")
        await room.follow()
        room.client.pause()

    async def write_pages(source: str) -> None:
        room = await (await connect(source)).open("busy")
        for _ in range(100):
            await room.append(room.make(50_000))

    async def attempt(work: Callable[[str], object], source: str) -> None:
        with contextlib.suppress(*CLIENT_ERRORS):
            await asyncio.wait_for(work(source), 30)

    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        await (await (await connect("127.20.0.1")).open("full")).fill(300)
        await asyncio.gather(*(attempt(upload, at) for at in sources(8, 21)))
        await asyncio.gather(*(attempt(stall, at) for at in sources(200, 22)))
        await asyncio.gather(*(attempt(ignore_pages, at) for at in sources(500, 25)))
        await attempt(write_pages, "127.20.0.2")
        await asyncio.gather(*(attempt(open_rooms, at) for at in sources(12, 23)))
        await asyncio.to_thread(hold_connections, site, 24, LOG, UNFINISHED)
        for client in clients:
            client.reader.cancel()
        await asyncio.gather(
            *(asyncio.wait_for(at.socket.close(), 1) for at in clients), return_exceptions=True
        )


def hold_sessions(site: Site) -> None:
    """Browsers connect until they are refused. Then each starts a message that it never ends."""
    with contextlib.ExitStack() as stack:
        pages = []
        for source in sources(CONNECTIONS, 30):
            page = stack.enter_context(Page(site.gateway.at, source))
            try:
                page.check()
                page.shake_hands(2)
            except OSError:
                break
            page.associate()
            page.open_channel()
            pages.append(page)
        print(f"  {len(pages)} WebRTC sessions were accepted")
        for page in pages:
            with contextlib.suppress(OSError):
                page.send_data(bytes(1000), FIRST | UNORDERED)
                page.tsn += 1  # the gap keeps everything in the gateway's buffer
                for _ in range(120):
                    page.send_data(bytes(1000), UNORDERED)
                page.check()


def fill_node(site: Site) -> None:
    """Nearly fills the tables of each identity: every peer joins its own rooms, and publishes."""
    common = f"--srp --endpoints {PEERS} --cluster-size 1 --rate 40000 --seconds 5".split()
    for entry in map(read_entry, site.node.ask("info")):
        for words in (["join"], ["publish", "--known"]):
            command = [programs.build()["load"], *words, "--to", entry.endpoint, *common]
            subprocess.run(command, capture_output=True, timeout=60, check=True)
    print(f"  {[each['gauges']['peers'] for each in site.node.ask('status')['identities']]} peers")


def peak_mb(pid: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) * 0.001024


def main() -> None:
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    spare_bytes = MACHINE_BYTES - machine.RESERVED_BYTES
    http = {"memory_bytes": int(machine.HTTP_SHARE * spare_bytes)}
    web = {"memory_bytes": int(machine.GATEWAY_SHARE * spare_bytes)}
    application = "[[application]]", 'name = "chat"', 'history = "1d"'
    rates = "[limits]", *(f"{name} = 0" for name in servers.UNLIMITED)
    cache = "[cache]", f"max_bytes = {SMALLEST_DEFAULT_CACHE_BYTES}"
    with Site(*application, *rates, *cache, http=http, web=web, busy="chat") as site:
        loads = {name: partial(hold_connections, site, *row) for name, row in HTTP_LOADS.items()}
        loads["history"] = lambda: asyncio.run(use_history(site))
        loads["browsers"] = partial(hold_sessions, site)
        loads["peers"] = partial(fill_node, site)
        print("peak in MB after each load: node + gateway + HTTP service")
        for name in sys.argv[1:] or loads:
            loads[name]()
            peaks = [peak_mb(each.process.pid) for each in (site.node, site.gateway, site.service)]
            print(
                f"{name}: {' + '.join(f'{at:.0f}' for at in peaks)} = {sum(peaks):.0f}", flush=True
            )
        status = site.status()
        print({name: count for name, count in status["counters"].items() if count})
        print(status["history"]["refusals"], status["history"]["events"])


if __name__ == "__main__":
    main()
