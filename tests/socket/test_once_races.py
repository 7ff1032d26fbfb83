"""Each event comes once although the device's storage is slow, in virtual time."""

import pytest

from tests.socket.visits import CONNECT, list_heard, play_visits

pytestmark = [pytest.mark.full, pytest.mark.one_version]


def test_a_walk_goes_on_after_a_photo_that_has_waited_for_a_commit(model):
    """The photo's first packets are still behind the command when their page is listed."""
    ann = """at(6, async () => {
      await sent(room.emit('open', 'door', { ttl: 60_000 }))
      await sent(room.emit('photo', 'x'.repeat(100_000)))
    })"""
    bob = """
    hear('open')
    room.on('photo', value => note([start, value.length]))
    if (start) noteCaughtUp()"""
    start = "device.storage.indexedDB.awaitDisk = () => sleep(0.9)\n" + CONNECT

    run = play_visits(model, ann, bob, start=start, length_s=40)

    assert list_heard(run) == {1: ["door", 100_000, "caught up"]}


def test_a_full_memory_does_not_pass_over_a_photo_that_a_start_has_half_fetched(model):
    """The small picture pushes the old fragments out, and Bob's line fails a moment later."""
    ann = """
    at(2, () => room.emit('line', 'a'))
    at(6, () => { device.limitRate(400_000, 500); room.emit('photo', 'x'.repeat(600_000)) })
    at(12, () => room.emit('photo', 'x'.repeat(3000)))"""
    bob = """
    let fragments = 0
    device.drops = data => start === 1 && (fragments += data[4] === 5) > 500
    room.on('photo', value => note([start, value.length]))"""
    fill = """
    if (device.starts === 1) {
      const table = device.storage.indexedDB.tables.get('segments')
      const label = JSON.parse([...table.keys()][0])
      const entries = Array.from({ length: 65_536 }, (_, number) => [`${number}`, 'key'])
      table.set(JSON.stringify({ ...label, journal: 'packets' }), { atMs: Date.now(), entries })
    }
    """

    run = play_visits(model, ann, bob, (40, 46), fill + CONNECT, length_s=70)

    assert list_heard(run) == {1: [3000], 2: [600_000]}
