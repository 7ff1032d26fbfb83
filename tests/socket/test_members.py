"""Socket's own calls for a room, with nothing but connect(), in virtual time."""

import itertools
from collections import Counter
from dataclasses import replace

import pytest

from tests.socket.cases import mark_long
from tests.socket.scenes import FROM_SAVED_STATE, PHONE, assert_no_loss, disrupt, list_notes, play
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import ADDRESS, PORT, SYMMETRIC, Member, Outage
from tests.support.lab.model.runner import RELEASE
from tests.support.lab.nat import NatKind

pytestmark = pytest.mark.full

HOME = Member(PORT)
MIXED = [Member(nat) for nat in (PORT, SYMMETRIC, ADDRESS, SYMMETRIC, NatKind.FULL_CONE)]
# As in Socket's guide. The listener is a new function each time.
GREET = """
room.on('#join', member => {
  member.on('hello', () => note(`hello of ${member.peerId}`))
  member.emit('hello', 'hi')
})"""
LISTEN_TO_MEMBERS = """
room.on('#join', member => member.on('said', value => note([member.peerId, String(value)])))"""
NOTE_ROSTER = "setInterval(() => note(room.peers.size), 10_000)"
FOR_EVER_S = 10_000


def enter(members, *rooms):
    return [replace(member, rooms=rooms) for member in members]


def list_turns(journal, other, room="room"):
    """Returns the member's `#join` and `#leave` in their order."""
    joins = [(at_ms, 1, "join") for at_ms, *rest in journal.joins if rest == [room, other.peer_id]]
    leaves = [(ms, 0, "leave") for ms, *rest in journal.leaves if rest == [room, other.peer_id]]
    return [name for *_, name in sorted(joins + leaves)]


def count_greetings(run):
    return [
        list_notes(journal).count(f"hello of {other.peer_id}")
        for journal, other in itertools.permutations(run.journals, 2)
    ]


def test_each_event_and_message_of_two_rooms_reaches_both_kinds_of_listener_once(model):
    members = enter([HOME, PHONE, PHONE], "a", "b")

    run = play(model, LISTEN_TO_MEMBERS, members=members, length_s=100, every_s=5)

    assert_no_loss(run)
    assert (count([run]).repeats, run.errors) == (0, [])
    for journal, other in itertools.permutations(run.journals, 2):
        heard = Counter(text for sender, text in list_notes(journal) if sender == other.peer_id)
        late = [text for at_ms, *_, text in other.sent if at_ms > run.start_ms + 10_000]
        assert [heard[text] for text in late] == [1] * len(late)
        assert all(text.startswith(other.peer_id[:8]) for text in heard)
        assert [list_turns(journal, other, room) for room in "ab"] == [["join"]] * 2


@pytest.mark.parametrize("loss", [pytest.param(0, marks=pytest.mark.long), 0.05])
def test_a_greeting_in_the_handler_of_join_arrives_once_in_each_room(model, loss):
    members = enter(MIXED, "a", "b")

    run = play(model, GREET, members=members, is_idle=True, length_s=100, loss=loss)

    assert count_greetings(run) == [2] * 20


@pytest.mark.parametrize("members", [[HOME] * 2, [PHONE] * 2, [HOME, PHONE], [PHONE, HOME]])
@pytest.mark.parametrize("pause_s", [0, pytest.param(20, marks=pytest.mark.long)])
def test_a_restart_is_a_leave_and_then_a_join(model, members, pause_s):
    restart = disrupt("restart", 20, pause_s)

    run = play(model, GREET, members=enter(members, "a", "b"), disruptions=[restart], length_s=60)

    restarted, other = run.journals
    assert [list_turns(other, restarted, room) for room in "ab"] == [["join", "leave", "join"]] * 2
    assert count_greetings(run) == [4, 4]


@pytest.mark.parametrize("member", [HOME, PHONE], ids=["home", "phone"])
def test_after_a_restart_a_member_joins_a_room_only_when_it_opens_it(model, member):
    """A saved state keeps the ports, so the server still has the rooms of the last start."""
    members = [replace(member, start=f"device.sockets.clear(){FROM_SAVED_STATE}"), member]
    habit = f"""
    const opensS = device.hasStarted ? 150 : 0
    device.hasStarted = true
    setTimeout(async () => {{
      const room = await peer.subcluster({{ sharedKey: await Encryption.createSharedKey('b') }})
      {GREET}
    }}, 1000 * opensS)"""
    restart = disrupt("restart", 20, 5)

    run = play(model, habit, members=members, disruptions=[restart], is_idle=True, length_s=190)

    assert count_greetings(run) == [2, 2]


@pytest.mark.parametrize("members", [[HOME] * 3, [PHONE] * 3])
def test_a_member_that_quits_leaves_within_100_s_and_for_good(model, members):
    quits = disrupt("restart", 20, FOR_EVER_S)

    run = play(model, NOTE_ROSTER, members=members, disruptions=[quits], is_idle=True, length_s=420)

    gone, one, other = run.journals
    ((left_ms, *_),) = one.leaves
    assert left_ms - gone.absences[0][0] < 101_000
    assert (list_turns(one, gone), list_turns(one, other)) == (["join", "leave"], ["join"])
    assert list_notes(one)[-1] == 1


@pytest.mark.parametrize("members", [[HOME] * 2, [PHONE] * 2])
def test_both_greet_again_after_a_long_sleep_and_lose_nothing(model, members):
    sleeps = [disrupt("sleep", 20), disrupt("sleep", 100)]  # each takes 90 s
    scene = {"members": enter(members, "a", "b"), "disruptions": sleeps}

    run = play(model, GREET, length_s=230, every_s=5, **scene)

    assert_no_loss(run)
    assert count_greetings(run) == [4, 4]


@pytest.mark.parametrize(
    "mishaps",
    [
        {"disruptions": [disrupt("changeNetwork", 60)]},
        {"outages": [Outage(0, from_s=60, until_s=300)]},
        {"mapping_s": 10},
    ],
    ids=["move", "outage", "forgetful NATs"],
)
def test_idle_members_stay_listed(model, mishaps):
    run = play(model, members=[HOME, PHONE, PHONE], is_idle=True, length_s=480, **mishaps)

    assert [(len(each.joins), each.leaves) for each in run.journals] == [(2, [])] * 3


@pytest.mark.parametrize("module", [RELEASE, False])
@pytest.mark.parametrize("nat", [pytest.param(PORT, marks=pytest.mark.long), SYMMETRIC])
def test_another_program_is_greeted_at_each_start_and_leaves_when_it_quits(model, module, nat):
    habit = """
    room.on('hello', () => note('hello'))
    if (module === true) room.on('#join', member => member.emit('hello', 'hi'))"""
    members = [Member(nat, module=module), Member(nat)]
    mishaps = [disrupt("restart", 300, 5), disrupt("restart", 360, FOR_EVER_S)]

    run = play(model, habit, members=members, disruptions=mishaps, is_idle=True, length_s=800)

    older, newer = run.journals
    assert list_turns(newer, older) == ["join", "leave"] * 2
    assert list_notes(older) == ["hello"] * 2


@pytest.mark.parametrize("module", [RELEASE, False])
def test_another_program_exchanges_events_and_messages(model, module):
    members = [replace(HOME, module=module), HOME, replace(PHONE, module=module), PHONE]

    run = play(model, members=members, length_s=60, every_s=5)

    assert_no_loss(run)
    assert (count([run]).repeats, run.errors) == (0, [])


def test_a_listener_that_comes_late_still_gets_the_join(model):
    habit = """
    room.removeAllListeners('#join')
    setTimeout(() => room.on('#join', () => note('join')), 15_000)"""

    run = play(model, habit, is_idle=True)

    assert [list_notes(each) for each in run.journals] == [["join"]] * 2


@pytest.mark.one_version
def test_the_map_of_watch_members_keeps_those_who_have_left(model):
    habit = """
    const members = watchMembers(room)
    room.on('#leave', member => note([members.get(member.peerId) === member, room.peers.size]))"""

    run = play(model, habit, disruptions=[disrupt("restart", 10, FOR_EVER_S)], length_s=120)

    assert list_notes(run.journals[1]) == [[True, 0]]


@pytest.mark.parametrize("seed", [0, *mark_long(1, 2)])
def test_phones_of_two_linked_servers_meet_in_a_second_room(model, seed):
    habit = f"""
    setTimeout(async () => {{
      const room = await peer.subcluster({{ sharedKey: await Encryption.createSharedKey('b') }})
      {GREET}
    }}, 20_000 + 20_000 * Math.random())"""
    lists = "entries.slice(0, 2)", "entries.slice(2)"
    members = [replace(PHONE, start=f"return connect(options, {names})") for names in lists]

    run = play(model, habit, members=members, servers=2, seed=seed, is_idle=True, length_s=110)

    assert count_greetings(run) == [1, 1]


def test_40_rooms_cause_no_warning(model):
    members = enter([PHONE] * 2, *(f"room {number}" for number in range(40)))

    run = play(model, members=members, is_idle=True, length_s=10)

    assert ([len(each.joins) for each in run.journals], run.errors) == ([40, 40], [])
