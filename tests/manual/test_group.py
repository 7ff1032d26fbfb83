"""The example's group when a member's link dies silently, in virtual time."""

import asyncio
from unittest import mock

import pytest

from examples.group import PAGE_LINES, Group
from srpnode import Encryption
from tests.support.clients.simulated import simulated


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
    return group._readings[group._epochs[-1]["key"]].room


def add_invalid_room(admin):
    """Its next notice names that room."""
    admin._readings["00"] = admin._readings[admin._epochs[0]["key"]]
    admin._epochs.append({"key": "00"})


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
async def test_a_line_waits_for_a_removal_whose_task_has_not_started_yet(world):
    admin, bob, eve = await start(world)

    removal = asyncio.create_task(admin.remove(key_of(eve)))
    await admin.say("secret")

    await removal
    await asyncio.sleep(5)
    assert (bob.lines, eve.lines) == ([b"secret"], [])


@simulated
async def test_a_line_is_not_sent_if_the_removal_before_it_times_out(world):
    admin, _, eve = await start(world)
    world.is_down = True
    world.cut()
    await asyncio.sleep(5)

    removal = asyncio.wait_for(admin.remove(key_of(eve)), 5)
    calls = asyncio.gather(removal, admin.say("secret"), return_exceptions=True)
    await asyncio.sleep(10)
    world.is_down = False
    timeout, refusal = await calls
    await admin.say("hello")

    await asyncio.sleep(60)
    assert eve.lines == [b"hello"]
    assert isinstance(timeout, TimeoutError)
    assert "a removal before this line has failed" in str(refusal)


@simulated
async def test_an_admin_that_names_an_invalid_room_keeps_nobody_waiting(world):
    admin, bob, eve = await start(world)
    add_invalid_room(admin)
    await admin.remove(key_of(eve))
    await asyncio.sleep(5)

    with pytest.raises(ValueError, match="32 bytes"):
        await bob.catch_up()
    with pytest.raises(ValueError, match="32 bytes"):
        await bob.say("lost")


@simulated
async def test_a_later_notice_repairs_a_group_and_a_removed_member_is_told(world):
    admin, bob, eve = await start(world)
    add_invalid_room(admin)
    await admin.invite(key_of(bob))
    await asyncio.sleep(5)
    admin._epochs = [each for each in admin._epochs if each["key"] != "00"]
    await admin.remove(key_of(eve))

    assert await bob.say("repaired") == []
    with pytest.raises(PermissionError):
        await eve.say("removed")


@simulated
async def test_a_stored_line_does_not_fail_because_of_a_later_invalid_room(world):
    admin, bob, eve = await start(world)
    room = newest_room(bob)
    flush = room.flush

    async def flush_before_removal(timeout_s):
        await flush(timeout_s)
        add_invalid_room(admin)
        await admin.remove(key_of(eve))

    room.flush = flush_before_removal

    assert await bob.say("stored") == [key_of(eve)]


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


@simulated
async def test_a_group_starts_with_its_latest_lines_and_a_change_loses_no_older_one(world):
    admin, bob, _ = await start(world)
    old_room = newest_room(bob)
    await bob.say("first")
    await admin.invite(Encryption.create_key_pair().public_key.hex())
    await old_room.emit("line", "late")
    await old_room.flush()
    for text in "abc":
        await newest_room(admin).emit("line", text)
        await old_room.emit("noise", text)
    await asyncio.sleep(5)
    for room in list(admin.net.subclusters.values()):
        room.leave()

    again = await Group.join(admin.net, admin.address, latest=2)
    await asyncio.sleep(5)
    assert (again.lines, again.has_older) == ([b"b", b"c"], True)
    await again.remove(key_of(bob))
    while again.has_older:
        await again.read_older()

    assert again.lines == [b"first", b"late", b"a", b"b", b"c"]


@simulated
async def test_other_events_do_not_hide_the_latest_lines(world):
    admin, bob, eve = await start(world)
    await bob.say("first")
    for text in "abc":
        await newest_room(eve).emit("noise", text)
    await asyncio.sleep(5)
    for room in list(admin.net.subclusters.values()):
        room.leave()

    again = await Group.join(admin.net, admin.address, latest=2)
    await asyncio.sleep(5)

    assert (again.lines, again.has_older) == ([b"first"], False)


@simulated
async def test_a_removed_member_cannot_hide_the_earlier_lines(world):
    admin, bob, eve = await start(world)
    old_room = newest_room(eve)
    await eve.say("first")
    for _ in range(2 * PAGE_LINES):
        await old_room.emit("noise", "")
    await bob.say("second")
    await asyncio.sleep(5)
    await admin.remove(key_of(eve))
    for text in "abc":
        await old_room.emit("line", text)
    await asyncio.sleep(5)
    for room in list(bob.net.subclusters.values()):
        room.leave()

    again = await Group.join(bob.net, bob.address, latest=2)
    await asyncio.sleep(5)
    assert again.lines == [b"second"]
    await again.read_older()

    assert (again.lines, again.has_older) == ([b"first", b"second"], False)
