"""Habits and judges for the tests of direct messages."""

import itertools

from tests.socket.scenes import play
from tests.support.lab.model.populations import PORT, Member

HOME = Member(PORT)
FOR_EVER_S = 10_000
# Introductions lose the mark that postpones a punch, as if the partner's module were older.
PUNCH_AT_ONCE = "peer.on('#data', packet => packet.type === 3 && (packet.usr4 = Buffer.alloc(1)))\n"
NO_EVENTS = "room.emit = () => {}\n"
# In its first start, the first member runs each action of `at()` with its partner's object.
# `tell()` emits and notes the outcome of sent(). All note what they hear, and each `#error`.
SCRIPT = """
const isSender = device.address === '198.18.100.100'
const isFirstStart = !device.hasStarted
device.hasStarted = true
let partner
room.on('#join', member => (partner = member))
const at = (second, action) => isSender && isFirstStart && setTimeout(action, 1000 * second)
const tell = async (text, options) => {
  const outcome = await sent(partner.emit('told', text, options)).catch(error => error.code)
  note(['outcome', text.slice(0, 20), outcome ?? 'confirmed'])
}
room.on('told', value => note(['heard', String(value.subarray(0, 20)), value.length]))
peer.on('#error', ({ code, peerId }) => note(['error', code, peerId]))
"""


def cut_direct_paths(from_s, until_s=FOR_EVER_S):
    return f"""{{
    const send = device.send.bind(device)
    const lose = (...datagram) => datagram[3].startsWith('198.18.') || send(...datagram)
    setTimeout(() => (device.send = lose), {1000 * from_s})
    setTimeout(() => (device.send = send), {1000 * until_s})
    }}"""


def play_punched(model, habit, has_punched, **scene):
    """Returns the first run whose punch succeeds. Port guessing is random, and can miss."""
    runs = (play(model, habit, seed=seed, **scene) for seed in range(3, 9))
    run = next(filter(has_punched, runs), None)
    assert run, "all six punches have missed"
    return run


def list_noted(journal, kind):
    """Returns the values of one kind of SCRIPT's notes, each with its time at the end."""
    return [(*values, at_ms) for at_ms, (name, *values) in journal.notes if name == kind]


def list_heard(journal):
    return [text for text, *_ in list_noted(journal, "heard")]


def map_outcomes(journal):
    return {text: outcome for text, outcome, _ in list_noted(journal, "outcome")}


def list_delays_ms(run, from_s=0):
    """Asserts that each direct message came once and in order, and returns how long each took."""
    delays_ms = []
    for sender, receiver in itertools.permutations(run.journals, 2):
        met_ms = next(at_ms for at_ms, _, peer_id in sender.joins if peer_id == receiver.peer_id)
        from_ms = max(met_ms, run.start_ms + 1000 * from_s)
        sent_ms = {text: ms for ms, way, _, text in sender.sent if way == "send" and ms > from_ms}
        arrivals = zip(receiver.received, receiver.received_ms, strict=True)
        arrivals = [(text, at_ms) for text, at_ms in arrivals if text in sent_ms]
        assert [text for text, _ in arrivals] == list(sent_ms)
        delays_ms += [at_ms - sent_ms[text] for text, at_ms in arrivals]
    assert delays_ms
    return delays_ms


def assert_promise(run):
    list_delays_ms(run)
    assert [each.errors for each in run.journals] == [[]] * len(run.journals)
    assert run.errors == []
