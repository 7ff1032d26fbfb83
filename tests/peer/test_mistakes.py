"""Mistakes that would look like a quiet room get one warning. finishing.json has more."""

import asyncio

import pytest

from srpnode import Encryption, SilentError
from srpnode.peer import crypto
from tests.support.clients.simulated import simulated


@pytest.mark.parametrize("secret", ["", "None", "undefined"])
@simulated
async def test_the_secret_of_an_unset_variable_opens_only_a_public_room(world, caplog, secret):
    key = Encryption.create_shared_key(secret)
    room = await world.join(key=Encryption.create_shared_key("TEST"))

    with pytest.raises(ValueError, match=f"secret is {secret!r}.*public=True"):
        await room.run(room.net.subcluster(key))
    await room.run(room.net.subcluster(key, public=True))

    assert len(room.net.subclusters) == 2
    assert not caplog.messages


def test_a_random_key_causes_a_warning_only_if_none_was_passed(caplog):
    """The warning comes once in a process, so the test resets it."""
    crypto._warn_of_none.cache_clear()
    Encryption.create_shared_key()
    Encryption.create_key_pair(None)
    assert not caplog.messages

    assert Encryption.create_shared_key(None) != Encryption.create_shared_key(None)
    assert len(caplog.messages) == 1


@pytest.mark.parametrize("options", [{}, {"history": False}])
@simulated
async def test_a_wait_for_synced_without_history_is_explained(world, caplog, options):
    await world.configure(history="off")
    display = await world.join(options=options)
    display.on("#synced", print)
    display.on("#unsynced", print)
    (await world.join(options=options)).on("#synced", asyncio.Queue().put_nowait)
    room = await world.join(options=options)

    with pytest.raises(SilentError):
        await room.once("#synced")

    assert ["#synced does not come" in line for line in caplog.messages] == [True, True]


@pytest.mark.parametrize(("flushes", "warnings"), [(False, 1), (True, 0)])
@simulated
async def test_a_blocked_event_loop_is_named_if_events_wait(world, caplog, flushes, warnings):
    room = await world.join("sensor")

    for _ in range(8):
        await room.emit("reading", "1")
        if flushes:
            await room.flush()
        asyncio.get_running_loop().selector.now_s += 3  # as time.sleep() does

    assert caplog.text.count("blocks the event loop") == warnings
