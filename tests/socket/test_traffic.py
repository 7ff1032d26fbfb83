"""A settled device needs few bytes, and nothing is later or less sure for it. In virtual time."""

from statistics import median

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.scenes import (
    EVENTS_ONLY,
    PHONE,
    RESTART,
    SETTLED_S,
    Servers,
    assert_no_loss,
    disrupt,
    list_notes,
    play,
)
from tests.support.lab.model.populations import ADDRESS, PORT, Member, Outage
from tests.support.lab.model.runner import RELEASE, Cores

pytestmark = pytest.mark.full

HOME = Member(PORT)
ROOM = [HOME, HOME, PHONE, Member(ADDRESS)]
TALK = {"every_s": 10, "turns_per_publish": 1, "length_s": SETTLED_S + 60}
COUNT_COPIES = f"""
let copies = 0
const count = ({{ type }}, _port, from) => (copies += type === 5 && from.startsWith('198.18.'))
setTimeout(() => peer.on('#data', count), {1000 * SETTLED_S})
setTimeout(() => note(copies), {1000 * (SETTLED_S + 60)})
"""
# Notes how many events have returned to their senders, and how many of those came from a member.
COUNT_NEEDLESS_COPIES = f"""
const senders = (device.world.senders ??= new Map())
const returned = (device.world.returned ??= new Set())
const copied = []
const idOf = packet => packet.type === 5 && packet.packetId.toString('hex')
setTimeout(() => {{
  peer.on('#send', packet => senders.has(idOf(packet)) || senders.set(idOf(packet), device))
  peer.on('#data', (packet, _port, from) => {{
    if (!idOf(packet)) return
    if (from.startsWith('198.18.')) copied.push(idOf(packet))
    else if (senders.get(idOf(packet)) === device) returned.add(idOf(packet))
  }})
}}, {1000 * SETTLED_S})
const report = () => note([returned.size, copied.filter(id => returned.has(id)).length])
setTimeout(report, {1000 * (SETTLED_S + 60)})
"""


def measure_megabytes(run):
    return median(journal.bytes_per_day for journal in run.journals) / 1e6


def measure_longest_delay_s(run, senders=None):
    sent = [each for one in senders or run.journals for each in one.sent if each[1] == "publish"]
    sent_ms = {text: at_ms for at_ms, *_, text in sent if at_ms > run.start_ms + 1000 * SETTLED_S}
    arrivals = [dict(zip(each.received, each.received_ms, strict=True)) for each in run.journals]
    return max(at[text] - ms for at in arrivals for text, ms in sent_ms.items()) / 1000


@pytest.mark.parametrize(("rooms", "most_mb"), [(1, 13), (40, 60)])
def test_idle_rooms_cost_little_and_lose_no_member(model, rooms, most_mb):
    names = [f"room {number}" for number in range(rooms)]
    members = [Member(each.nat, names) for each in ROOM[1:]]

    run = play(model, members=members, is_idle=True, length_s=SETTLED_S + 450, metered_s=300)

    assert measure_megabytes(run) < most_mb
    assert [(len(each.joins), each.leaves) for each in run.journals] == [(2 * rooms, [])] * 3


@pytest.mark.one_version
@pytest.mark.parametrize("every_s", [2, 4])
def test_a_listener_sends_no_pings_while_events_keep_their_pace(model, every_s):
    habit = f"""{EVENTS_ONLY}
    if (device.address !== '198.18.100.100') room.emit = () => {{}}
    const count = ({{ type, message }}) => type === 1 && message.reflectionId && note('ping')
    setTimeout(() => peer.on('#send', count), 10_000)
    setTimeout(() => note('end'), 55_000)"""

    run = play(model, habit, every_s=every_s, turns_per_publish=1, length_s=60)

    assert list_notes(run.journals[1])[0] == "end"


@pytest.mark.one_version
def test_only_a_member_without_the_module_gets_copies_from_members(model):
    """An event that reaches both identities at the same moment does not return to its sender, which
    then has to send its copies. The line's jitter does that to about one event in ten.
    """
    members = [HOME, HOME, Member(PORT, module=RELEASE), Member(PORT, module=False)]

    current = play(model, COUNT_NEEDLESS_COPIES + EVENTS_ONLY, members=members[:3], **TALK)
    mixed = play(model, COUNT_COPIES + EVENTS_ONLY, members=members, **TALK)

    returned, copies = zip(*(list_notes(each)[0] for each in current.journals), strict=True)
    assert min(returned) >= 12  # of 18 events
    assert copies == (0, 0, 0)
    assert list_notes(mixed.journals[3])[0] >= 18  # one for each event of the others
    assert measure_longest_delay_s(current) < 0.2
    assert measure_longest_delay_s(mixed) < 0.2


@pytest.mark.one_version
def test_a_sender_sends_its_own_copies_when_the_node_narrows_its_fan_out(model):
    """The phones have a direct path only to the sender, so nobody else can help them."""
    habit = COUNT_COPIES + EVENTS_ONLY + "\nif (device.nat === 'symmetric') room.emit = () => {}"
    scene = {"members": [Member(ADDRESS), *[PHONE] * 5], **TALK}

    narrow = play(model, habit, cores=Cores({"publish_fan_out": 3}), **scene)
    wide = play(model, habit, **scene)

    copies = [sum(list_notes(each)[0] for each in run.journals) for run in (narrow, wide)]
    assert copies[0] >= 2 * 6  # of six events
    assert copies[1] == 0
    assert measure_longest_delay_s(narrow, narrow.journals[:1]) < 0.2


def test_events_are_at_most_two_seconds_late_when_the_only_server_fails(model):
    outages = [Outage(0, SETTLED_S + 20)]

    run = play(model, EVENTS_ONLY, members=[HOME] * 3, arrival_s=1, outages=outages, **TALK)

    assert measure_longest_delay_s(run) < 2


@pytest.mark.one_version
def test_members_on_a_lossy_line_go_on_sending_each_other_copies(model):
    """With some seeds, the lines drop all five copies of an event, so that a walk must bring it."""
    run = play(model, COUNT_COPIES + EVENTS_ONLY, members=[HOME] * 4, loss=0.15, seed=2, **TALK)

    assert min(list_notes(each)[0] for each in run.journals) > 10
    assert measure_longest_delay_s(run) < 2


def test_a_settled_room_outlasts_a_restart_of_the_server_and_a_move(model):
    cores = Servers(AccessSettings(), {SETTLED_S: RESTART})
    move = [disrupt("changeNetwork", SETTLED_S + 90)]
    scene = TALK | {"length_s": SETTLED_S + 200}

    run = play(model, members=[HOME, PHONE, PHONE], cores=cores, disruptions=move, **scene)

    assert_no_loss(run)
    assert [each.leaves for each in run.journals] == [[]] * 3


@pytest.mark.one_version
def test_all_members_meet_in_a_room_that_is_too_large_for_introductions_to_all(model):
    cores = Cores({"introductions": 3, "reference_members": 4})

    run = play(model, members=[PHONE] * 14, cores=cores, is_idle=True, length_s=12)

    assert [len(each.joins) for each in run.journals] == [13] * 14
