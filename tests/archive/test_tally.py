"""The totals of the rooms are right after any change, and a start does not wait for them."""

import sqlite3
from dataclasses import replace

from srpnode.archive import report, tally
from srpnode.archive.store import Store
from tests.archive.events import read, send_lines, send_photo
from tests.support.core.archived import DAY_S, Server
from tests.support.core.world import named

ROOMS = 5 * tally.STEP_ROOMS


def open_rooms(server):
    for number in range(ROOMS):
        send_lines(server, number % 3, 1 + number % 2, room=f"room {number}", size=100)
    server.save()


def slow_down_counting(server, monkeypatch):
    """The clock of a test stands still, so nothing else would end a step of the count."""
    count = tally.Tally._count_next_rooms

    def count_slowly(self):
        server.mono_us += 1000 * tally.STEP_MS
        server.wall_ms += tally.STEP_MS
        count(self)

    monkeypatch.setattr(tally.Tally, "_count_next_rooms", count_slowly)
    monkeypatch.setattr(server, "save", lambda: server.archive.write())  # one commit at a time


def assert_totals_are_right(server):
    """Reads the tables, because only evictions would show a payer's total."""
    db = server.archive.store.db
    weight = "max(bytes + 128 * packets, 256)"
    rooms = f"SELECT payer, {weight} AS weight, oldest, room, bytes FROM rooms WHERE packets"

    def list_rows(sql):
        return sorted(db.execute(f"SELECT {sql}"))

    assert list_rows("payer, weight, oldest, room, bytes FROM room_sizes") == list_rows(
        f"* FROM ({rooms})"
    )
    assert list_rows("payer, weight FROM payer_sizes") == list_rows(
        f"payer, sum(weight) FROM ({rooms}) GROUP BY payer"
    )
    assert list_rows("sum(rooms), sum(packets) FROM application_sizes") == list_rows(
        "count(DISTINCT room), count(*) FROM packets"
    )


def test_a_start_saves_packets_before_it_has_counted_the_rooms(monkeypatch):
    server = Server(on_disk=True)
    open_rooms(server)
    slow_down_counting(server, monkeypatch)
    server.restart()

    for room in 0, ROOMS - 1:  # one that is counted, and one that is not
        send_lines(server, 1, 1, room=f"room {room}")
    server.archive.write()

    assert server.archive.report().counters["stored"] == 2
    assert report.list_largest_rooms(server.archive.store, 1) is None
    for _ in range(5):
        server.archive.write()
    assert server.archive.report().rooms == ROOMS
    assert_totals_are_right(server)


def test_nothing_is_evicted_by_incomplete_totals(monkeypatch):
    server = Server(on_disk=True)
    lines = send_lines(server, 5, 100, room="quiet")
    open_rooms(server)
    send_lines(server, 6, 1500, room="noisy")
    slow_down_counting(server, monkeypatch)
    server.archive_settings["max_bytes"] = 800_000

    server.restart()
    for _ in range(50):
        server.archive.write()

    assert server.archive.report().counters["evicted"] > 0
    assert read(server, "quiet") == lines


def test_a_reload_keeps_the_reported_totals_while_it_counts_again(monkeypatch):
    server = Server()
    open_rooms(server)
    server.advance(60)
    slow_down_counting(server, monkeypatch)

    server.archive.settings = replace(server.archive.settings, clusters={named("cluster")})
    server.archive.write()

    assert server.archive.report().rooms == ROOMS
    for _ in range(5):
        server.archive.write()
    assert server.archive.report().usage[named("cluster")].packets == 3 * ROOMS // 2


def test_the_totals_follow_a_rollback_a_purge_an_eviction_and_the_expiry(monkeypatch):
    server = Server(disk_bytes=600_000)
    open_rooms(server)
    server.wait(4 * DAY_S)

    def fail(*_):
        raise sqlite3.OperationalError("disk I/O error")

    with monkeypatch.context() as patch:
        patch.setattr(Store, "commit", fail)
        send_lines(server, 1, 5, room="room 1")
        server.save()
    server.advance(5)
    assert server.purge(named("cluster"), named("room 2")) == 1
    for _ in range(4):
        send_photo(server, 4, 100_000)
    server.wait(4 * DAY_S)

    counters = server.archive.report().counters
    assert counters["evicted"] > 0 < counters["expired"]
    assert_totals_are_right(server)
