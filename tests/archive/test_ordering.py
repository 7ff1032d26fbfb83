"""Packets that enter a server at both of its identities keep their order."""

import pytest

from srpnode.archive import ordering
from srpnode.archive.cores import Arrival, Exported
from srpnode.archive.packets import UNCLAIMED
from srpnode.core import codec
from tests.support.core.archived import Server
from tests.support.core.walker import tags
from tests.support.core.world import CLUSTER, named

SENDER = 7


def export(letters):
    """A capital has entered here, and a small letter is the sibling's copy."""
    return [
        Exported(
            Arrival(0, SENDER * each.isupper(), bytes(23) + each.upper().encode()), each.islower()
        )
        for each in letters
    ]


@pytest.mark.parametrize(
    ("first", "second", "merged"),
    [
        ("AbcD", "aBCd", "ABCD"),
        ("BcD", "AbCd", "ABCD"),
        ("ABC", "ABC", "ABC"),
        ("", "aB", "aB"),  # the first identity has exported just before A came
        ("Ab", "Ba", "AB"),
        ("", "", ""),
    ],
)
def test_the_caches_are_merged_by_the_packets_that_they_share(first, second, merged):
    arrivals = ordering.merge([export(first), export(second)], has_backlog=False)

    assert arrivals == [each.arrival for each in export(merged)]


def save(server, names, *, is_copy):
    """Each packet has a room of its own, and comes during a backlog."""
    exported = [
        Exported(Arrival(0, SENDER * (not is_copy), codec.encode(codec.PUBLISH, **ids)), is_copy)
        for name in map(named, names)
        for ids in [{"cluster_id": CLUSTER, "subcluster_id": name, "packet_id": name}]
    ]
    arrivals = ordering.merge([exported], has_backlog=True)
    server.archive.submit(lambda store: store.add(arrivals, store.clock.now_s()))
    server.save()


def test_copies_whose_originals_a_flood_has_dropped_evict_nobody_else():
    server = Server(disk_bytes=1_000_000)
    ids = server.publish(10)
    save(server, ["honest"], is_copy=True)
    save(server, ["honest"], is_copy=False)
    server.wait(100)

    save(server, map(str, range(100, 4000)), is_copy=True)

    assert server.archive.report().counters["evicted"] > 1000
    assert server.read() == tags(ids)
    assert server.read(named("honest")) == tags([named("honest")])


@pytest.mark.parametrize(
    ("commits", "payer"),
    [
        ([[(1, UNCLAIMED)]], UNCLAIMED),
        ([[(1, UNCLAIMED)], [(1, SENDER)]], SENDER),
        ([[(1, UNCLAIMED)], [(2, SENDER)]], SENDER),
        ([[(1, UNCLAIMED)], [(2, UNCLAIMED), (1, SENDER)]], SENDER),
        ([[(1, SENDER)], [(1, UNCLAIMED), (2, UNCLAIMED)]], SENDER),
        ([[(1, 0)], [(1, UNCLAIMED), (2, UNCLAIMED)]], 0),  # as from a linked server
        ([[(1, UNCLAIMED)], [(1, 0)]], 0),
        ([[(1, UNCLAIMED)], [(2, UNCLAIMED), (1, 0)]], 0),
    ],
)
def test_a_room_is_unclaimed_only_while_it_has_nothing_but_copies(commits, payer):
    server = Server()
    ids = {"cluster_id": CLUSTER, "subcluster_id": named("room")}
    for packets in commits:
        arrivals = [
            Arrival(0, address, codec.encode(codec.PUBLISH, packet_id=named(str(number)), **ids))
            for number, address in packets
        ]
        server.archive.submit(lambda store, new=arrivals: store.add(new, store.clock.now_s()))
        server.save()

    assert server.archive.store.db.execute("SELECT payer FROM rooms").fetchall() == [(payer,)]
