"""What the journal says of the counters and events of a core."""

import io
import time
from types import SimpleNamespace

import pytest

from srpnode.daemon.node import monitor
from srpnode.daemon.node.refusals import Refusals
from srpnode.process.journal import Journal
from tests.support.core.world import Peer, World


def make_worker(node, events=list):
    return SimpleNamespace(
        name="a",
        events=events,
        node=node,
        losses=SimpleNamespace(update=lambda: 0),
    )


def make_monitor(stream, level="info"):
    log = Journal(level, stream=stream)
    return monitor.Monitor(log, Refusals(log))


def summarize(monkeypatch, level="info", **counters):
    monkeypatch.setattr(monitor, "DROPS_S", 0)
    worker = make_worker(SimpleNamespace(counters=lambda: counters))
    stream = io.StringIO()
    watching = make_monitor(stream, level)
    watching.look([worker])
    watching.look([worker])
    return [line.partition(" a: ")[2] for line in stream.getvalue().splitlines()]


def test_skipped_log_entries_are_not_called_dropped_packets(monkeypatch):
    assert summarize(monkeypatch, "debug", drop_events_full=3679, drop_short=2) == [
        "skipped 3679 log entries in a minute, because they came too fast",
        "dropped 2 packets in a minute: short (2 packets)",
    ]


def test_a_flood_is_counted_in_plain_digits(monkeypatch):
    assert summarize(monkeypatch, drop_short=1_200_000, drop_magic=1) == [
        "dropped 1200001 packets in a minute: short (1200000 packets), magic (1 packet)",
    ]


@pytest.mark.parametrize(("dropped", "received"), [(500, 500), (20_000, 1_000_000)])
def test_ordinary_drops_are_not_logged(monkeypatch, dropped, received):
    assert summarize(monkeypatch, drop_unvalidated=dropped, in_datagrams=received) == []


@pytest.mark.parametrize(("shared_ids", "warnings"), [(1, 2), (3, 6), (100, 44)])
def test_warnings_of_shared_ids_are_bounded(monkeypatch, shared_ids, warnings):
    """A new address claims one of the IDs every two seconds, for eleven minutes."""
    now_s = 0
    monkeypatch.setattr(time, "monotonic", lambda: now_s)
    world = World()
    worker = make_worker(world.node, world.node.events)
    stream = io.StringIO()
    watching = make_monitor(stream)
    owners = [world.prove(Peer(f"198.51.{number}.7")) for number in range(shared_ids)]

    for number in range(330):
        peer_id = owners[number % shared_ids].peer_id
        rival = world.prove(Peer(f"203.{number // 250}.{number % 250}.9", peer_id=peer_id))
        world.advance(2)
        world.send(rival, rival.connection_ping(), follow=True)  # the owner has responded meanwhile
        rival.alive = False
        watching.look([worker])
        now_s += 2

    assert stream.getvalue().count("claims the peerId of another live peer") == warnings
