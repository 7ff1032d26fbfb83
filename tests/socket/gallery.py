"""A scene in which Ann emits photos, and Bob has the guide's gallery or a plain handler."""

from tests.socket.scenes import list_notes
from tests.socket.visits import play_visits
from tests.support.lab.model.runner import Cores

PHOTO_BYTES = 300_000
# Each photo counts its bytes in a cycle from its own number, so a misplaced fragment shows.
MAKE_PHOTO = """
const CYCLE = Buffer.from(Array.from({ length: 502 }, (_, at) => at % 251))
const makePhoto = (n, size) => Buffer.allocUnsafe(size).fill(CYCLE.subarray(n, n + 251))
"""
ANN = f"""{MAKE_PHOTO}
const emitPhoto = (n, size = {PHOTO_BYTES}, to = room) =>
  to.emit('photo', makePhoto(n, size), {{ meta: {{ n, preview: 'p'.repeat(600) }} }})
const emitPhotos = async (count, size, to) => {{
  for (let n = 0; n < count; n++) await sent(emitPhoto(n, size, to))
}}
"""
# `device.tiles` is Bob's store. `say` notes a value, and `measure` notes a named figure.
BOB = f"""{MAKE_PHOTO}
const {{ Packet }} = await import('socket:network')
const [startMs, startBytes] = [device.startedMs ?? Date.now(), device.receivedBytes]
const say = value => note([start, value])
const measure = (name, value) => note(['figure', [name, value]])
const describe = bytes => makePhoto(bytes[0], bytes.length).equals(bytes) ? bytes[0] : 'spoilt'
const tiles = (device.tiles ??= [])
const showTiles = () => room.on('photo', async (bytes, {{ id, size, meta, verified }}) => {{
  if (verified) tiles.push({{ id, size, meta, bytes }})
}}, {{ onDemand: true }})
const showPhotos = (emitter = room) => emitter.on('photo', async bytes => say(describe(bytes)))
const name = error => (error.name === 'AbortError' ? error.name : error.code)
const open = (tile, options) => download(room, tile.id, options).then(describe, name)
const isRequest = ({{ type, usr1 }}) => type === 7 && usr1.length === 1 && usr1[0] === 8
let requests = 0
peer.on('#send', packet => (requests += isRequest(packet)))
const countStored = () => indexedDB.tables.get('fragments').size
"""


def play_gallery(model, ann, bob, starts_s=(20,), *, line="", settings="{}", **changes):
    """`line` runs at each of Bob's starts, before he connects."""
    start = f"device.startedMs = Date.now()\n{line}\nreturn connect(options, entries, {settings})"
    changes = {"cores": Cores({"cache_max_bytes": 200_000_000})} | changes
    return play_visits(model, ANN + ann, BOB + bob, starts_s, start, **changes)


def list_said(run):
    """What Bob has said, by start."""
    said = {}
    for start, value in list_notes(run.journals[1]):
        if start != "figure":
            said.setdefault(start, []).append(value)
    return said


def list_figures(run, name):
    figures = [value for start, value in list_notes(run.journals[1]) if start == "figure"]
    return [value for its_name, value in figures if its_name == name]
