"""local_first in virtual time. web/tests/local-first.test.js has the same for srpnode.js."""

import asyncio
import base64
import dataclasses
import json
import logging
import os
from pathlib import Path
from unittest import mock

import pytest

import srpnode
from srpnode.peer.delivery.state import copies
from tests.rooms.virtual import KEY, URL, connect, consume_all, crash, expire, join, outage
from tests.support.clients.simulated import simulated

VECTORS = json.loads((Path(__file__).parents[1] / "vectors/copies.json").read_bytes())


async def boot(world, *names):
    """A device, and the versions that its listeners get within a second."""
    room = await join(world, "device", local_first=True)
    seen = []
    for name in names or ["paused"]:
        room.on_value(name, seen.append)
    await asyncio.sleep(1)
    return room, seen


async def run_once(world, *names):
    room, seen = await boot(world, *names)
    await room.close()
    return describe(seen)


async def run_offline(world, *names):
    async with outage(world):
        return await run_once(world, *names)


async def pause_device(world):
    """Returns the operator's room."""
    operator = await join(world)
    await operator.set_value("paused", "yes")
    await run_once(world)
    return operator


def describe(versions):
    return [each and f"{each.data}{'' if each.synced else ' (copy)'}" for each in versions]


def list_files(world):
    return sorted((world.folder / "device" / copies.FOLDER_NAME).glob("*"))


@simulated
async def test_a_device_boots_offline_with_its_last_settings(world):
    operator = await join(world)
    room, _ = await boot(world)
    version = await operator.set_value("paused", b"\0yes")
    await asyncio.sleep(1)
    await crash(room)

    async with outage(world):
        _, seen = await boot(world)
        assert seen == [version]

    assert seen == [version, version]
    assert [each.synced for each in (*seen, version)] == [False, True, True]
    assert list(dataclasses.asdict(seen[0])) == ["name", "data", "author", "time"]


@pytest.mark.parametrize(
    ("change", "last"),
    [
        (lambda world, room: room.set_value("paused", "no"), "no"),
        (lambda world, room: room.delete_value("paused"), None),
        (lambda world, room: expire(world), None),
    ],
    ids=["change", "deletion", "expiry"],
)
@simulated
async def test_a_listener_ends_with_what_the_server_has(world, change, last):
    await change(world, await pause_device(world))

    assert await run_once(world) == ["yes (copy)", last]
    assert await run_offline(world) == ([f"{last} (copy)"] if last else [])


@simulated
async def test_a_copy_of_release_0_8_still_opens(world):
    ((name, content),) = VECTORS["python"].items()
    folder = world.folder / "device" / "state.copies"
    folder.mkdir(parents=True)
    (folder / name).write_bytes(base64.b64decode(content))

    assert await run_offline(world) == ["yes (copy)"]


@simulated
async def test_only_listeners_with_the_option_use_the_copy(world):
    await pause_device(world)
    seen = []

    async with outage(world):
        room, _ = await boot(world)
        with pytest.raises(srpnode.StalledError):
            await room.get_value("paused", timeout_s=1)
        await room.close()
        (await join(world, "device")).on_value("paused", seen.append)

    assert describe(seen) == ["yes"]


@simulated
async def test_an_unchanged_value_is_not_written_again(world):
    await pause_device(world)

    with mock.patch.object(copies.Copies, "write") as write:
        await boot(world)
        async with outage(world):
            pass

    write.assert_not_called()


@pytest.mark.parametrize("damage", [lambda old: old[:-1], lambda old: bytes(len(old)), bytes.upper])
@simulated
async def test_a_damaged_copy_is_dropped_and_loses_no_event(world, damage, caplog):
    operator = await pause_device(world)
    async with outage(world):
        room, _ = await boot(world)
        await room.queue("reading", 1)
        await crash(room)
    (file,) = list_files(world)
    file.write_bytes(damage(file.read_bytes()))

    assert await run_once(world) == ["yes"]
    assert await consume_all(operator, "reading", after="start") == [1]
    assert await run_offline(world) == ["yes (copy)"]
    assert not [each for each in caplog.records if each.levelno >= logging.ERROR]


@simulated
async def test_the_least_recently_used_copy_goes_first(world):
    operator = await join(world)
    for name in "abc":
        await operator.set_value(name, name)

    with mock.patch.object(copies, "BYTES_MAX", 2 * copies.BLOCK_BYTES):
        await run_once(world, "a", "b")
        for file in list_files(world):
            os.utime(file, (0, 0))  # the file system does not follow the virtual clock
        await run_once(world, "a", "c")

    assert await run_offline(world, *"abc") == ["a (copy)", "c (copy)"]


@simulated
async def test_a_copy_that_cannot_be_written_is_dropped(world):
    operator = await pause_device(world)
    await operator.set_value("paused", "no")

    with full_disk():
        assert await run_once(world) == ["yes (copy)", "no"]

    assert await run_offline(world) == []


def full_disk():
    return mock.patch.object(Path, "write_bytes", side_effect=OSError("no space left"))


async def change_on_full_disk(operator, device):
    with full_disk():
        await operator.set_value("paused", "no")
        await asyncio.sleep(2.5 * copies.RETRY_S)
    return "no (copy)"


async def give_way(operator, device):
    insert = mock.Mock(side_effect=[srpnode.StateError("full"), None])
    device.client.network._parts.state.claim_space(insert)
    return "yes (copy)"


async def crash_later(device):
    await asyncio.sleep(copies.RETRY_S)
    await crash(device)


@pytest.mark.parametrize("end", [crash_later, lambda device: device.close()])
@pytest.mark.parametrize("lose_copy", [change_on_full_disk, give_way])
@simulated
async def test_a_copy_returns_when_the_disk_has_space_again(world, lose_copy, end):
    """test_offline.py fills a real disk."""
    operator = await pause_device(world)
    device, _ = await boot(world)
    expected = await lose_copy(operator, device)
    assert list_files(world) == []

    await end(device)

    assert await run_offline(world) == [expected]


@pytest.mark.parametrize("listened", ["paused", "other"])
@pytest.mark.parametrize(("data", "expected"), [("no", ["no (copy)"]), (None, [])])
@simulated
async def test_a_device_boots_with_its_own_change(world, listened, data, expected):
    await pause_device(world)
    device, _ = await boot(world, listened)

    await device.set_value("paused", "first")
    await (device.set_value("paused", data) if data else device.delete_value("paused"))
    await device.set_value("unwatched", 1)
    await device.close()

    assert await run_offline(world) == expected
    assert len(list_files(world)) == 1


@simulated
async def test_a_start_touches_only_the_copy_that_it_shows(world):
    await pause_device(world)

    with mock.patch.object(os, "scandir", side_effect=AssertionError):
        assert await run_once(world) == ["yes (copy)", "yes"]


@simulated
async def test_a_copy_ends_with_its_room_and_with_the_state(world):
    await pause_device(world)
    client = await connect(world, "device")
    await client.network.forget(KEY)
    await client.close()
    assert list_files(world) == []
    await run_once(world)
    assert len(list_files(world)) == 1

    srpnode.remove_state(world.folder / "device")

    assert not (world.folder / "device").exists()


@pytest.mark.parametrize(
    ("options", "message"),
    [({"local_first": True}, "pass the option `state`"), ({"local_first": "yes"}, "True or False")],
)
def test_a_wrong_option_names_its_remedy(options, message):
    with pytest.raises(TypeError, match=message):
        asyncio.run(srpnode.connect(URL, "chat", **options).__aenter__())
