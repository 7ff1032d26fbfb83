"""A device pays for its own rooms, and not for the number of users, in virtual time."""

from dataclasses import replace
from statistics import median

import pytest

from tests.socket.scenes import MODULE, PAIR, PHONE, assert_no_loss, disrupt, list_notes, play
from tests.support.lab.model.habits import AS_ADVISED
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import PORT, SYMMETRIC, Member, Outage
from tests.support.lab.model.runner import RELEASE, Model
from tests.support.lab.model.users import make_users

pytestmark = pytest.mark.full

COUNT_PARTNERS = """
const countPartners = () => core.peers.filter(each => !each.indexed).length
setInterval(() => note(countPartners()), 20_000)"""


def serve(model, population, habit="", **settings):
    habit = f"{{{habit}\n}}{AS_ADVISED}"
    return model.run(population, 1, module=MODULE, habit=habit, **settings)


def at_home(population):
    """Homes meet without guessing ports, which saves CPU time."""
    return replace(population, members=[replace(each, nat=PORT) for each in population.members])


def measure_mb(journals):
    return median(journal.bytes_per_day for journal in journals) / 1e6


@pytest.mark.one_version
def test_the_traffic_of_a_device_does_not_grow_with_the_users(model):
    """The first 7 users are in the same rooms in both runs."""
    few, many = (serve(model, make_users(users)) for users in (7, 24))

    assert measure_mb(many.journals[:7]) < 1.2 * measure_mb(few.journals)
    assert measure_mb(many.journals) < 150
    assert_no_loss(many)


def test_a_shared_member_does_not_merge_two_rooms(model):
    rooms = [["a"]] * 3 + [["a", "b"]] + [["b"]] * 3
    population = replace(make_users(7), members=[Member(PORT, each) for each in rooms])

    run = serve(model, population, COUNT_PARTNERS)

    assert [list_notes(journal)[-1] for journal in run.journals] == [3, 3, 3, 6, 3, 3, 3]
    assert_no_loss(run)


def test_the_strangers_of_an_outage_leave_again(model):
    """rc.8 fires `#join` for them, so the habit sends them direct messages until the final rest.

    Each of those lists its sender again, until the receiver's next heartbeat.
    """
    rooms = [["a"]] * 2 + [["a", "b"]] + [["b"]] * 2
    members = [Member(PORT, each) for each in rooms]
    population = replace(make_users(5), members=members, outages=[Outage(0, 30, 330)], length_s=600)

    run = serve(model, replace(population, rest_s=60), COUNT_PARTNERS)

    assert [list_notes(journal)[-1] for journal in run.journals] == [2, 2, 4, 2, 2]
    assert_no_loss(run)


@pytest.mark.one_version
def test_a_room_of_48_meets_within_a_second(model):
    population = at_home(make_users(48, rooms=0, shared=("lobby",)))

    run = serve(model, replace(population, is_idle=True, length_s=5, metered_s=None))

    assert max(count([run]).meetings_s) < 1


@pytest.mark.one_version
def test_members_complete_a_room_that_is_too_large_for_the_server(model):
    population = replace(at_home(make_users(12, rooms=0, shared=("lobby",))), is_idle=True)

    run = serve(model, population, limits={"introductions": 1, "reference_members": 3})

    assert max(count([run]).meetings_s) < 90


@pytest.mark.parametrize("other", [False, RELEASE])
def test_a_room_may_have_released_copies_and_plain_peers(model, other):
    members = [Member(PORT, ["a"], module=other), Member(PORT, ["a", "b"]), Member(PORT, ["b"])]

    assert_no_loss(serve(model, replace(make_users(6), members=members * 2)))


def test_members_that_leave_together_cost_no_other_member_its_place(model):
    habit = """
    if (['198.18.100.100', '198.18.101.100'].includes(device.address)) {
      setTimeout(() => core.close(), 20_000)
    }"""
    population = replace(make_users(4), members=[Member(PORT)] * 4, is_idle=True)

    *_, third, fourth = serve(model, population, habit).journals

    assert fourth.peer_id not in [peer_id for _, peer_id in third.forgotten]
    assert third.forgotten


def test_the_events_of_a_room_in_another_cluster_arrive(model):
    habit = """
    const other = await peer.subcluster({
      sharedKey: await Encryption.createSharedKey('other'),
      clusterId: await Encryption.createClusterId('other')
    })
    watchMembers(other)
    other.on('hello', value => note(String(value)))
    setTimeout(() => other.emit('hello', device.address), 20_000)"""

    run = play(model, habit, members=[Member(SYMMETRIC, [name]) for name in "ab"], is_idle=True)

    for journal in run.journals:
        assert sorted(list_notes(journal)) == ["198.18.100.100", "198.18.101.100"]


def test_a_server_that_the_program_adds_is_offered_the_whole_cache():
    """Only rc.8 has addIndexedPeer()."""
    start = """
    const peer = await connect(options, entries.slice(0, 2))
    const { peerId, address, port } = entries[2]
    await peer.addIndexedPeer({ peerId, address, port })
    return peer"""
    habit = """
    const { Cache } = await import('socket:network')
    const added = core.peers[2]
    setTimeout(() => {
      peer.on('#send', ({ type, message }, port, address) => {
        const isSummary = type === 7 && address === added.address
        if (isSummary) note(Cache.decodeSummary(message).buckets.some(Boolean))
      })
      peer.sync(added.peerId)
    }, 20_000)"""

    model = Model("0.6.0-rc.8")
    run = play(model, habit, members=[Member(PORT, start=start)], servers=2)

    assert list_notes(run.journals[0])[0]


def test_a_program_keeps_its_callback_for_each_heartbeat(model):
    start = "return connect({ ...options, onInterval: () => note('beat') }, entries)"

    run = play(model, members=[Member(PORT, start=start)], length_s=70, is_idle=True)

    assert len(list_notes(run.journals[0])) >= 3


def test_a_direct_message_reaches_a_member_that_the_peer_has_just_removed(model):
    """The habit removes the member, as a heartbeat does after the member's restart."""
    habit = """
    let member
    room.on('#join', other => (member = other))
    if (device.address === '198.18.100.100') setTimeout(() => {
      core.peers = core.peers.filter(each => each.indexed)
      member.emit('said', 'still there?')
    }, 10_000)"""

    run = play(model, habit, members=[Member(PORT)] * 2, is_idle=True, length_s=12)

    assert run.journals[1].received == ["still there?"]


def test_rc8_compares_its_cache_for_a_relayed_partner_only_on_request():
    habit = """
    let member
    room.on('#join', other => (member = other))
    peer.on('#sync-start', other => other.indexed || note(other.peerId === member?.peerId))
    setTimeout(() => peer.sync(member.peerId), 10_000)"""

    model = Model("0.6.0-rc.8")
    run = play(model, habit)

    assert [list_notes(journal) for journal in run.journals] == [[True]] * 2


def test_a_stream_of_rc8_reaches_each_member_whole_after_another_has_left():
    habit = "setTimeout(() => room.stream('said', 'to all'), 150_000)"
    leaves = [disrupt("restart", 10, 10_000)]
    population = replace(PAIR, members=[PHONE] * 4, disruptions=leaves, is_idle=True, length_s=160)

    model = Model("0.6.0-rc.8")
    run = model.run(population, 1, module=MODULE, habit=habit)

    assert [journal.received for journal in run.journals[1:]] == [["to all"] * 2] * 3
