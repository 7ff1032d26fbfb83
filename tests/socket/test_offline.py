"""Events cross an outage of the device, in virtual time."""

import json

import pytest

from tests.socket.scenes import ANN, BOB, Servers, disrupt, list_notes, play
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import SYMMETRIC, Member

pytestmark = pytest.mark.full

OLD_S = 480
# While two caches differ, each connection doubles the pause before the node offers its cache again.
# At OLD_S, its next offer is five minutes away.
GROW_OLD = """
const foreign = await sha256('foreign', { bytes: true })
core.firewall = ({ type, usr1 }) => type !== 5 || !foreign.equals(usr1)
setTimeout(() => room.emit('foreign', core.peerId), 3000)
const timer = setInterval(() => {
  for (const entry of core.peers.filter(other => other.indexed)) {
    core.ping(entry, false, { message: { natType: core.natType, isConnection: true } })
  }
}, 5000)
setTimeout(() => clearInterval(timer), 450_000)"""
EMIT = """
for (const second of SECONDS) {
  setTimeout(() => room.emit('said', `${second} ${core.peerId}`), 1000 * second)
}"""
NOTE_FETCHES = "peer.on('#sync-start', other => other.indexed && note('fetch'))"


def emit_during(model, kind, outages, habit="", after_s=10, **changes):
    """Both members emit events while the first has these outages, as (start, length)."""
    seconds = [at_s + second for at_s, length_s in outages for second in range(3, length_s, 4)]
    return play(
        model,
        EMIT.replace("SECONDS", json.dumps(seconds)) + habit,
        disruptions=[disrupt(kind, *outage) for outage in outages],
        is_idle=True,
        length_s=sum(outages[-1]) + after_s,
        **changes,
    ), seconds


def list_arrivals(run, sender, receiver):
    """Returns the second of the emission and that of the arrival, for each event."""
    journal = run.journals[receiver]
    return sorted(
        (int(text.split()[0]), (at_ms - run.start_ms) / 1000)
        for at_ms, text in zip(journal.received_ms, journal.received, strict=True)
        if text.endswith(run.journals[sender].peer_id)
    )


@pytest.mark.parametrize(
    ("outages", "servers"),
    [([(20, 15)], 1), ([(20, 40)], 2), ([(OLD_S, 25)], 1), ([(OLD_S, 15), (OLD_S + 30, 15)], 1)],
    ids=["short", "long", "an old program", "twice in a minute"],
)
def test_events_cross_a_reported_outage_within_ten_seconds_of_its_end(model, outages, servers):
    run, seconds = emit_during(model, "disconnect", outages, GROW_OLD, servers=servers)

    for arrivals in list_arrivals(run, 0, 1), list_arrivals(run, 1, 0):
        assert [emitted_s for emitted_s, _ in arrivals] == seconds
        for emitted_s, arrived_s in arrivals:
            assert arrived_s < 10 + min(end for end in map(sum, outages) if end > emitted_s)
    assert run.errors == []


def test_a_silent_program_that_returns_with_new_ports_fetches_within_ten_seconds(model):
    """Only the other member emits. The outage ends before a heartbeat is missed."""
    habit = """
    if (device.address === '198.18.100.100') setTimeout(() => device.forgetFlows(), 40_000)
    else setTimeout(() => room.emit('said', `0 ${core.peerId}`), 38_000)"""

    run = play(model, habit, disruptions=[disrupt("disconnect", 33, 8)], is_idle=True, length_s=90)

    ((_, arrived_s),) = list_arrivals(run, 1, 0)
    assert arrived_s < 33 + 8 + 10


@pytest.mark.one_version
def test_events_cross_an_outage_after_which_a_private_server_asks_for_the_token(model):
    members = [Member(SYMMETRIC, token=token) for token in (ANN, BOB)]

    run, seconds = emit_during(model, "disconnect", [(200, 150)], members=members, cores=Servers())

    assert len(list_arrivals(run, 0, 1)) == len(list_arrivals(run, 1, 0)) == len(seconds)


def test_an_event_from_a_moment_offline_arrives_within_two_seconds(model):
    """The outage falls between two ticks, so that the module does not notice it."""
    habit = """
    if (device.address === '198.18.100.100') setTimeout(async () => {
      device.isLinkUp = false
      await room.emit('said', `0 ${core.peerId}`)
      note('emitted')
      setTimeout(() => (device.isLinkUp = true), 300)
    }, 10_300)"""

    sender, receiver = play(model, habit, is_idle=True, length_s=40).journals

    ((emitted_ms, _),) = sender.notes
    (arrived_ms,) = receiver.received_ms
    assert arrived_ms - emitted_ms < 2000


def test_each_event_of_an_outage_leaves_once_afterwards(model):
    habit = """
    const own = Buffer.from(options.signingKeys.publicKey)
    peer.on('#send', ({ type, usr2, packetId }) => {
      if (type === 5 && device.isLinkUp && own.equals(usr2)) note(packetId.toString('hex'))
    })"""

    run, seconds = emit_during(model, "disconnect", [(20, 15)], habit, after_s=70)

    packet_ids = list_notes(run.journals[0])
    assert len(packet_ids) == len(set(packet_ids)) == len(seconds)


@pytest.mark.one_version
def test_an_old_program_fetches_what_it_missed_while_all_entries_were_silent(model):
    outages = [(OLD_S, 45), (OLD_S + 120, 45)]

    run, seconds = emit_during(model, "cut", outages, GROW_OLD, after_s=35)

    for arrivals in list_arrivals(run, 0, 1), list_arrivals(run, 1, 0):
        assert len(arrivals) == len(seconds)
        assert max(arrived_s - emitted_s for emitted_s, arrived_s in arrivals) < 45 + 35


def test_a_line_that_comes_and_goes_loses_no_event_and_compares_no_caches(model):
    brief = [disrupt("cut", at_s, 8) for at_s in range(20, 100, 15)]
    long = [disrupt("cut", at_s, 45) for at_s in range(120, 300, 55)]

    run = play(model, "\n" + NOTE_FETCHES, servers=2, disruptions=brief + long, length_s=360)

    assert run.journals[0].notes == []
    assert count([run]).lost_publishes == 0


def test_a_laptop_that_wakes_gets_its_missed_events_within_four_seconds(model):
    """It sleeps for 100 seconds. `navigator.onLine` stays true, and no heartbeat is due."""
    habit = """
    if (device.address === '198.18.100.100') setTimeout(() => {
      device.wakesMs = device.clock.ms + 100_000
      core._clearInterval(core.mainLoopTimer)
      note('asleep')
    }, 20_000)
    else setTimeout(() => room.emit('said', 'missed'), 70_000)"""

    laptop, _ = play(model, habit, is_idle=True, length_s=150).journals

    ((asleep_ms, _),) = laptop.notes
    (arrived_ms,) = laptop.received_ms
    assert arrived_ms - asleep_ms < 100_000 + 4000
