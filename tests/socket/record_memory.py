"""Records what the last release's socket-relay.js remembers of its events, in virtual time:

python -m tests.socket.record_memory

Ann emits while Bob is away. When he returns, he has handlers for DELIVERED, and none for OWED. For
each of PROGRAMS, the recording has his storage and his saved state, and the packets of all events.
"""

import json
import lzma

from srpnode.core.access_settings import AccessSettings
from tests.socket.days import AgedServers
from tests.socket.scenes import ANN, BOB, DRAW_ID, PRIVATE
from tests.socket.visits import list_heard, play_visits
from tests.support.base.needs import ROOT
from tests.support.lab.model.runner import RELEASE, Model
from tests.support.wire.reference import VERSIONS

FOLDER = ROOT / "tests/compat/stored/socket"
DELIVERED = ["line 1", "line 2", "photo", "command"]
OWED = ["waiting line 1", "waiting line 2", "waiting photo", "waiting command"]
KEEP_BOTH = """
options.peerId = await Encryption.createId('bob')
options.signingKeys = await Encryption.createKeyPair('bob')
"""
# What each does before connect(). With a state, it gives connect() `state` as well.
PROGRAMS = {"sample": DRAW_ID, "stored keys": KEEP_BOTH, "token": DRAW_ID, "state": KEEP_BOTH}
EMITTED_S, SAVED_S = 8, 30
EMIT = f"""
at({EMITTED_S}, async () => {{
  for (const [name, texts] of [['heard', {DELIVERED}], ['unheard', {OWED}]]) {{
    for (const text of texts) {{
      const ttl = text.endsWith('command') ? {{ ttl: 2 * 86_400_000 }} : {{}}
      await room.emit(name, text.padEnd(text.endsWith('photo') ? 3000 : 0), ttl)
    }}
  }}
}})"""
LISTEN = "const listen = name => room.on(name, value => note([start, String(value).trimEnd()]))\n"
SAVE = """
const packets = new Map()
peer.on('#data', ({ type, packetId }, _port, _address, data) => {
  if (type === 5) packets.set(packetId.toString('hex'), data.toString('base64'))
})
listen('heard')
if (start) after(8, async () => {
  const { peers, ...state } = await (peer.getState ?? peer.state)()
  state.config = { ...state.config, signingKeys: undefined, sharedKey: undefined }
  const keys = Array.from({ length: localStorage.length }, (_, at) => localStorage.key(at))
  const storage = keys.map(key => [key, localStorage.getItem(key)])
  const segments = [...indexedDB.tables.get('segments')]
  note([start, JSON.stringify({ state, storage, segments, packets: [...packets.values()] })])
})"""
CONNECT = """
const saved = HAS_STATE && earlier && (await (earlier.getState ?? earlier.state)())
const state = saved && structuredClone({ config: saved.config, data: saved.data })
return connect(state ? { ...state, signingKeys: options.signingKeys } : options, entries, { token })
"""


def play(model, program, ann, bob, starts_s, start, *, token=BOB, **changes):
    """As play_visits(), with the server and the start that this one of PROGRAMS needs."""
    is_private = program == "token"
    cores = AgedServers(PRIVATE if is_private else AccessSettings(), {})
    users = {"sender": {"token": ANN}, "reader": {"token": token}} if is_private else {}
    start = PROGRAMS[program] + start
    return play_visits(model, ann, LISTEN + bob, starts_s, start, cores=cores, **users, **changes)


def record(model, program):
    start = CONNECT.replace("HAS_STATE", json.dumps(program == "state"))
    run = play(model, program, EMIT, SAVE, (SAVED_S - 10,), start, module=RELEASE)
    *heard, text = list_heard(run)[1]
    assert sorted(heard) == sorted(DELIVERED)
    recording = json.loads(text)
    return recording if program == "state" else recording | {"state": None}


def main():
    for version in VERSIONS:
        text = json.dumps({program: record(Model(version), program) for program in PROGRAMS})
        (FOLDER / f"{RELEASE}_{version}.memory.xz").write_bytes(lzma.compress(text.encode()))


if __name__ == "__main__":
    main()
