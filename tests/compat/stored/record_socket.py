"""Records the saved state, localStorage and IndexedDB of a Socket program:

python -m tests.compat.stored.record_socket [RELEASE]

Without a release, today's socket-relay.js writes it. Run this when the state's format changes.
"""

import json
import lzma
import sys
from dataclasses import replace
from pathlib import Path

from srpnode import __version__
from tests.support.lab.model.habits import WATCH_MEMBERS
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Member, Population
from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS

FOLDER = Path(__file__).with_name("socket")
# The first member saves its state, with all packets that have reached it.
SAVE = """
const at = (second, action) => setTimeout(action, 1000 * second)
const isFirst = device.address === '198.18.100.100'
if (isFirst) {
  const received = new Map()
  peer.on('#data', ({ type, packetId }, _port, _address, data) => {
    if (type === 5) received.set(packetId.toString('hex'), data.toString('base64'))
  })
  at(35, async () => {
    const { peers, ...state } = await (peer.getState ?? peer.state)()
    const config = { ...state.config, signingKeys: undefined, sharedKey: undefined }
    const keys = Array.from({ length: localStorage.length }, (_, at) => localStorage.key(at))
    const storage = Object.fromEntries(keys.map(key => [key, localStorage.getItem(key)]))
    note(JSON.stringify({ state: { ...state, config }, storage, received: [...received.values()] }))
  })
}
"""
# It gets six events, and emits one on a dead line and one offline.
HABIT = """
if (isFirst) {
  if (EVICTS) core.cache.maxSize = 5
  at(15, () => room.emit('said', 'dead line'))
  at(30, () => room.emit('said', 'offline'))
} else for (let number = 0; number < 6; number++) at(3, () => room.emit('said', `old ${number}`))
"""
# It gets a whole photo, and only the beginning of a second one.
PHOTOS_HABIT = """
if (isFirst) {
  room.on('photo', () => {})
  const onPublish = core._onPublish
  const loseTheRest = (packet, ...rest) => packet.index > 2 || onPublish(packet, ...rest)
  at(20, () => (core._onPublish = loseTheRest))
} else {
  at(10, () => room.emit('photo', 'whole'.padEnd(3000)))
  at(30, () => room.emit('photo', 'unfinished'.padEnd(3000)))
}
"""
OUTAGES = [Disruption("cut", 0, 10, 10, 60), Disruption("disconnect", 0, 20, 20, 60)]
PAIR = Population(
    [Member(SYMMETRIC)] * 2, OUTAGES, arrival_s=1, is_idle=True, length_s=40, uptime_s=60
)
# An offline device emits a line, a command and a photo, and is closed with them in its outbox.
OUTBOX_HABIT = """
setTimeout(async () => {
  await room.emit('said', 'line')
  await room.emit('said', 'command', { ttl: 30 * 86_400_000 })
  await room.emit('said', 'photo'.padEnd(100_000), { meta: { name: 'photo.jpg' } })
  const keys = Array.from({ length: localStorage.length }, (_, at) => localStorage.key(at))
  const storage = Object.fromEntries(keys.map(key => [key, localStorage.getItem(key)]))
  const events = [...indexedDB.tables.get('events')].map(([key, { bytes, sizes }]) => {
    return [key, { bytes: Buffer.from(bytes).toString('base64'), sizes }]
  })
  note(JSON.stringify({ storage, events }))
}, 25_000)
"""
ALONE = replace(PAIR, members=PAIR.members[:1])
ONLINE = replace(PAIR, disruptions=[])


def record_compressed(model, release, kind, population, habit):
    run = model.run(population, seed=1, module=release or True, habit=habit)
    ((_, text),) = run.journals[0].notes
    path = FOLDER / f"{release or __version__}_{model.version}.{kind}.xz"
    path.write_bytes(lzma.compress(text.encode()))


def main(release: str = "") -> None:
    habit = SAVE + HABIT.replace("EVICTS", json.dumps(not release)) + WATCH_MEMBERS
    FOLDER.mkdir(exist_ok=True)
    for version in VERSIONS:
        model = Model(version)
        run = model.run(PAIR, seed=1, module=release or True, habit=habit)
        record_compressed(model, release, "outbox", ALONE, OUTBOX_HABIT)
        record_compressed(model, release, "photos", ONLINE, SAVE + PHOTOS_HABIT)
        ((_, text),) = run.journals[0].notes
        (FOLDER / f"{release or __version__}_{version}.json").write_text(text + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
