"""Today's socket-relay.js opens the states that Socket programs have saved, in virtual time."""

import json
import lzma

import pytest

from tests.compat.stored.record_socket import FOLDER
from tests.support.lab.model.habits import WATCH_MEMBERS
from tests.support.lab.model.populations import SYMMETRIC, Member, Population
from tests.support.lab.model.runner import Model

pytestmark = pytest.mark.full

WITH_STORAGE = sorted({*FOLDER.glob("*.json")} - {*FOLDER.glob("0.1[78].*")})
OPEN = """
const peer = await connect({ ...STATE, signingKeys: options.signingKeys }, entries)
device.isReopened = true
return peer"""
OPEN_STORAGE = """
for (const item of Object.entries(STORAGE)) localStorage.setItem(...item)
return connect({ ...options, peerId: STATE.config.peerId }, entries)"""
OPEN_OUTBOX = """
const { storage, events } = RECORDING
for (const item of Object.entries(storage)) localStorage.setItem(...item)
const decode = ({ bytes, sizes }) => ({ bytes: Buffer.from(bytes, 'base64'), sizes })
indexedDB.tables.set('events', new Map(events.map(([key, value]) => [key, decode(value)])))
return connect(options, entries)"""
NOTE_EVENTS = """
if (device.address === '198.18.100.100') {
  room.on('said', (value, { meta, verified }) => {
    note([String(value).trimEnd(), value.length, verified, meta?.name ?? null])
  })
} else setTimeout(async () => note((await unsent(peer)).own), 15_000)"""
NOTE_SINCE = """
peer.on('#send', ({ type, usr1, message }) => {
  if (type === 7 && usr1[0] === 8) note(message.readUInt32BE(28))
})"""
# The program ignores short summaries, so only the outbox can bring its events to the server.
HABIT = """
if (device.isReopened) {
  core.firewall = ({ type, usr1, message }) => type !== 7 || usr1[0] || message[0] >= 8
} else setTimeout(() => {
  const [{ port, address }] = core.peers
  for (const data of RECEIVED.map(text => Buffer.from(text, 'base64'))) {
    data.writeUInt32BE(1, 11) // a page's packets have used up their hops
    core.send(data, port, address)
  }
}, 5000)
"""


def list_unexpected(run):
    """The server is younger than a recorded visit, so it rightly tells of a gap."""
    return [text for text in run.errors if "events may be missing" not in text]


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_a_saved_state_sends_its_waiting_events_and_knows_the_old_ones(path):
    """Another member gives the server the events that the program had received."""
    release, version = path.stem.split("_")
    recording = json.loads(path.read_text())
    reopened = Member(SYMMETRIC, start=OPEN.replace("STATE", json.dumps(recording["state"])))
    population = Population([reopened, Member(SYMMETRIC)], arrival_s=1, is_idle=True, length_s=20)
    habit = HABIT.replace("RECEIVED", json.dumps(recording["received"])) + WATCH_MEMBERS

    model = Model(version)
    run = model.run(population, seed=2, module=True, habit=habit)

    own, other = (journal.received for journal in run.journals)
    waiting = ["offline"] if release == "0.17.0" else ["dead line", "offline"]
    assert sorted(other) == [*waiting, *(f"old {number}" for number in range(6))]
    assert (own, list_unexpected(run)) == ([], [])


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.photos.xz")), ids=lambda path: path.stem)
def test_of_the_photos_in_a_saved_state_only_the_unfinished_one_arrives(path):
    recording = json.loads(lzma.decompress(path.read_bytes()))
    reopened = Member(SYMMETRIC, start=OPEN.replace("STATE", json.dumps(recording["state"])))
    population = Population([reopened, Member(SYMMETRIC)], arrival_s=1, is_idle=True, length_s=20)
    habit = HABIT.replace("RECEIVED", json.dumps(recording["received"]))
    habit += "room.on('photo', value => note(String(value).trimEnd()))"

    model = Model(path.name.removesuffix(".photos.xz").split("_")[1])
    run = model.run(population, seed=2, module=True, habit=habit)

    own, other = (sorted(value for _, value in each.notes) for each in run.journals)
    assert (own, other) == (["unfinished"], ["unfinished", "whole"])


@pytest.mark.parametrize("source", ["state", "storage"])
@pytest.mark.parametrize("path", WITH_STORAGE, ids=lambda path: path.stem)
def test_a_program_continues_to_read_where_its_last_visit_has_ended(path, source):
    recording = json.loads(path.read_text())
    (times,) = recording["state"]["config"]["srpVisits"].values()
    start = OPEN if source == "state" else OPEN_STORAGE
    for name in "state", "storage":
        start = start.replace(name.upper(), json.dumps(recording[name]))
    population = Population([Member(SYMMETRIC, start=start)], arrival_s=1, is_idle=True, length_s=5)

    model = Model(path.stem.split("_")[1])
    run = model.run(population, seed=2, module=True, habit=NOTE_SINCE)

    assert run.journals[0].notes[0][1] == times["sinceS"] > 0


@pytest.mark.parametrize("path", WITH_STORAGE, ids=lambda path: path.stem)
def test_the_outbox_in_local_storage_is_sent(path):
    recording = json.loads(path.read_text())
    start = OPEN_STORAGE
    for name in "state", "storage":
        start = start.replace(name.upper(), json.dumps(recording[name]))
    members = [Member(SYMMETRIC), Member(SYMMETRIC, start=start)]
    population = Population(members, arrival_s=1, is_idle=True, length_s=10)

    model = Model(path.stem.split("_")[1])
    run = model.run(population, seed=2, module=True, habit=WATCH_MEMBERS)

    assert sorted(run.journals[0].received) == ["dead line", "offline"]
    assert list_unexpected(run) == []


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.outbox.xz")), ids=lambda path: path.stem)
def test_the_outbox_in_indexeddb_is_sent_with_that_in_local_storage(path):
    start = OPEN_OUTBOX.replace("RECORDING", lzma.decompress(path.read_bytes()).decode())
    members = [Member(SYMMETRIC), Member(SYMMETRIC, start=start)]
    population = Population(members, arrival_s=1, is_idle=True, length_s=20)

    model = Model(path.name.removesuffix(".outbox.xz").split("_")[1])
    run = model.run(population, seed=2, module=True, habit=NOTE_EVENTS)

    reader, sender = ([value for _, value in each.notes] for each in run.journals)
    assert reader == [
        ["line", 4, True, None],
        ["command", 7, True, None],
        ["photo", 100_000, True, "photo.jpg"],
    ]
    assert (sender, list_unexpected(run)) == ([0], [])
