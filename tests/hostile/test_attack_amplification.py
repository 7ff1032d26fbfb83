"""Nobody gets more from the node because somebody else sends datagrams in its name, or to it."""

from __future__ import annotations

import os
import time
from typing import Any

import pytest

from srpnode.config.schema import Limits
from tests.hostile.stage import Member, Stage, Subcluster, join_of, ping_of, stream_of
from tests.support.base.waiting import settled
from tests.support.wire import datagram
from tests.support.wire.forge import Watch

pytestmark = pytest.mark.full

PINGS = 20
BYTES_BACK = 3
PROBE_PORT = 9001
STREAMS = 4000
STREAM_BYTES = 1000
QUIET_S = 0.5


@pytest.mark.parametrize("named", ["rightly", "wrongly"])
@pytest.mark.parametrize("keys", [{"probeExternalPort": PROBE_PORT}, {"natType": 5}])
def test_the_answer_to_a_ping_is_at_most_three_times_its_size(
    stage: Stage, named: str, keys: dict[str, Any]
) -> None:
    (victim,) = stage.members(1)
    peer_id = victim.peer_id if named == "rightly" else os.urandom(32).hex()
    ping = ping_of(peer_id, **keys)
    watch = Watch(victim.address, PROBE_PORT)

    stage.forge(victim.endpoint, [ping] * PINGS)
    arrived = settled(lambda: sum(watch.bytes.values()), QUIET_S)
    watch.close()

    assert 0 < arrived <= BYTES_BACK * PINGS * len(ping.encode())


@pytest.mark.parametrize("port", [19, 53, 80])
def test_nothing_is_sent_to_a_well_known_port_of_a_stranger(stage: Stage, port: int) -> None:
    watch = Watch(stage.address(), port)
    peer_id = os.urandom(32).hex()

    stage.forge(
        watch.endpoint, [ping_of(peer_id), join_of(peer_id, watch.endpoint, Subcluster.new())]
    )
    arrived = settled(lambda: sum(watch.bytes.values()), QUIET_S)
    watch.close()

    assert arrived == 0


def flood_with_streams(stage: Stage, attacker: Member, victim: Member, count: int) -> None:
    for number in range(count):
        attacker.send(
            stream_of(os.urandom(STREAM_BYTES), attacker.peer_id, victim.peer_id), stage.entry
        )
        if number % 100 == 0:
            stage.settle()


def test_streams_to_one_peer_are_bounded(stage: Stage) -> None:
    (victim,) = stage.members(1)
    (attacker,) = stage.members(1)
    most = Limits().address_out_bytes_per_second
    before, start = len(victim.arrivals()), time.monotonic()

    flood_with_streams(stage, attacker, victim, STREAMS)
    arrived = settled(lambda: sum(len(a.data) for a in victim.arrivals()[before:]), QUIET_S)

    assert 0 < arrived <= most * (time.monotonic() - start + 1)


def test_streams_of_one_peer_leave_room_for_those_of_others(stage: Stage) -> None:
    victim, friend = stage.members(2)
    (attacker,) = stage.members(1)
    wanted = {os.urandom(100) for _ in range(10)}

    flood_with_streams(stage, attacker, victim, STREAMS)
    for message in wanted:
        friend.send(stream_of(message, friend.peer_id, victim.peer_id), stage.entry)

    assert victim.count(wanted, datagram.STREAM) == len(wanted)


def test_streams_leave_room_for_packets_of_the_subcluster(stage: Stage) -> None:
    victim, publisher = stage.members(2)
    (attacker,) = stage.members(1)

    flood_with_streams(stage, attacker, victim, STREAMS)
    packets = publisher.publish(stage.entry, 10)

    assert victim.count(packets) == len(packets)
