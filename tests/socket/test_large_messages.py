"""Messages that need several packets arrive once and whole, in virtual time."""

import json

import pytest

from tests.socket.scenes import PHONE, list_notes, play

pytestmark = pytest.mark.full


@pytest.mark.parametrize("size", [100, 1000, 5000])
def test_each_handler_gets_an_event_once_and_whole(model, size):
    habit = f"""
    await room.on('large', value => note(value?.length ?? 'a part'))
    setTimeout(() => room.emit('large', 'x'.repeat({size})), 5000)"""

    run = play(model, habit, is_idle=True, length_s=10)

    assert [list_notes(each) for each in run.journals] == [[size, size]] * 2
    assert run.errors == []


@pytest.mark.parametrize(("receiver", "senders"), [("room", 3), ("member", 2)])
def test_large_messages_of_the_same_size_and_millisecond_stay_apart(model, receiver, senders):
    habit = f"""
    const members = new Map()
    room.on('#join', member => members.set(member.peerId, member))
    await room.on('large', (value, packet) => note(`${{packet.meta.name}} ${{value?.length}}`))
    function send(name) {{
      const receivers = {{ room: [room], member: members.values() }}.{receiver}
      for (const each of receivers) each.emit('large', name.repeat(2000), {{ meta: {{ name }} }})
    }}
    setTimeout(() => ['a', 'a', 'b'].forEach(send), 8000)"""

    run = play(model, habit, members=[PHONE] * 3, is_idle=True, length_s=15)

    expected = sorted(f"{name} 2000" for name in "aab" * senders)
    assert [sorted(list_notes(each)) for each in run.journals] == [expected] * 3


def emit_with_meta(model, meta):
    """`meta` is an expression of JavaScript."""
    habit = f"""
    await room.on('large', (_value, {{ meta }}) => note(meta.title ?? meta))
    const emit = () => room.emit('large', 'x'.repeat(3000), {{ meta: {meta} }})
    setTimeout(emit, 5000)"""
    return play(model, habit, is_idle=True, length_s=10)


@pytest.mark.parametrize("size", [883, 884, 940])
def test_a_meta_that_nearly_fills_the_first_fragment_arrives(model, size):
    run = emit_with_meta(model, json.dumps({"title": "x" * size}))

    assert [list_notes(each) for each in run.journals] == [["x" * size] * 2] * 2
    assert run.errors == []


def test_emit_rejects_a_meta_that_does_not_fit(model):
    habit = """
    const meta = { title: 'x'.repeat(945) }
    room.emit('large', 'x'.repeat(3000), { meta }).catch(({ code }) => note(code))"""

    run = play(model, habit, is_idle=True, length_s=5)

    assert list_notes(run.journals[0]) == ["too_large"]


@pytest.mark.parametrize(
    ("meta", "expected"),
    [
        ("['a', 'b']", ["a", "b"]),
        ("({ toJSON: () => ['a', 'b'] })", ["a", "b"]),
        ("new (class { toJSON() { return { title: 'hi' } } })()", "hi"),
    ],
    ids=["list", "list from toJSON", "class with toJSON"],
)
def test_a_meta_that_is_no_plain_object_keeps_its_content(model, meta, expected):
    run = emit_with_meta(model, meta)

    assert [list_notes(each) for each in run.journals] == [[expected] * 2] * 2


@pytest.mark.parametrize("receiver", ["room", "member"])
def test_a_meta_that_is_not_ascii_arrives(model, receiver):
    habit = f"""
    await room.on('large', (_value, {{ meta }}) => note(meta.title))
    const emit = to => to.emit('large', 'x'.repeat(3000), {{ meta: {{ title: 'café 猫' }} }})
    room.on('#join', member => emit({receiver}))"""

    run = play(model, habit, is_idle=True, length_s=10)

    copies = 2 if receiver == "room" else 1
    assert [list_notes(each) for each in run.journals] == [["café 猫"] * copies] * 2
    assert run.errors == []
