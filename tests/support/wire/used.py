"""Makes a node look used: a full cache, many rooms and applications, and background traffic."""

import atexit
import contextlib
import functools
import itertools
import random
import shutil
import socket
import tempfile
import threading
import time
from hashlib import sha256
from pathlib import Path
from unittest import mock

from srpnode.archive import space
from srpnode.archive.archive import Archive
from srpnode.archive.cores import Arrival
from srpnode.archive.settings import Settings
from srpnode.core import codec
from srpnode.net.clock import now_ns
from tests.support.base.waiting import eventually
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Entry

ROOMS = 300  # in each cluster
OTHER_APPLICATIONS = ("used chat", "used sensors")
CACHE_BYTES = 16_000_000  # the default of a small machine
FULL_PACKETS = 20_000  # more than such a cache holds
PAYLOAD_BYTES = (312, 1024)
EVENTS_PER_SECOND = 3
PUBLISHER = "127.250.0.1"  # in a /24 that no test uses
BATCH_PACKETS = 4096
RETENTION_MAX_S = 31 * 86_400

# To save CPU time, a node of `make test` starts empty, and has only the background traffic.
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


def store(state_dir, packets, age_s=0, payers=(0,)):
    """Adds packets of this age to the archive of a node that does not run.

    payers: the addresses, as numbers, that the packets are charged to in turn. 0 is unknown.
    """
    Path(state_dir).mkdir(mode=0o700, exist_ok=True)
    settings = Settings(max_bytes=10**13, retention_s=RETENTION_MAX_S)
    archive = Archive(Path(state_dir), settings, [_ask_idle_core], _read_clocks_ms, 0)
    arrivals = map(Arrival, itertools.repeat(age_s), itertools.cycle(payers), packets)
    # It needs no spare file, and the node makes its own.
    with mock.patch.object(space.Space, "_provide_spare", return_value=True):
        while batch := list(itertools.islice(arrivals, BATCH_PACKETS)):
            archive.submit(lambda opened, batch=batch: opened.add(batch, opened.clock.now_s()))
            archive.write()
            assert not archive.report().failure, archive.report().failure
        archive.finish()


def _ask_idle_core(_command, data):
    return 0, data


def _read_clocks_ms():
    return time.time_ns() // 1_000_000, now_ns() // 1_000_000


def fill(state_dir, *clusters):
    """Stores more current packets than a node's cache holds, unless it has an archive already."""
    if fills_cache and not any(Path(state_dir).glob("archive*")):
        Path(state_dir).mkdir(mode=0o700, exist_ok=True)
        for path in Path(_make_full_archive(clusters).name).iterdir():
            shutil.copy(path, state_dir)


@functools.cache
def _make_full_archive(clusters):
    """The same packets each time, so that federated nodes have little to synchronise."""
    folder = tempfile.TemporaryDirectory(prefix="srpnode-used-")
    atexit.register(folder.cleanup)
    store(folder.name, foreign_packets([*clusters, *OTHER_APPLICATIONS], FULL_PACKETS))
    return folder


def await_caches(read_status):
    """A node fills its caches from the archive while it already serves."""

    def are_filled():
        status = read_status()
        if "archive" not in status:  # the last release fills them before it serves
            return True
        wanted = min(status["archive"]["packets"], FULL_PACKETS)
        counts = (each["counters"]["cache_inserted"] for each in status["identities"])
        return status["archive"]["is_open"] and min(counts) >= wanted

    eventually(are_filled, "the filled caches", nap_s=0.05)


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
        fill(node.directory / "state", cluster)
        node.start()
        await_caches(lambda: node.query("status"))
        entries = node.ask("info")
        with contextlib.closing(Traffic(read_entry(entries[0]), PUBLISHER, cluster)):
            yield entries
