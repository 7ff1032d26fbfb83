"""A restarted peer without history has found only a member, and keeps its events for the server.

The simulated core confirms every packet and has no nodes, so these tests set `awaits_node` and
report the node themselves. test_bootstrap.py shows both steps with real processes.
"""

import asyncio
from unittest import mock

import pytest

from srpnode import OutboxFullError, StalledError
from srpnode.core import codec
from srpnode.peer.delivery.publishing import outbox
from tests.support.clients.simulated import simulated

HOUR_S = 3600
NO_URL = {"history": False, "tcp_fallback": False}


async def restart(world, options=NO_URL):
    """Returns a room with `sent`, the list of the datagrams that it has published."""
    room = await world.join("device", options=options)
    parts = room.net._parts
    parts.publisher.awaits_node = True
    parts.connectivity.refresh = mock.Mock()
    room.sent = []
    hand_over = parts.core.hand_over

    def record(datagram):
        room.sent.append(datagram)
        hand_over(datagram)

    parts.core.hand_over = record
    return room


async def emit(room, sizes):
    """Returns the IDs of all packets."""
    return {each for size in sizes for each in await room.emit("note", bytes(size))}


def report_node(room):
    room.sent.clear()
    room.net._parts.core.queue.put_nowait(("node", bytes(32), True, 0))


def ids_of(datagrams):
    return {codec.decode(datagram)["packet_id"] for datagram in datagrams}


@simulated
async def test_an_hour_without_the_server_costs_the_bytes_of_the_events_once(world):
    room = await restart(world)
    packet_ids = await emit(room, [100] * 50 + [20_000])

    with pytest.raises(StalledError, match="wait for the server"):
        await room.flush(HOUR_S)

    assert ids_of(room.sent) == packet_ids
    assert sum(map(len, room.sent)) == sum(map(len, set(room.sent)))

    report_node(room)
    await room.flush(1)

    assert ids_of(room.sent) == packet_ids


@simulated
async def test_the_kept_events_survive_another_restart(world):
    room = await restart(world)
    packet_ids = await emit(room, [100, 20_000])
    await asyncio.sleep(HOUR_S)
    await room.net.close(1)

    room = await restart(world)
    await asyncio.sleep(HOUR_S)
    report_node(room)
    await room.flush(1)

    assert ids_of(room.sent) == packet_ids


@simulated
async def test_the_kept_events_delay_no_emit_when_the_server_is_back(world):
    room = await restart(world, NO_URL | {"publish_per_minute": 60})
    await emit(room, [100] * 100)
    await asyncio.sleep(HOUR_S)

    report_node(room)

    async with asyncio.timeout(1):
        await emit(room, [100])
        await room.flush()


@simulated
async def test_a_full_outbox_says_that_its_events_wait_for_the_server(world, monkeypatch):
    monkeypatch.setattr(outbox, "EVENTS_MAX", 3)
    room = await restart(world)
    await emit(room, [100] * 3)

    with pytest.raises(OutboxFullError, match="the events wait for the server"):
        await emit(room, [100])
