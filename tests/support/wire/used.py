"""Makes a node look used: a full cache, many rooms and applications, and background traffic."""

import contextlib
import functools
import itertools
import random
import socket
import struct
import sys
import threading
import time
import zlib
from hashlib import sha256
from pathlib import Path

from srpnode.core import codec
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Entry

ROOMS = 300  # in each cluster
OTHER_APPLICATIONS = ("used chat", "used sensors")
CACHE_BYTES = 16_000_000  # the default of a small machine
FULL_PACKETS = 20_000  # more than such a cache holds
PAYLOAD_BYTES = (312, 1024)
EVENTS_PER_SECOND = 3
PUBLISHER = "127.250.0.1"  # in a /24 that no test uses
HANDOVER_HEADER = b"srpnode-cache\x01"
RECORDS_PER_CHUNK = 100
KEPT_S = 3600

# A node gets a saved cache from systemd, through a package that `make test` does not install.
# There it starts empty, and has only the background traffic.
fills_cache = True


def cluster_id(cluster):
    return sha256(cluster.encode()).digest()


def foreign_packets(clusters, count, rooms=ROOMS, seed=0):
    """Publishes of rooms that no test joins. To a non-member, sealed bytes look random."""
    draw = random.Random(seed)
    places = [
        {"cluster_id": cluster_id(cluster), "subcluster_id": sha256(b"%d" % room).digest()}
        for room in range(rooms)
        for cluster in clusters
    ]
    common = {"usr1": draw.randbytes(32), "usr2": draw.randbytes(32), "sig": draw.randbytes(64)}
    for place in itertools.islice(itertools.cycle(places), count):
        message = draw.randbytes(draw.choice(PAYLOAD_BYTES))
        yield codec.encode(codec.PUBLISH, message=message, **place, **common)


@functools.lru_cache(maxsize=2)
def full_cache(*clusters, rooms=ROOMS):
    """The same packets each time, so that federated nodes have little to synchronise."""
    if not fills_cache:
        return ()
    return tuple(foreign_packets([*clusters, *OTHER_APPLICATIONS], FULL_PACKETS, rooms))


def restoring(file, packets):
    """Saves packets as 0.18.0 hands them over. Returns the words to put before `srpnode run`."""
    if not packets:
        return []
    expiry_s = int(time.clock_gettime(time.CLOCK_BOOTTIME)) + KEPT_S
    records = (struct.pack(">II", expiry_s, len(packet)) + packet for packet in packets)
    with file.open("wb") as out:
        out.write(HANDOVER_HEADER)
        while chunk := b"".join(itertools.islice(records, RECORDS_PER_CHUNK)):
            out.write(struct.pack(">II", len(chunk), zlib.crc32(chunk)) + chunk)
        out.write(struct.pack(">II", 0, 0))
    return [sys.executable, "-IS", str(Path(__file__).with_name("inherit_cache.py")), str(file)]


class Traffic:
    """A client that keeps publishing to foreign rooms until it is closed."""

    def __init__(self, entry, address, cluster=OTHER_APPLICATIONS[0], make_socket=socket.socket):
        self._entry = entry
        self._peer = RawPeer(address, nat_type=15, make_socket=make_socket)
        self._peer.connect(entry)
        self._packets = foreign_packets([cluster], None, seed=None)
        self._is_closed = threading.Event()
        self._thread = threading.Thread(target=self._publish, daemon=True)
        self._thread.start()

    def move_to(self, cluster):
        """Fills a new cluster with rooms, and continues there."""
        self.publish(foreign_packets([cluster], ROOMS, seed=None))
        self._packets = foreign_packets([cluster], None, seed=None)

    def publish(self, packets):
        for packet in packets:
            self._peer.send(packet, self._entry)
            time.sleep(0.0002)  # a burst would overflow the node's receive buffer

    def _publish(self):
        while not self._is_closed.wait(1 / EVENTS_PER_SECOND):
            with contextlib.suppress(OSError):  # tests cut links
                self.publish([next(self._packets)])

    def close(self):
        self._is_closed.set()
        self._thread.join()
        self._peer.close()


def read_entry(info):
    """One identity of `srpnode info --json`."""
    return Entry(info["name"], info["address"], info["port"], info["probePort"], info["peerId"])


@contextlib.contextmanager
def running(node, cluster=OTHER_APPLICATIONS[0]):
    """Starts a configured Node of tests/daemon as a used one. Yields its bootstrap entries."""
    with contextlib.closing(node):
        if "[cache]" not in (settings := node.file.read_text()):
            node.file.write_text(f"{settings}[cache]\nmax_bytes = {CACHE_BYTES}\n")
        node.start(through=restoring(node.directory / "cache", full_cache(cluster)))
        entries = node.ask("info")
        with contextlib.closing(Traffic(read_entry(entries[0]), PUBLISHER, cluster)):
            yield entries
