"""Bursts, a failing state, an owner's own feed, and a close() at exit."""

import asyncio
import subprocess
import sys
from unittest import mock

import pytest

from srpnode import ClosedError, DeliveryError, Encryption, OutboxFullError, StateError
from srpnode.peer.delivery.publishing import outbox
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.simulated import KEY, simulated

AT_EXIT = """
import asyncio, atexit, srpnode
run = asyncio.new_event_loop().run_until_complete
where = {"peers": "127.0.0.1:9", "address": "127.0.0.1"}
net = run(srpnode.network(cluster_id=bytes(32), state=".", **where))
atexit.register(lambda: print(run(net.close())))
"""


@simulated
async def test_a_burst_keeps_its_order_at_a_linear_cost(world, monkeypatch):
    """It counts the checks for space, because CPU time varies."""
    monkeypatch.setattr(outbox, "EVENTS_MAX", 8)
    room, got = await world.join(presence=False, ordered=True), []
    room.on("news", lambda message: got.append(int(message)))
    check = outbox.Outbox.has_space

    with mock.patch.object(outbox.Outbox, "has_space", autospec=True, side_effect=check) as spy:
        await asyncio.gather(*(room.emit("news", str(number)) for number in range(200)))
    await asyncio.sleep(2)

    assert got == list(range(200))
    assert spy.call_count < 200 * 25


@simulated
async def test_each_blocked_emit_ends_at_its_timeout_or_with_the_peer(world, monkeypatch):
    monkeypatch.setattr(outbox, "EVENTS_MAX", 1)
    world.is_down = True
    room = await world.join(presence=False)
    await room.emit("news", "")
    emits = (room.emit("news", "", timeout_s=each) for each in (None, 1, None, 1))
    ended = asyncio.gather(*emits, return_exceptions=True)

    await asyncio.sleep(1.5)
    await room.net.close(0)

    assert list(map(type, await ended)) == [ClosedError, OutboxFullError] * 2


async def emit_in_outage(world, state=None, **options):
    world.is_down = True
    room = await world.join(state, presence=False)
    await room.emit("news", b"unsent", **options)
    await asyncio.sleep(3)
    return room


@pytest.mark.parametrize("options", [{}, {"ttl_s": 1}], ids=["by itself", "earlier"])
@simulated
async def test_close_raises_once_for_an_event_that_was_given_up(world, options):
    room = await emit_in_outage(world, **options)

    with pytest.raises(DeliveryError) as raised:
        async with room.net:
            pass

    assert [each.value for each in raised.value.undelivered] == [b"unsent"]
    await room.net.close()


@simulated
async def test_close_does_not_raise_for_an_event_that_is_reported_abandoned_or_kept(world):
    heard = await emit_in_outage(world)
    heard.on("#undelivered", lambda _: None)
    await heard.net.close()

    flushed = await emit_in_outage(world, ttl_s=1)
    with pytest.raises(DeliveryError):
        await flushed.flush()
    await flushed.net.close()

    await (await emit_in_outage(world)).net.close(0)
    await (await emit_in_outage(world, "state")).net.close()
    with pytest.raises(KeyError):
        async with (await emit_in_outage(world)).net:
            raise KeyError


@simulated
async def test_flush_raises_a_failure_of_the_state_once(world):
    """Only the client's own connection can make the locked database refuse writes."""
    room = await world.join("writer")
    await room.emit("news", "")
    database = room.net._parts.state.db
    database.execute("PRAGMA query_only = ON")
    await asyncio.sleep(2)
    database.execute("PRAGMA query_only = OFF")

    with pytest.raises(StateError, match="cannot be written"):
        await room.flush()
    await room.flush()


@pytest.mark.parametrize("earlier", [[], [b"old"]])
@simulated
async def test_an_owner_follows_its_own_feed(world, caplog, earlier):
    net, owner, shown = (await world.join("owner")).net, Encryption.create_key_pair(), []

    async def post(text):
        await (await net.subcluster(KEY, writer=owner)).emit("post", text)
        await asyncio.sleep(1)

    for text in earlier:
        await post(text)
    (await net.subcluster(KEY, writer=owner.public_key)).on("post", shown.append)
    await post("new")

    assert shown == [*earlier, b"new"]
    assert not caplog.messages


def test_close_works_at_exit(tmp_path):
    command = [sys.executable, "-c", AT_EXIT]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, timeout=DEADLINE_S, check=True
    )

    assert (done.stdout, done.stderr) == (b"None\n", b"")
