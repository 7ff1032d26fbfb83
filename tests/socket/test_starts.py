"""Programs start from what they have stored, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.scenes import (
    FROM_SAVED_STATE,
    PHONE,
    assert_no_loss,
    disrupt,
    list_notes,
    play,
)
from tests.support.lab.model.populations import PORT, Member
from tests.support.lab.model.runner import Model

pytestmark = pytest.mark.full

# IndexedDB stores a structured clone, in which a Buffer becomes a plain Uint8Array.
FROM_STORED_OPTIONS = "return connect(structuredClone(options), entries)"
# Unlike a reload, the end of a program frees its ports, so it returns at the same endpoint.
REOPENED = f"if (earlier) {{ device.sockets.clear(); await sleep(3) }}{FROM_SAVED_STATE}"
HOME = Member(PORT)
NOTE_PORTS = "note([core.socket, core.probeSocket].map(socket => socket.address().port))"
PORTS = [20001, 20002]


def test_members_that_start_from_stored_options_meet_and_talk(model):
    run = play(model, members=[replace(PHONE, start=FROM_STORED_OPTIONS)] * 2)

    assert_no_loss(run)
    assert run.errors == []


def test_a_page_that_reloads_twice_starts_from_its_saved_state_and_warns(model):
    members = [replace(PHONE, start=FROM_SAVED_STATE), PHONE]
    reloads = [disrupt("restart", 15), disrupt("restart", 50)]

    run = play(model, NOTE_PORTS, members=members, disruptions=reloads, length_s=90)

    assert len({port for ports in list_notes(run.journals[0]) for port in ports}) == 6
    assert_no_loss(run)
    assert run.warnings
    assert all("port" in warning for warning in run.errors)


@pytest.mark.parametrize("member", [PHONE, HOME], ids=["phones", "homes"])
def test_a_program_that_reopens_at_its_old_endpoint_meets_its_partner_in_each_room(model, member):
    partner = replace(member, rooms=["first", "second"])
    members = [replace(partner, start=REOPENED), partner]
    restarts = [disrupt("restart", 15), disrupt("restart", 42)]

    run = play(model, NOTE_PORTS, members=members, disruptions=restarts, length_s=70)

    assert len({port for ports in list_notes(run.journals[0]) for port in ports}) == 2
    assert_no_loss(run)
    assert run.errors == []


def test_a_program_that_reopens_with_its_ports_is_a_new_arrival_for_both(model):
    members = [replace(HOME, start=REOPENED), HOME]

    run = play(model, members=members, disruptions=[disrupt("restart", 15)], is_idle=True)

    assert [(len(each.joins), len(each.leaves)) for each in run.journals] == [(2, 0), (2, 1)]


def test_events_that_a_saved_state_has_not_published_arrive_after_the_next_start(model):
    members = [replace(PHONE, start=FROM_SAVED_STATE), PHONE]
    habit = "if (!device.hasEmitted) setTimeout(() => room.emit('said', core.peerId), 20_000)"
    disruptions = [disrupt("disconnect", 15, 20), disrupt("restart", 25)]
    habit += "\ndevice.hasEmitted = true"

    run = play(model, habit, members=members, disruptions=disruptions, is_idle=True, length_s=45)

    first, second = run.journals
    assert second.received.count(first.peer_id) == 1


@pytest.mark.parametrize("taken", [[], PORTS[:1], PORTS[1:]], ids=["none", "main", "probe"])
def test_only_a_taken_port_is_replaced(model, taken):
    start = f"""
    for (const port of {taken}) device.sockets.set(port, () => false)
    const [port, probeInternalPort] = {PORTS}
    return connect(earlier ? {{ ...options, port, probeInternalPort }} : options, entries)"""
    members = [replace(PHONE, start=start), PHONE]

    run = play(model, NOTE_PORTS, members=members, disruptions=[disrupt("restart", 1)])

    _, ports = list_notes(run.journals[0])
    assert [port for port in PORTS if port not in ports] == taken
    assert len(run.warnings) == len(taken)
    assert_no_loss(run)


def test_two_calls_at_once_with_the_same_options_list_no_public_server(model):
    start = "return (await Promise.all([1, 2].map(() => connect(options, entries))))[1]"
    habit = "note([...new Set(core.peers.map(other => other.address))])"

    run = play(model, habit, members=[replace(PHONE, start=start)], is_idle=True, length_s=1)

    assert list_notes(run.journals[0]) == [["198.51.100.1"]]


@pytest.mark.parametrize("calls", [2, 3])
def test_calls_in_one_tick_share_one_peer_in_0_5_4(calls):
    start = f"""
    const starts = Array.from({{ length: {calls} }}, () => connect({{ ...options }}, entries))
    const peers = await Promise.all(starts)
    note([new Set(peers).size, device.sockets.size])
    return peers[0]"""

    model = Model("0.5.4")
    run = play(model, members=[replace(PHONE, start=start)] * 2)

    assert [list_notes(member) for member in run.journals] == [[[1, 2]]] * 2
    assert_no_loss(run)
    assert run.errors == []


def test_a_call_that_fails_does_not_hold_up_the_next(model):
    start = """
    connect(undefined, entries).catch(error => note(error.name))
    return connect(options, entries)"""

    run = play(model, members=[replace(PHONE, start=start), PHONE])

    assert list_notes(run.journals[0]) == ["TypeError"]
    assert_no_loss(run)


def test_twenty_rooms_cause_no_warning_about_a_leak(model):
    """The peer adds a listener of `#ready` for each room."""
    member = replace(PHONE, rooms=[f"room {number}" for number in range(20)])

    run = play(model, members=[member], is_idle=True, length_s=5)

    assert run.warnings == []
