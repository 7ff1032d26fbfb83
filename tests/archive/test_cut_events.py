"""An event whose removal takes several commits is hidden by the first, and never comes back."""

import sqlite3

import pytest

from srpnode.archive import pace, transfer
from srpnode.archive.store import Store
from tests.archive.events import is_told, read, send_lines, send_photo
from tests.support.core import inside
from tests.support.core.archived import HOUR_S, Server


def count_rows(server):
    """Only the table shows what is hidden."""
    return server.archive.store.db.execute("SELECT count(*) FROM packets").fetchone()[0]


@pytest.fixture
def scene(monkeypatch):
    """A server that has made the first commit of a photo's eviction, and the lines of that room.

    It makes no further commit until the test calls write().
    """
    monkeypatch.setattr(pace, "PACKETS_MAX", pace.PACKETS_MIN)
    server = Server(on_disk=True, cache_max_bytes=1_000_000)
    lines = send_lines(server, 1, 3)
    photo = send_photo(server, 1, 300_000)
    lines += send_lines(server, 1, 3)
    server.wait(2 * HOUR_S)
    monkeypatch.setattr(server, "save", lambda: None)
    for max_bytes in 200_000, 100_000_000:  # so only the cut itself can remove the rest
        server.configure(max_bytes=max_bytes)
        server.archive.write()
    assert len(photo) / 2 < count_rows(server) < len(photo)
    return server, lines, photo


def finish(server):
    for _ in range(20):
        server.archive.write()


def test_the_first_commit_hides_the_event_and_gives_the_notice(scene):
    server, lines, photo = scene

    assert (read(server, 1), is_told(server, 1)) == (lines, True)
    assert server.archive.report().counters["evicted"] == len(photo)


def test_a_backup_leaves_out_the_rest(scene):
    server, lines, _ = scene

    records = transfer.list_records(server.archive.store.db, server.now_s, has_packets=True)

    assert sum(each.kind == transfer.PACKET for each in records) == len(lines)


def test_the_removal_continues_after_a_crash(scene):
    server, lines, _ = scene

    server.restart(is_killed=True)
    server.archive.write()

    assert count_rows(server) > len(lines)
    assert read(server, 1) == lines
    assert len(list(inside.packets(server.node))) == len(lines)
    finish(server)
    assert count_rows(server) == len(lines)


def test_the_removal_continues_after_a_rollback(scene, monkeypatch):
    server, lines, photo = scene

    def fail(*_):
        raise sqlite3.OperationalError("disk I/O error")

    with monkeypatch.context() as patch:
        patch.setattr(Store, "commit", fail)
        server.archive.write()
    assert read(server, 1) == lines
    server.pass_time(3)
    finish(server)

    assert count_rows(server) == len(lines)
    assert server.archive.report().counters["evicted"] == len(photo)
