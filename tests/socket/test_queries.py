"""query() reaches the members of the asker's rooms, and their answers return, in virtual time."""

import itertools
from dataclasses import replace

import pytest

from tests.socket.scenes import ANN, BOB, PHONE, Servers, list_notes, play
from tests.support.lab.model.runner import Cores

pytestmark = pytest.mark.full

ASK_ONCE = """
if (!core.hasAsked) {
  core.hasAsked = true
  peer.on('#query', query => note(`query of ${query.from}`))
  const { onQuery } = core
  core.onQuery = query => (onQuery(query), { message: { to: query.from, by: core.peerId } })
  core.onAnswer = answer => note(`answer of ${answer.by}`)
  setTimeout(() => peer.query({ from: core.peerId }), 15_000 + 5000 * Math.random())
}"""
AT_FIRST = replace(PHONE, start="return connect(options, entries.slice(0, 2))")
AT_SECOND = replace(PHONE, start="return connect(options, entries.slice(2))")


def enter(*rooms):
    return replace(PHONE, rooms=rooms)


def assert_only_roommates_exchange(model, **scene):
    run = play(model, ASK_ONCE, is_idle=True, length_s=25, **scene)

    for member, other in itertools.permutations(run.journals, 2):
        notes = list_notes(member)
        shares_room = not {*member.rooms}.isdisjoint(other.rooms)
        assert notes.count(f"query of {other.peer_id}") == shares_room
        assert (f"answer of {other.peer_id}" in notes) == shares_room
    assert run.errors == []


@pytest.mark.parametrize(
    "members",
    [[PHONE] * 2, [enter("a", "b"), enter("a"), *[enter("b")] * 5]],
    ids=["pair", "two rooms"],
)
def test_the_phones_of_a_room_hear_each_others_queries(model, members):
    assert_only_roommates_exchange(model, members=members)


@pytest.mark.parametrize("members", [[PHONE] * 3, [AT_FIRST, AT_SECOND]], ids=["both", "one each"])
def test_queries_reach_the_members_of_linked_servers(model, members):
    assert_only_roommates_exchange(model, members=members, servers=2)


def test_a_query_that_is_not_ascii_arrives(model):
    habit = """
    peer.on('#query', query => note(query.name))
    room.on('#join', () => peer.query({ name: 'Zoë', from: core.peerId }))"""

    run = play(model, habit, is_idle=True, length_s=5)

    assert [list_notes(each) for each in run.journals] == [["Zoë"]] * 2


def test_a_query_that_only_seems_escaped_arrives_unchanged(model):
    habit = """
    peer.on('#query', query => note(query.srpJson))
    room.on('#join', () => peer.query({ srpJson: 'no JSON', from: core.peerId }))"""

    run = play(model, habit, is_idle=True, length_s=5)

    assert [list_notes(each) for each in run.journals] == [["no JSON"]] * 2


def test_queries_reach_plain_peers_in_separate_rooms(model):
    assert_only_roommates_exchange(model, module=False, cores=Cores({"separate_rooms": True}))


def test_queries_reach_the_members_of_a_private_server(model):
    members = [replace(PHONE, token=ANN), replace(PHONE, token=BOB)]
    assert_only_roommates_exchange(model, members=members, cores=Servers())
