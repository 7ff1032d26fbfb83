"""No stale copy of a purged packet stays in the archive's files."""

import random

import pytest

from srpnode import remnants
from srpnode.archive import files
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
