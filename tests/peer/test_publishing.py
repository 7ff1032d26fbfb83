"""Bursts, a failing state, an owner's own feed, and a close() at exit."""

import asyncio
import subprocess
import sys
from unittest import mock

import pytest

from srpnode import ClosedError, Encryption, OutboxFullError, StateError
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
