"""What is emitted is what arrives, in virtual time."""

import pytest

from tests.socket.conversations import HOME
from tests.socket.scenes import SENDER, list_notes, play

pytestmark = pytest.mark.full

# A real Blob is read in real time, so this one only has its shape.
SCRIPT = f"""{SENDER}
const makeFile = (text, readS, size = text.length) => ({{
  [Symbol.toStringTag]: 'File',
  size,
  async arrayBuffer() {{
    await sleep(readS)
    if (!text) throw new DOMException('The file is gone.', 'NotFoundError')
    return new TextEncoder().encode(text).buffer
  }}
}})
const explain = promise => promise.then(() => 'fine', String)
options.sharedKey = sharedKey
const findEmitter = name => ({{ room, peer, member: [...room.peers.values()][0] }})[name]
"""
EMITTERS = ["room", "peer", "member"]


def act(model, habit):
    return play(model, SCRIPT + habit, members=[HOME] * 2, is_idle=True, length_s=20)


@pytest.mark.parametrize("emitter", EMITTERS)
def test_files_arrive_as_their_bytes_in_the_order_of_the_emits(model, emitter):
    habit = f"""
    at(5, async () => {{
      const values = [makeFile('slow', 2), 'text', makeFile('', 1), makeFile('quick', 0.1), [1]]
      const results = values.map(each => sent(findEmitter('{emitter}').emit('said', each)))
      note(await Promise.all(results.map(explain)))
    }})"""

    sender, reader = act(model, habit).journals

    assert reader.received == ["slow", "text", "quick", "[1]"]
    assert list_notes(sender) == [
        ["fine", "fine", "NotFoundError: The file is gone.", *["fine"] * 2]
    ]


@pytest.mark.one_version
def test_sent_waits_for_a_file_that_is_being_read_but_a_position_does_not(model):
    habit = """
    at(5, async () => {
      room.emit('said', makeFile('slow', 3))
      findEmitter('member').emit('said', 'position', { ttl: 100 })
      note(await explain(sent(peer)))
    })"""

    sender, reader = act(model, habit).journals

    assert reader.received == ["position", "slow"]
    assert sender.notes[0][0] > reader.received_ms[1]


@pytest.mark.one_version
def test_a_file_of_more_than_8_mb_is_refused_unread(model):
    habit = "at(5, () => room.emit('said', makeFile('x', 99, 3e9)).catch(({ code }) => note(code)))"

    assert list_notes(act(model, habit).journals[0]) == ["too_large"]


@pytest.mark.parametrize("emitter", EMITTERS)
def test_a_value_that_would_arrive_empty_is_refused(model, emitter):
    habit = f"""
    at(5, async () => {{
      const emit = (...values) => explain(findEmitter('{emitter}').emit('said', ...values))
      note(await emit(new Map([[1, 2]])))
      note(await emit(Promise.resolve('text')))
      note(await emit({{ name: 'cat', photo: new Blob(['x']) }}))
      note(await emit('text', {{ meta: {{ tags: new Set('a') }} }}))
    }})"""

    sender, reader = act(model, habit).journals

    assert [text.partition(" would arrive as {}")[0] for text in list_notes(sender)] == [
        "TypeError: The Map",
        "TypeError: The Promise",
        'TypeError: The Blob in "photo"',
        'TypeError: The Set in "tags"',
    ]
    assert reader.received == []


def test_other_values_arrive_as_json_or_as_their_bytes(model):
    habit = """
    class Point { x = 1 }
    const { buffer } = new TextEncoder().encode('abcdefgh')
    const values = [{}, { at: new Date(0), list: [], more: {} }, null, new Point(), buffer]
    values.push(new DataView(buffer, 1, 2), new Float32Array(buffer, 4), new Uint8Array(buffer, 6))
    at(5, async () => {
      for (const each of values) await room.emit('said', each)
    })"""

    assert act(model, habit).journals[1].received == [
        "{}",
        '{"at":"1970-01-01T00:00:00.000Z","list":[],"more":{}}',
        "null",
        '{"x":1}',
        "abcdefgh",
        "bc",
        "efgh",
        "gh",
    ]
