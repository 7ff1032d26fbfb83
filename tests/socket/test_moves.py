"""A conversation goes on after a device has changed its endpoint, in virtual time."""

import itertools

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.cases import combine, mark_long
from tests.socket.conversations import PUNCH_AT_ONCE
from tests.socket.scenes import (
    ANN,
    BOB,
    PHONE,
    PRIVATE,
    RESTART,
    Servers,
    assert_no_loss,
    list_notes,
    list_prompt_copies,
    play,
)
from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import (
    ADDRESS,
    ADDRESS_PER_FLOW,
    PORT,
    PORT_PER_DATAGRAM,
    SYMMETRIC,
    Disruption,
    Member,
    Outage,
)
from tests.support.lab.model.runner import Model
from tests.support.lab.nat import NAT_TYPE, NatKind

pytestmark = pytest.mark.full

BOTH_PUNCHES = pytest.mark.parametrize("punches", ["", PUNCH_AT_ONCE], ids=["postponed", "at once"])

KINDS = NatKind.FULL_CONE, ADDRESS, PORT, SYMMETRIC
HOME = Member(PORT)
MOVE_S = 15  # the first member moves within the following second
RESTART_S = 15  # of the servers' own time, which is about four seconds before the move
RECOVERY_S = 5
IS_MOVER = "device.address === '198.18.100.100'"
NO_EVENTS = "room.emit = peer.emit = () => {}\n"
MUTE = "room.on('#join', member => (member.emit = () => {}))"
ROLES = {
    "both": NO_EVENTS,
    "sender": f"{NO_EVENTS}if (!({IS_MOVER})) {MUTE}",
    "listener": f"{NO_EVENTS}if ({IS_MOVER}) {MUTE}",
}
NOTE_PINGS = """
setTimeout(() => peer.on('#send', ({ type, message }, _port, address) => {
  if (type === 1 && address.startsWith('198.51.') && message.reflectionId) note('ping')
}), 10_000)
"""
NOTE_DISCOVERIES = """
setTimeout(() => peer.on('#send', ({ message }) => message.isProbe && note('discovery')), 10_000)
"""


def move(nat=None, at_s=MOVE_S, member=0):
    """To another network with this kind of NAT, or else to other ports."""
    return Disruption("changeNetwork" if nat else "changePorts", member, at_s, at_s + 1, nat=nat)


def assert_recovery(run, role="both", move_s=MOVE_S):
    mover, partner = run.journals
    ways = {"sender": [(mover, partner)], "listener": [(partner, mover)]}
    from_ms = run.start_ms + 1000 * (move_s + RECOVERY_S)
    for way in ways.get(role, ways["sender"] + ways["listener"]):
        copies = {copies for at_ms, copies in list_prompt_copies(*way) if at_ms > from_ms}
        assert copies == {1}, "\n".join(describe(run))
    assert run.errors == []
    assert [member.errors for member in run.journals] == [[], []]


def list_cases():
    """All combinations. The second tier has one for each pair of NATs, and half of them restart."""
    variants = list(itertools.product(ROLES, [None, SYMMETRIC, PORT], ["public", "private"]))
    for number, nats in enumerate(itertools.product(KINDS, repeat=2)):
        for index, variant in enumerate(variants):
            is_chosen = (index - 5 * number) % len(variants) == 0
            for has_restarted, name in (False, "running"), (True, "restarted"):
                is_in_gate = is_chosen and has_restarted == sum(divmod(number, len(KINDS))) % 2
                yield pytest.param(
                    *nats,
                    *variant,
                    has_restarted,
                    id="-".join(map(str, (*nats, *variant, name))),
                    marks=() if is_in_gate else pytest.mark.long,
                )


@pytest.mark.parametrize(
    ("nat", "other_nat", "role", "new_nat", "access", "has_restarted"), list(list_cases())
)
def test_a_conversation_goes_on_within_five_seconds_of_a_move(
    model, nat, other_nat, role, new_nat, access, has_restarted
):
    is_private = access == "private"
    members = [Member(nat, token=ANN * is_private), Member(other_nat, token=BOB * is_private)]
    changes = {RESTART_S: RESTART} if has_restarted else {}
    cores = Servers(PRIVATE if is_private else AccessSettings(), changes, keeps_cache=has_restarted)
    scene = {"members": members, "disruptions": [move(new_nat)], "every_s": 1, "length_s": 45}

    run = play(model, ROLES[role], cores=cores, **scene)

    # After a restart, the recovery can take all five seconds, so they count from the latest move.
    assert_recovery(run, role, move_s=MOVE_S + has_restarted)


@pytest.mark.one_version
@combine(["sender-0.2", "listener-3"], role=["sender", "listener"], every_s=[0.2, 3])
def test_the_pace_of_a_steady_conversation_does_not_matter(model, role, every_s):
    moves = [move(SYMMETRIC)]

    run = play(model, ROLES[role], members=[HOME] * 2, disruptions=moves, every_s=every_s)

    assert_recovery(run, role)


@pytest.mark.parametrize("member", [HOME, PHONE], ids=["direct", "relayed"])
@pytest.mark.parametrize("role", ROLES)
def test_positions_go_on_too_although_no_missing_receipt_shows_the_move(model, role, member):
    habit = """
    room.on('#join', member => {
      const { emit } = member
      member.emit = (name, value) => emit(name, value, { ttl: 100 })
    })
    """

    run = play(
        model, habit + ROLES[role], members=[member] * 2, disruptions=[move(SYMMETRIC)], every_s=1
    )

    assert_recovery(run, role)


@pytest.mark.parametrize(
    "changes",
    [
        {"disruptions": [move(SYMMETRIC, 12), move(PORT)]},
        {"disruptions": [move(SYMMETRIC), move(PORT, member=1)]},
        {"disruptions": [move(SYMMETRIC)], "servers": 2},
        {"disruptions": [move(SYMMETRIC)], "servers": 2, "outages": [Outage(0, 10)]},
        {"disruptions": [move(ADDRESS_PER_FLOW)]},
    ],
    ids=["twice", "both ends", "two servers", "a lost server", "an address for each flow"],
)
def test_a_conversation_survives_a_harder_move_for_good(model, changes):
    run = play(model, members=[HOME] * 2, every_s=1, length_s=150, **changes)

    assert_recovery(run, move_s=MOVE_S + 1)
    assert count([run]).lost_publishes == 0


def test_a_conversation_of_events_goes_on_too(model):
    habit = "setInterval(() => room.emit('beat', `${Date.now()}`), 1000)\n"
    habit += "room.on('beat', sentMs => note(Date.now() - Number(String(sentMs))))"

    run = play(model, habit, members=[HOME] * 2, disruptions=[move(SYMMETRIC)], is_idle=True)

    for member in run.journals:
        delays_ms = [delay_ms for at_ms, delay_ms in member.notes if at_ms > run.start_ms + 10_000]
        assert len(delays_ms) >= 38  # its own and those of the other
        assert max(delays_ms) < 1000 * RECOVERY_S


@pytest.mark.parametrize(("nat", "new_nat"), [(PORT, SYMMETRIC), (SYMMETRIC, PORT)])
@pytest.mark.parametrize("other_nat", [PORT, *mark_long(SYMMETRIC)])
def test_an_idle_pair_stays_quiet_on_a_network_with_another_nat(model, nat, new_nat, other_nat):
    habit = "setTimeout(() => (device.sentDatagrams = 0), 200_000)"
    members = [Member(nat), Member(other_nat)]

    run = play(
        model, habit, members=members, disruptions=[move(new_nat)], is_idle=True, length_s=500
    )

    assert run.journals[0].nat_type == NAT_TYPE[new_nat]
    assert max(member.sent_datagrams for member in run.journals) < 5 * 100


def test_a_move_fires_no_ready_but_a_later_sleep_does(model):
    habit = "peer.on('#ready', () => note('ready'))"
    mishaps = [move(SYMMETRIC), move(PORT, 30), Disruption("sleep", 0, 50, 50)]

    run = play(model, habit, members=[HOME] * 2, disruptions=mishaps, length_s=160)

    times_s = [(at_ms - run.start_ms) / 1000 for at_ms, _ in run.journals[0].notes]
    assert [at_s > 140 for at_s in times_s if at_s > 5] == [True]


@combine(
    ["address-per-flow-talking", "port-per-datagram-idle"],
    nat=[ADDRESS_PER_FLOW, PORT_PER_DATAGRAM],
    is_idle={"talking": False, "idle": True},
)
def test_a_restless_nat_causes_no_loop(model, nat, is_idle):
    habit = NOTE_DISCOVERIES + NOTE_PINGS + NO_EVENTS
    scene = {"disruptions": [move(nat)], "every_s": 10, "length_s": 660, "is_idle": is_idle}

    run = play(model, habit, members=[HOME, PHONE], **scene)

    notes = list_notes(run.journals[0])
    assert notes.count("discovery") <= 1
    assert notes.count("ping") <= (50 if is_idle else 200)  # for 22 heartbeats and 66 messages


def test_a_program_starts_behind_a_nat_with_an_address_for_each_flow(model):
    run = play(model, members=[Member(ADDRESS_PER_FLOW), PHONE])

    assert run.journals[0].nat_type == NAT_TYPE[SYMMETRIC]
    assert_recovery(run, move_s=0)


@pytest.mark.one_version
@combine(["4-both", "10-listener", "45-sender"], every_s=[4, 10, 45], role=list(ROLES))
def test_a_sparse_chat_costs_at_most_one_ping_for_each_message(model, role, every_s):
    habit = NOTE_PINGS + ROLES[role]

    run = play(model, habit, members=[HOME] * 2, every_s=every_s, length_s=180)

    messages = sum(len(member.received) for member in run.journals)
    assert 0 < max(len(member.notes) for member in run.journals) <= messages


def test_an_idle_program_sends_no_ping_when_its_nat_keeps_picking_new_ports(model):
    run = play(model, NOTE_PINGS, mapping_s=10, is_idle=True, length_s=200)

    assert [member.notes for member in run.journals] == [[], []]


def test_pongs_without_our_challenge_move_nothing(model):
    habit = f"""{NOTE_DISCOVERIES}
    const {{ Packet }} = await import('socket:network')
    const [entry] = core.peers
    const ids = {{ requesterPeerId: core.peerId, responderPeerId: entry.peerId }}
    const message = {{ ...ids, address: '198.18.0.9', port: 5000, reflectionId: 'ab'.repeat(6) }}
    const pong = await Packet.encode(new Packet({{ type: 2, message }}))
    setTimeout(() => setInterval(() => core._onMessage(pong, entry), 100), 10_000)
    {NOTE_PINGS}{NO_EVENTS}"""

    run = play(model, habit, members=[HOME] * 2, every_s=1)

    for member in run.journals:
        assert set(list_notes(member)) == {"ping"}
        assert len(member.notes) <= 35  # one a second
        assert list(member.proxies.values()) == [""]


@pytest.mark.parametrize("seed", range(2))
def test_relayed_members_do_not_hide_a_symmetric_nat(model, seed):
    start = "return connect(options, entries.toReversed())"  # it first asks the members' relay
    members = [Member(PORT, start=start), *[Member(NatKind.FULL_CONE)] * 3]
    moves = [*(move(None, 5, member) for member in (1, 2, 3)), move(SYMMETRIC)]

    run = play(model, members=members, disruptions=moves, seed=seed, length_s=15)

    assert run.journals[0].nat_type == NAT_TYPE[SYMMETRIC]


@BOTH_PUNCHES
def test_a_pair_whose_punches_fail_repeats_them_seldom_and_stays_connected(model, punches):
    habit = """
    const send = device.send.bind(device)
    device.send = (data, ownPort, port, address) => {
      send(data, ownPort, port, address.startsWith('198.18.') ? '203.0.113.9' : address)
    }"""

    run = play(model, punches + habit, members=[HOME, PHONE], every_s=200, length_s=1200)

    assert_no_loss(run)
    assert max(member.sent_datagrams for member in run.journals) < 4000  # a punch takes 1024


@pytest.mark.one_version
@BOTH_PUNCHES
def test_an_idle_home_stops_punching_towards_a_nat_with_an_address_for_each_flow(model, punches):
    members = [HOME, Member(ADDRESS_PER_FLOW)]

    run = play(model, punches, members=members, is_idle=True, length_s=10, rest_s=1500)

    assert run.journals[0].sent_datagrams < 400  # in twelve minutes; a punch takes 1024


@pytest.mark.parametrize("mover", [0, 1], ids=["the home", "the phone"])
@BOTH_PUNCHES
def test_a_pair_that_has_paused_its_punches_tries_again_after_a_move(mover, punches):
    """Only 0.5.4 removes an idle relayed partner, and punches at its next introduction."""
    habit = """
    const send = device.send.bind(device)
    let notedMs = 0
    device.send = (data, ownPort, port, address) => {
      const isDirect = !address.startsWith('198.51.')
      const isPunch = isDirect && (data.length === 1 || data.includes('isConnection'))
      if (isPunch && Date.now() > notedMs + 15_000) note((notedMs = Date.now()))
      if (!isDirect) send(data, ownPort, port, address)
    }"""
    moves = [move([PORT, SYMMETRIC][mover], 500, mover)]

    model = Model("0.5.4")
    run = play(
        model, punches + habit, members=[HOME, PHONE], disruptions=moves, is_idle=True, length_s=600
    )

    for member in run.journals:
        seconds = [(at_ms - run.start_ms) / 1000 for at_ms, _ in member.notes]
        assert not any(300 < each < 500 for each in seconds)
        assert any(each > 500 for each in seconds)
