"""Turns the full archive of a real node over, with little memory: python -m bench.turnover

The node has the default sizes of a server with a disk of 10 GB, but no limit on each sender's
rate, and its control group has 256 MB with the page cache. 160 addresses send the lines and photos
of bench/layout.py as fast as the node confirms them. Each row is a fifth of the archive's size. The
memory is the peak of the process. At the end the node is killed, and starts with a cold disk.
This needs root.
"""

import argparse
import itertools
import os
import random
import signal
import time
from contextlib import ExitStack, closing
from pathlib import Path

from bench.layout import ROOMS
from bench.support.filling import Datagrams, make_datagrams
from bench.support.servers import cpu_s_of
from srpnode.archive import packets
from tests.support.base.cgroups import enter_groups, limit_memory, remove_group
from tests.support.base.page_cache import drop_cached
from tests.support.base.waiting import eventually
from tests.support.servers.node import Node
from tests.support.servers.status import first_entry, read_archive
from tests.support.wire.raw import RawPeer
from tests.support.wire.sending import LACKING, Sender

MEMORY_BYTES = 256_000_000
SENDERS = 160
WINDOW_PACKETS = 1000  # between two confirmations
BURST_PACKETS = 50  # fit into the node's receive buffer
ROWS = 5  # for each filling
DISK_PART = 1.31  # bytes of the archive for each byte of a datagram


def read_figure(node: Node, file: str, name: str) -> int:
    assert node.process
    lines = Path(f"/proc/{node.process.pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


def read_cpu_s(node: Node) -> float:
    assert node.process
    return cpu_s_of(node.process.pid)


def send(node: Node, peers: list[RawPeer], datagrams: Datagrams, size: int) -> None:
    """Sends about so many bytes."""
    entry = first_entry(node)
    for asker in itertools.cycle(peers):
        for number, (payer, datagram) in enumerate(itertools.islice(datagrams, WINDOW_PACKETS)):
            peers[payer % SENDERS].send(datagram, entry)
            size -= len(datagram)
            if number % BURST_PACKETS == 0:
                time.sleep(0.001)
        sender, packet_id = Sender(asker, entry), packets.read_packet_id(datagram)
        if sender.ask(packet_id) == LACKING:  # the receive buffer was full
            asker.send(datagram, entry)
        sender.await_confirmation(packet_id)
        if size <= 0:
            return


def read_totals(node: Node) -> tuple[int, float, int]:
    stored = read_archive(node)["counters"]["stored"]
    return stored, read_cpu_s(node), read_figure(node, "io", "write_bytes")


def turn_over(node: Node, archive_bytes: int) -> None:
    datagrams = make_datagrams(random.Random(1), rooms=ROOMS)
    print("| archive | stored so far | CPU for each | written for each | memory |")
    print("|---:|---:|---:|---:|---:|", flush=True)
    with ExitStack() as stack:
        peers = [stack.enter_context(closing(RawPeer(f"127.9.{n}.1"))) for n in range(SENDERS)]
        entry = first_entry(node)
        for peer in peers:
            peer.connect(entry)
        for _ in range(2 * ROWS + 1):
            before = read_totals(node)
            send(node, peers, datagrams, int(archive_bytes / DISK_PART / ROWS))
            after = read_totals(node)
            count, cpu_s, written_bytes = (
                new - old for new, old in zip(after, before, strict=True)
            )
            cells = (
                f"{read_archive(node)['bytes'] / 1e9:.2f} GB",
                str(after[0]),
                f"{1e6 * cpu_s / count:.0f} µs",
                f"{written_bytes / count / 1000:.0f} kB",
                f"{read_figure(node, 'status', 'VmHWM') / 1000:.0f} MB",
            )
            print(f"| {' | '.join(cells)} |", flush=True)


def restart(node: Node, through: list[str]) -> None:
    node.end(signal.SIGKILL)
    drop_cached(node.directory / "state")
    node.start(through=through)
    serving_s = read_cpu_s(node)
    eventually(lambda: read_archive(node)["packets"], "the open archive")
    print(f"After a kill: serving after {serving_s:.2f}, open after {read_cpu_s(node):.2f} CPU s.")
    time.sleep(20)
    print(f"20 s later, with warm caches: {read_cpu_s(node):.2f} CPU s.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=2500, help="of the archive")
    archive_bytes = parser.parse_args().megabytes * 10**6
    group = limit_memory(f"srpnode-turnover-{os.getpid()}", MEMORY_BYTES)
    try:
        with closing(Node()) as node:
            cache = "[cache]", 'max_bytes = "16MB"', f"disk_bytes = {archive_bytes}"
            limits = "[limits]", "replicated_per_minute = 0"
            node.write(*cache, *limits, top="private_network = true")
            node.start(through=enter_groups(group))
            turn_over(node, archive_bytes)
            restart(node, enter_groups(group))
    finally:
        remove_group(group)


if __name__ == "__main__":
    main()
