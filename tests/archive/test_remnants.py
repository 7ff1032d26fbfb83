"""No stale copy of a purged packet stays in the archive's files."""

import random
import sqlite3
from contextlib import closing

import pytest

from srpnode import remnants
from srpnode.archive import files, purges
from srpnode.archive.schema import PAGE_BYTES
from tests.support.core.archived import Server
from tests.support.core.world import CLUSTER, named

ROOMS = [named(f"room {number}") for number in range(4)]


def count_stale_pages(server):
    """The leaves with anything in their unallocated space."""
    data = (server.folder / files.DATABASE).read_bytes()
    pages = (data[at : at + PAGE_BYTES] for at in range(0, len(data), PAGE_BYTES))
    leaves = [page for page in pages if page[0] == 13]
    return sum(any(at[8 + 2 * int.from_bytes(at[3:5]) : int.from_bytes(at[5:7])]) for at in leaves)


@pytest.mark.parametrize("is_killed", [False, True])
def test_stale_copies_are_overwritten_in_the_background(monkeypatch, is_killed):
    """SQLite leaves a copy of only about one packet in 10 000, so this looks for any stale byte."""
    monkeypatch.setattr(remnants, "STEP_BYTES", 1 << 16)
    server, chance = Server(on_disk=True), random.Random(1)
    for _ in range(1500):
        server.publish(1, chance.choice(ROOMS), size=chance.choice((10, 330, 330, 330)))
    kept = server.read(ROOMS[3])

    for room in ROOMS[:3]:
        server.archive.purge(CLUSTER, room, 0, lambda _: None, is_told=True)
        server.save()
    assert count_stale_pages(server)
    if is_killed:
        server.restart(is_killed=True)
    for _ in range(40):
        server.advance(0.25)
        server.save()

    assert count_stale_pages(server) == 0
    assert server.read(ROOMS[3]) == kept
    assert server.archive.store.db.execute("PRAGMA integrity_check").fetchall() == [(b"ok",)]


def test_so_are_those_of_packets_that_a_backup_has_purged():
    server, chance = Server(on_disk=True), random.Random(1)
    ids = [server.publish(1, size=chance.choice((10, 330)))[0] for _ in range(300)]
    server.save()

    server.archive.submit(
        lambda store: [purges.refuse(store, each, 2**40) for each in chance.sample(ids, 200)]
    )
    for _ in range(4):
        server.advance(0.25)
        server.save()

    assert len(server.list_stored()) == 100
    assert count_stale_pages(server) == 0


def test_a_file_that_has_taken_the_place_of_the_open_one_stays_unchanged(tmp_path):
    path = tmp_path / "database"
    leaf = bytes([13, 0, 0, 0, 0, 1, 0, 0]).ljust(4096, b"x")
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE rows (data)")
        scrubber = remnants.Scrubber(path)
        path.rename(tmp_path / "moved")
        path.write_bytes(leaf)

        with pytest.raises(OSError, match="replaced"):
            scrubber.step(db, remnants.FROM_END)

    assert path.read_bytes() == leaf
