"""Each event comes once although the device's storage is slow, in virtual time."""

import pytest

from tests.socket.scenes import disrupt
from tests.socket.visits import CONNECT, list_heard, play_visits

pytestmark = [pytest.mark.full, pytest.mark.one_version]

# Bob's second start finds the memory of fragments full.
FILL = """
if (device.starts === 1) {
  const table = device.storage.indexedDB.tables.get('segments')
  const label = JSON.parse([...table.keys()][0])
  const entries = Array.from({ length: 65_536 }, (_, number) => [`${number}`, 'key'])
  table.set(JSON.stringify({ ...label, journal: 'packets' }), { atMs: Date.now(), entries })
}
"""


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

    run = play_visits(model, ann, bob, (40, 46), FILL + CONNECT, length_s=70)

    assert list_heard(run) == {1: [3000], 2: [600_000]}


@pytest.mark.parametrize("idle_s", [30, 65], ids=["half a minute", "over a minute"])
def test_a_full_memory_does_not_lose_a_photo_whose_upload_pauses(model, idle_s):
    """Ann closes amid the photo, and returns after Bob's restart. His picture fills his memory."""
    ann = """
    const send = core.socket.send.bind(core.socket)
    const isLate = data => data[4] === 5 && Buffer.from(data).readInt32BE(15) > 100
    if (isFirstStart)
      core.socket.send = (data, ...to) => isLate(data) ? to.at(-1)() : send(data, ...to)
    at(2, () => room.emit('line', 'a'))
    at(6, () => room.emit('photo', 'x'.repeat(200_000)))"""
    bob = f"""
    room.on('photo', value => note([start, value.length]))
    if (start === 1) after(4, () => room.emit('photo', 'x'.repeat(3000)))
    if (start === 1) after({idle_s}, () => caughtUp(room))"""
    changes = {"further": [disrupt("restart", 10, idle_s + 38)], "length_s": idle_s + 70}

    run = play_visits(model, ann, bob, (40, idle_s + 45), FILL + CONNECT, **changes)

    assert list_heard(run) == {1: [3000], 2: [200_000]}
