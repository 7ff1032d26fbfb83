"""Today's socket-relay.js knows which events a release has delivered, and which ones it owes."""

import json
import lzma

import pytest

from tests.socket.record_memory import (
    DELIVERED,
    EMITTED_S,
    FOLDER,
    OWED,
    PROGRAMS,
    SAVED_S,
    play,
)
from tests.socket.scenes import BOB, list_codes
from tests.socket.visits import list_heard
from tests.support.lab.model.runner import Model

RECORDINGS = sorted(FOLDER.glob("*.memory.xz"))
pytestmark = [
    pytest.mark.full,
    pytest.mark.parametrize("path", RECORDINGS, ids=lambda path: path.stem),
]

RETURNS_S = 50, 60, 70
# Ann gives the server the recorded packets, whose hops a page has used up.
UPLOAD = """
at(UPLOADED_S, () => {
  const [{ port, address }] = core.peers.filter(each => each.indexed)
  for (const data of PACKETS.map(text => Buffer.from(text, 'base64'))) {
    data.writeUInt32BE(1, 11)
    core.send(data, port, address)
  }
})
at(45, () => room.emit('heard', 'new'))"""
OPEN = """
const { storage, segments, state: recorded } = RECORDING
if (device.starts === 1) {
  localStorage.wipe()
  for (const item of storage) localStorage.setItem(...item)
  indexedDB.tables.set('segments', new Map(segments))
}
const saved = recorded && device.starts > 1 && (await (earlier.getState ?? earlier.state)())
const state = saved ? structuredClone({ config: saved.config, data: saved.data }) : recorded
const given = state && device.starts ? { ...state, signingKeys: options.signingKeys } : options
return connect(given, entries, { token })"""


def upgrade(path, program, bob, uploaded_s=EMITTED_S, token=BOB):
    """Returns what Bob gets in each start. His device has the recording from the start 1 on.

    The seed sets the model's clock, so it has to be that of the recording.
    """
    recording = json.loads(lzma.decompress(path.read_bytes()))[program]
    ann = UPLOAD.replace("UPLOADED_S", str(uploaded_s))
    ann = ann.replace("PACKETS", json.dumps(recording.pop("packets")))
    start = OPEN.replace("RECORDING", json.dumps(recording))
    model = Model(path.name.removesuffix(".memory.xz").split("_")[1])

    run = play(model, program, ann, bob, RETURNS_S, start, token=token)

    assert list_codes(run) == [[], []]
    return {start: sorted(texts) for start, texts in list_heard(run).items()}


@pytest.mark.parametrize("uploaded_s", [EMITTED_S, SAVED_S + 5], ids=["same server", "refilled"])
@pytest.mark.parametrize("program", PROGRAMS)
def test_only_the_owed_and_the_new_events_come_and_each_once(path, program, uploaded_s):
    """A refilled server lists all events as new, so only their marks keep them from repeating."""
    heard = upgrade(path, program, "listen('heard'); listen('unheard')", uploaded_s)

    assert heard == {1: sorted([*OWED, "new"])}


@pytest.mark.parametrize("program", PROGRAMS)
def test_the_owed_events_wait_for_a_later_start_with_their_handler(path, program):
    heard = upgrade(path, program, "listen('heard'); if (start > 1) listen('unheard')")

    assert heard == {1: ["new"], 2: sorted(OWED)}


def test_another_user_of_the_device_gets_all_events_and_the_first_keeps_his_memory(path):
    token = "return mint(device.starts === 1 ? 'carol' : 'bob', 3600)"

    heard = upgrade(path, "token", "listen('heard'); listen('unheard')", token=token)

    assert heard == {1: sorted([*DELIVERED, *OWED, "new"]), 2: sorted([*OWED, "new"])}
