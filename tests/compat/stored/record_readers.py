"""Records readers in the middle of their week, together with the files of their server.

day 0   OLD is sent
day 1   RECENT is sent, and an hour later each reader visits and saves its place
day 2   MISSED is sent, which includes a photo
"""

import json
import shutil
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

from tests.compat.stored import stage
from tests.compat.stored.weeks import HOUR_S, DatedNode, on_day
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.socket_runtime import make_command
from tests.support.wire.reference import VERSIONS

LANGUAGES = "python", "nodejs"
OLD, RECENT, MISSED = ["old"], ["recent"], ["missed", "photo", "last"]
SIZES = {"photo": 3000}
SOCKET_PROGRAM = """
const { module, nodes, timeS, saved, texts, sizes } = REQUEST
const realNow = Date.now
const shiftMs = 1000 * timeS - realNow()
Date.now = () => realNow() + shiftMs
const items = new Map(Object.entries(saved.storage ?? {}))
const localStorage = {
  get length() { return items.size },
  key: at => [...items.keys()][at] ?? null,
  getItem: key => items.get(key) ?? null,
  setItem: (key, text) => void items.set(key, String(text)),
  removeItem: key => void items.delete(key)
}
Object.defineProperty(globalThis, 'localStorage', { value: localStorage })
const { Encryption, sha256 } = await import('socket:network')
const { caughtUp, connect, sent } = await import(module)

const signingKeys = await Encryption.createKeyPair(texts ? 'writer' : 'reader')
const peerId = await Encryption.createId(texts ? undefined : 'reader')
const clusterId = await sha256('rooms', { bytes: true })
const peer = await connect({ ...(saved.state ?? { peerId, clusterId }), signingKeys }, nodes)
const room = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('socket') })
const delivered = []
peer.on('#error', ({ code }) => delivered.push(`#${code}`))
room.on('news', value => delivered.push(String(value).trimEnd()))
await caughtUp(room)
for (const text of texts ?? []) await sent(room.emit('news', text.padEnd(sizes[text])))
await new Promise(resolve => setTimeout(resolve, 2000)) // for further events, and the storage

const { peers, ...state } = await (peer.getState ?? peer.state)()
state.config = { ...state.config, signingKeys: undefined, sharedKey: undefined }
const result = JSON.stringify({ delivered, state, storage: Object.fromEntries(items) })
process.stdout.write(result, () => process.exit())
"""


def run_socket_program(node, release, version, time_s, saved=None, texts=None):
    """Returns what its handler has got, and its `state` and `storage` at the end."""
    module = str(release.source / "examples/socket-relay.js")
    request = {"module": module, "nodes": node.query("info"), "timeS": time_s}
    request |= {"saved": saved or {}, "texts": texts, "sizes": SIZES}
    command = make_command(version, SOCKET_PROGRAM.replace("REQUEST", json.dumps(request)))
    return json.loads(subprocess.check_output(command, timeout=DEADLINE_S))


def run_client(node, application, time_s, plan, **options):
    """Returns what its listeners have got."""
    client = {"peers": node.query("info"), **options}
    plan = [["week", *step] for step in plan]
    return application.request("follow", time_s=time_s, client=client, plan=plan)["delivered"][
        "week"
    ]


def send(release, node, time_s, texts):
    node.boot(release, time_s)
    emits = [["emit", text, SIZES.get(text, 0)] for text in texts]
    run_client(node, stage.Application("python", release, None), time_s, [*emits, ["flush"]])
    run_socket_program(node, release, VERSIONS[0], time_s, texts=texts)
    node.end()


def visit(release, node, time_s, folder):
    node.boot(release, time_s)
    for language in LANGUAGES:
        application = stage.Application(language, release, folder)
        assert run_client(node, application, time_s, [["receive", 1]], state=language) == RECENT
    for version in VERSIONS:
        result = run_socket_program(node, release, version, time_s)
        assert result.pop("delivered") == OLD + RECENT
        (folder / f"{version}.json").write_text(json.dumps(result))
    node.end()


def record_readers(release, target):
    with tempfile.TemporaryDirectory() as name, closing(DatedNode("")) as node:
        send(release, node, on_day(0), OLD)
        send(release, node, on_day(1), RECENT)
        visit(release, node, on_day(1) + HOUR_S, Path(name))
        send(release, node, on_day(2), MISSED)
        node.save_files(Path(name, "server"))
        shutil.make_archive(target, "xztar", name)
