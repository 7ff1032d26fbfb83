"""A client that uses only events has no peer. web/tests/standby.test.js is the twin.

Reading client.network would start the peer, so the tests in virtual time look at the internals.
"""

import asyncio
import contextlib
from unittest import mock

import pytest

import srpnode
from srpnode.peer import clock, standby, wiring
from srpnode.peer.errors import ServiceError
from srpnode.peer.transport import web
from srpnode.peer.transport.access import Access
from srpnode.rooms import hold
from srpnode.rooms.members import waiting
from tests.rooms.virtual import KEY, SECRET, URL, collect, outage
from tests.support.clients.simulated import simulated


async def join(world, server=URL, application="chat", **options):
    world.service._store.now_ms = lambda _: clock.wall_ms()
    room = await srpnode.join(server, application, SECRET, start_offline=True, **options)
    world.push_async_callback(room.close, 0)
    await asyncio.sleep(1)
    return room


def count_peers():
    return wiring.Wiring._start_peer.call_count


@simulated
async def test_events_and_a_later_outage_start_no_peer(world):
    room = await join(world)
    heard = collect(room, "said")

    async with outage(world):
        await asyncio.sleep(60)
    await room.send("said", 1)
    await room.close()

    assert heard == [1]
    assert room.client.network.peer_id
    assert count_peers() == 0


@pytest.mark.parametrize(
    "options",
    [
        {"server": [URL, "127.0.0.1:9"]},
        {"network": {"port": 9}},
        {"network": {"history": False}},
        {"application": "one without history"},
    ],
    ids=str,
)
@simulated
async def test_the_peer_starts_at_once(world, options):
    await join(world, **options)

    assert count_peers() == 1


@simulated
async def test_an_outage_at_the_first_contact_starts_the_peer(world):
    world.is_down = True

    await join(world)

    assert count_peers() == 1


@simulated
async def test_saved_events_of_the_lower_layer_start_the_peer(world):
    net = (await join(world, state=world.folder / "state")).client.network
    async with outage(world):
        await (await net.subcluster(KEY)).emit("news", b"unsent")
        await net.close(0)

    await join(world, state=world.folder / "state")

    assert count_peers() == 2


@simulated
async def test_the_first_list_waits_for_a_slow_start_but_not_for_ever(world):
    room, lists = await join(world), []

    room.on_members(lists.append)
    await asyncio.sleep(standby.START_S - 1)
    assert (count_peers(), lists) == (1, [])

    await asyncio.sleep(2)
    assert lists == [[]]


@pytest.mark.parametrize("was_connected", [False, True])
@simulated
async def test_a_silent_server_does_not_prolong_the_wait_for_the_first_list(world, was_connected):
    if not was_connected:
        dial = world.enter_context(mock.patch.object(web, "websocket"))
        dial.return_value.__aenter__.side_effect = asyncio.Event().wait
    room, lists = await join(world, state=world.folder / "state"), []
    for socket in world.sockets:
        socket.send_bytes = mock.AsyncMock()

    room.on_members(lists.append)
    await asyncio.sleep(6)

    assert lists == [[]]


@pytest.mark.parametrize(("pause_s", "has_info"), [(0, False), (0.1, True)])
@simulated
async def test_history_stands_in_from_when_a_peer_could_be_ready(world, pause_s, has_info):
    async def get_token_slowly():
        await asyncio.sleep(2)

    with mock.patch.object(Access, "current_token", side_effect=get_token_slowly):
        room = await srpnode.join(URL, "chat", SECRET)
    world.push_async_callback(room.close, 0)
    world.cores[0].port = 9
    await asyncio.sleep(pause_s)

    assert (room.client.network.info is not None) == has_info


@pytest.mark.parametrize(
    ("new_connection", "is_replaced"), [(None, True), (ServiceError("slow", "connection"), False)]
)
@simulated
async def test_a_silent_connection_is_replaced_if_a_new_one_works(
    world, new_connection, is_replaced
):
    room = await join(world)
    world.sockets[0].send_bytes = mock.AsyncMock()

    with mock.patch.object(web, "get", side_effect=new_connection):
        sending = asyncio.ensure_future(room.send("said", 1))
        await asyncio.sleep(10)
        assert sending.done() == is_replaced
        await sending


@simulated
async def test_a_reported_change_of_network_replaces_a_dead_connection(world):
    with mock.patch.object(standby, "system") as system:
        system.watch_network.return_value = contextlib.nullcontext()
        room = await join(world)
    (report_change,) = system.watch_network.call_args.args
    world.sockets[0].send_bytes = mock.AsyncMock()

    report_change(True)

    await room.send("said", 1, timeout_s=3)
    assert count_peers() == 0


@simulated
async def test_the_timeouts_of_a_first_call_and_broadcast_leave_out_the_start(world):
    room = await join(world)
    began_s = clock.monotonic()

    async def measure(wait):
        with pytest.raises((srpnode.CallError, srpnode.StalledError)):
            await wait
        return round(clock.monotonic() - began_s)

    waits = room.call("a" * 64, "echo", timeout_s=1), room.broadcast("news", timeout_s=1)
    assert await asyncio.gather(*map(measure, waits)) == [waiting.START_S + 1] * 2


@simulated
async def test_a_client_with_a_state_keeps_its_timeouts_while_the_server_is_silent(world):
    with mock.patch.object(web, "websocket") as dial:
        dial.return_value.__aenter__.side_effect = asyncio.Event().wait
        room = await join(world, state=world.folder / "state")
        with pytest.raises(srpnode.CallError):
            await asyncio.wait_for(room.call("a" * 64, "echo", timeout_s=1), 2)


@simulated
async def test_a_silent_server_costs_join_one_timeout(world):
    with mock.patch.object(web, "websocket") as dial:
        dial.return_value.__aenter__.side_effect = asyncio.Event().wait
        with pytest.raises(srpnode.UnreachableError, match="within 15 s"):
            await asyncio.wait_for(srpnode.join(URL, "chat", SECRET), 16)


async def ask_after_listening(world, **how):
    """The world has no nodes, so the discovery outlasts the hold."""
    room = await join(world)
    room.on_broadcast("piece", repr)
    asking = asyncio.create_task(room.send("asked", **how))
    await asyncio.sleep(1)
    assert not asking.done()
    return room, asking


@simulated
async def test_the_first_listener_for_broadcasts_holds_events_back_once_and_briefly(world):
    room, asking = await ask_after_listening(world, timeout_s=0.5)
    await asyncio.wait_for(asking, hold.HOLD_S - 0.5)

    room.on_broadcast("other", repr)

    await asyncio.wait_for(room.send("asked"), 0.5)


@pytest.mark.parametrize("call", ["flush", "close"])
@simulated
async def test_a_hold_ends_with(world, call):
    room, asking = await ask_after_listening(world)

    await getattr(room, call)(0.5)

    assert (await asking).cursor


@simulated
async def test_a_hold_spares_earlier_events_and_other_rooms(world):
    room = await join(world)
    other = await room.client.join("another secret of enough length")
    earlier = [asyncio.create_task(room.send("said", timeout_s=2)) for _ in range(300)]
    await asyncio.sleep(0)

    room.on_broadcast("piece", repr)

    await asyncio.wait_for(asyncio.gather(*earlier, other.send("said")), 2)
