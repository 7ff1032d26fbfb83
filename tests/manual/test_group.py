"""The example's group when a member's link dies silently, in virtual time."""

import asyncio
import runpy
from unittest import mock

from srpnode import Encryption
from tests.manual.pages import ROOT
from tests.peer.simulated import simulated

Group = runpy.run_path(str(ROOT / "examples/group.py"))["Group"]


def key_of(group):
    return group.net.public_key.hex()


async def start(world):
    """Returns the groups of the admin, of Bob and of Eve."""
    nets = []
    for _ in range(3):
        room = await world.join()
        await room.once("#synced")
        room.leave()
        nets.append(room.net)
    address = {"admin": nets[0].public_key.hex(), "key": Encryption.create_id()}
    admin, bob, eve = [await Group.join(net, address) for net in nets]
    await admin.invite(key_of(bob))
    await admin.invite(key_of(eve))
    await asyncio.sleep(5)
    return admin, bob, eve


def newest_room(group):
    return group._rooms[group._epochs[-1]["key"]]


@simulated
async def test_a_line_on_a_dead_link_waits_for_the_new_key(world):
    admin, bob, eve = await start(world)
    link = world.sockets[1]
    link.send_bytes = link.other.send_bytes = mock.AsyncMock()
    await admin.remove(key_of(eve))
    await asyncio.sleep(10)

    assert await bob.say("secret") == []

    await asyncio.sleep(5)
    assert (admin.lines, eve.lines) == ([b"secret"], [])


@simulated
async def test_a_removal_that_overtakes_a_line_is_reported_and_admits_nothing(world, caplog):
    admin, bob, eve = await start(world)
    room = newest_room(bob)
    emit = room.emit

    async def emit_late(*arguments):
        await admin.remove(key_of(eve))
        await newest_room(eve).emit("line", "after my removal")
        await newest_room(eve).flush()
        await emit(*arguments)

    room.emit = emit_late

    assert await bob.say("late") == [key_of(eve)]
    assert "can read that line" in caplog.text
    await asyncio.sleep(5)
    await admin.invite(Encryption.create_key_pair().public_key.hex())
    assert admin.lines == [b"late"]
    await admin.remove(key_of(bob))
    assert admin.lines == [b"late"]
