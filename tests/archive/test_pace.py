"""On a slow disk, no chore holds up the commits. bench/slow_disk.py has a real one."""

from contextlib import closing

import pytest

from srpnode.archive import files, pace, schema
from srpnode.archive.cores import Arrival
from srpnode.core import codec
from tests.support.core.archived import WEEK_S, Server
from tests.support.core.world import named

PACKETS = 3000
PACKET_MS = 10  # what a changed packet costs the next checkpoint


class SlowDisk:
    """As on a real disk, the time passes in the checkpoint, and not while a packet changes."""

    def __init__(self, server):
        self._server = server
        self._changed = 0
        server.archive.store.db.set_trace_callback(self._watch)

    def _watch(self, sql):
        if sql == "COMMIT":
            self._changed += self._server.archive.store.changed_packets
        elif "wal_checkpoint" in sql:
            self._server.mono_us += 1000 * PACKET_MS * self._changed
            self._server.wall_ms += PACKET_MS * self._changed
            self._changed = 0


def add(server, count):
    """Fills the archive without the cache, which would be slower."""
    fields = {"cluster_id": named("cluster"), "subcluster_id": named("room"), "message": bytes(300)}
    ids = (named(f"old {number}") for number in range(count))
    arrivals = [
        Arrival(0, 2, codec.encode(codec.PUBLISH, packet_id=each, **fields)) for each in ids
    ]
    server.archive.submit(lambda store: store.add(arrivals, store.clock.now_s()))


def measure_steps_ms(server):
    """Until the archive rests."""
    steps_ms = []
    while len(steps_ms) < PACKETS:
        began_us = server.mono_us
        due_ms = server.archive.write()
        steps_ms.append((server.mono_us - began_us) // 1000)
        if due_ms > began_us // 1000:
            break
    return steps_ms


@pytest.fixture
def server():
    server = Server()
    add(server, PACKETS)
    server.save()
    server.save = lambda: None  # the test makes the commits
    return server


CHORES = {
    "eviction": lambda server: server.configure(max_bytes=100_000),
    "expiry": lambda server: server.pass_time(2 * WEEK_S),
    "purge": lambda server: server.archive.purge(named("cluster"), None, 0, lambda _: None),
}


@pytest.mark.parametrize("chore", CHORES)
def test_a_chore_takes_steps_of_about_a_second(server, chore):
    SlowDisk(server)

    CHORES[chore](server)
    steps_ms = measure_steps_ms(server)

    assert sum(steps_ms) > 0.9 * PACKETS * PACKET_MS
    assert pace.TARGET_MS / 2 < max(steps_ms) < 2 * pace.TARGET_MS


def test_a_reader_in_the_way_does_not_make_the_disk_seem_fast():
    server = Server(on_disk=True)
    server.save()
    with closing(schema.open_for_reading(server.folder / files.DATABASE)) as backup:
        backup.execute("BEGIN")
        backup.execute("SELECT * FROM meta").fetchall()
        server.publish(3 * pace.PACKETS_MIN)
        server.save()

    server.archive.purge(named("cluster"), None, 0, lambda _: None)
    server.archive.write()

    assert server.archive.store.changed_packets == pace.PACKETS_MIN


def test_a_lowered_size_is_no_reason_to_exceed_the_pace(server):
    SlowDisk(server)
    server.configure(max_bytes=server.archive.store.measure()[1] // 2)
    removed = []

    for _ in range(10):
        server.publish(30, named("room"), size=300)
        server.archive.write()
        removed.append(server.archive.store.changed_packets - 30)

    assert max(removed[2:]) <= pace.TARGET_MS // PACKET_MS - 20


def test_a_fast_disk_gets_large_steps(server):
    CHORES["purge"](server)

    assert len(measure_steps_ms(server)) < PACKETS / pace.PACKETS_MIN / 5


def test_evictions_keep_up_with_arrivals_that_exceed_the_pace(server):
    SlowDisk(server)
    max_bytes = server.archive.store.measure()[1]
    server.configure(max_bytes=max_bytes)
    server.archive.write()

    for _ in range(19):
        server.publish(300, named("room"), size=300)
        server.archive.write()

    assert server.archive.report().counters["stored"] == PACKETS + 19 * 300
    assert server.archive.store.measure()[1] < 1.2 * max_bytes
