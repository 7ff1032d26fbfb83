"""Memory and throughput of the HTTP service's WebSocket: python -m bench.websocket [SESSIONS]"""

import contextlib
import os
import resource
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.servers import proxies
from tests.support.servers.gateway import Member, Outside
from tests.support.servers.site import Site
from tests.support.servers.tunnel import Client

DATAGRAM = bytes(1232)
OFFERED_BYTES_PER_SECOND = 5_000_000  # above the default web.bytes_per_second
KEEP_ALIVE_S = 10.0
WARM_UP_S, MEASURE_S = 5.0, 5.0  # the first spends the burst that the limit allows


def usage(pid: int) -> tuple[int, float]:
    """Resident bytes and CPU seconds."""
    fields = Path(f"/proc/{pid}/stat").read_text().split()
    ticks = int(fields[13]) + int(fields[14])
    return int(fields[23]) * resource.getpagesize(), ticks / os.sysconf("SC_CLK_TCK")


def measure_sessions(site: Site, count: int) -> None:
    pid = site.status()["pid"]
    before_bytes, before_s = usage(pid)
    with contextlib.ExitStack() as stack:
        clients, due_s = [], time.monotonic() + KEEP_ALIVE_S
        for n in range(count):
            client = stack.enter_context(Client(site, forwarded=f"10.{n // 250}.{n % 250}.1"))
            client.dial()
            clients.append(client)
            if time.monotonic() > due_s:
                due_s += KEEP_ALIVE_S
                for client in clients:
                    client.socket.send(b"")
        held = site.status()["connections"]
        after_bytes, after_s = usage(pid)
    print(
        f"{held} sessions: {(after_bytes - before_bytes) / held / 1e3:.1f} kB and "
        f"{(after_s - before_s) / count * 1e3:.2f} ms of CPU each; idle {before_bytes / 1e6:.0f} MB"
    )


def count_bytes(receiver: Member, start_s: float) -> int:
    total = 0
    with contextlib.suppress(TimeoutError):
        while True:
            size = len(receiver.receive(1)[1])
            total += size if 0 <= time.monotonic() - start_s < MEASURE_S else 0
    return total


def measure_rate(title: str, sender: Member, receiver: Member, pid: int) -> None:
    start_s, cpu_s, sent = time.monotonic(), usage(pid)[1], 0
    with ThreadPoolExecutor() as pool:
        received = pool.submit(count_bytes, receiver, start_s + WARM_UP_S)
        while (elapsed_s := time.monotonic() - start_s) < WARM_UP_S + MEASURE_S:
            if sent > elapsed_s * OFFERED_BYTES_PER_SECOND:
                time.sleep(0.001)
            sender.send(receiver.peer.endpoint, DATAGRAM)
            sent += len(DATAGRAM)
    share = (usage(pid)[1] - cpu_s) / elapsed_s
    print(f"{title}: {received.result() / MEASURE_S / 1e6:.2f} MB/s, {share:.0%} of a core")


def main() -> None:
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with Site() as site, proxies.running("caddy", site.port) as caddy:
        measure_sessions(site, int(sys.argv[1]) if sys.argv[1:] else 4000)
        with Client(caddy) as client, Outside(("127.0.0.1", site.node.ports[0])) as outside:
            client.join()
            outside.join()
            client.await_intro()
            measure_rate("down through Caddy", outside, client, site.status()["pid"])
            measure_rate("up through Caddy", client, outside, site.status()["pid"])


if __name__ == "__main__":
    main()
