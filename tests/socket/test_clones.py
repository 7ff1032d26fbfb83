"""Two running devices with one peer ID: the later one is told, and nobody else ever is."""

from dataclasses import replace

import pytest

from tests.socket.scenes import ANN, PHONE, Servers, disrupt, list_codes, list_notes, play
from tests.support.lab.model.populations import ADDRESS_PER_FLOW, PORT, Member, Outage

pytestmark = pytest.mark.full

HOME = Member(PORT)
TAKEN = ["peer_id_taken"]
IN_TURN = {"arrival_s": 12, "is_idle": True}
# A question is the only pong of this peer that shows traits.
NOTE_QUESTIONS = """
peer.on('#send', ({ type, packetId }) => type === 2 && packetId.includes('srp1') && note('asks'))"""


def share_id(member):
    start = """
    options.peerId = await Encryption.createId('ann')
    return connect(options, entries, { token })"""
    return replace(member, start=start)


@pytest.mark.parametrize("member", [HOME, PHONE], ids=["home", "phone"])
def test_the_later_device_is_told_once_and_within_20_s(model, member):
    members = [share_id(member), HOME, share_id(member)]

    run = play(model, members=members, length_s=200, **IN_TURN)

    assert list_codes(run) == [[], [], TAKEN]
    later = run.journals[2]
    assert later.errors[0][0] - later.started_ms < 20_000


@pytest.mark.one_version
def test_it_is_also_told_on_a_lossy_line_to_a_private_server(model):
    members = [replace(each, token=ANN) for each in (share_id(PHONE), HOME, share_id(PHONE))]

    run = play(model, members=members, cores=Servers(), loss=0.1, length_s=120, **IN_TURN)

    # A lost ping can hand it the ID for a while, and then it is told again.
    assert [sorted(set(codes)) for codes in list_codes(run)] == [[], [], TAKEN]


@pytest.mark.one_version
def test_it_meets_the_members_when_the_first_device_has_quit(model):
    members = [share_id(HOME), HOME, share_id(HOME)]
    quits = disrupt("restart", 60, 10_000)

    run = play(model, members=members, disruptions=[quits], length_s=200, **IN_TURN)

    assert list_codes(run)[2] == TAKEN
    assert [peer_id for *_, peer_id in run.journals[2].joins] == [run.journals[1].peer_id]


@pytest.mark.parametrize("kind", ["restart", "changeNetwork", "changePorts", "reboot", "sleep"])
@pytest.mark.parametrize("member", [HOME, PHONE], ids=["home", "phone"])
def test_a_device_is_not_taken_for_its_own_clone(model, member, kind):
    mishaps = [disrupt(kind, at_s) for at_s in (10, 12, 15, 19, 25, 60, 61)]

    run = play(model, members=[member, HOME], disruptions=mishaps, loss=0.05, length_s=200)

    assert not any("peer_id_taken" in codes for codes in list_codes(run))


@pytest.mark.one_version
@pytest.mark.parametrize(
    "scene",
    [
        {"members": [Member(ADDRESS_PER_FLOW), HOME]},
        {"mapping_s": 10},
        {"outages": [Outage(0, from_s=20, until_s=200)]},
    ],
    ids=["several addresses", "forgetful NATs", "outage"],
)
def test_a_difficult_network_is_not_taken_for_a_clone(model, scene):
    run = play(model, is_idle=True, length_s=300, **scene)

    assert not any("peer_id_taken" in codes for codes in list_codes(run))


def test_only_a_device_that_no_room_lists_asks_the_server(model):
    members = [share_id(HOME), PHONE, HOME, share_id(PHONE)]

    run = play(model, NOTE_QUESTIONS, members=members, length_s=120, **IN_TURN)

    assert [len(list_notes(each)) for each in run.journals] == [0, 0, 0, 3]
