"""Unmodified reference peers with examples/socket-relay.js lose a server, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.scenes import MODULE
from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import MIXED, POPULATIONS, Disruption, Outage
from tests.support.lab.model.runner import RELEASE, Cores

pytestmark = pytest.mark.full

SEED = 1
READY_MS = 15_000
FOUR = replace(POPULATIONS["outage"], recovery_s=60)
PAIR = replace(FOUR, members=FOUR.members[:2], arrival_s=1, length_s=240, outages=[])
ALONE = replace(PAIR, members=PAIR.members[:1], servers=1)
IN_TURN = [Outage(0, from_s=20, until_s=90), Outage(1, from_s=120)]
STARTS = {
    "the first is down": {"outages": [Outage(0, from_s=0)]},
    "the second is down": {"outages": [Outage(1, from_s=0)]},
    "lost before the probe": {"outages": [Outage(0, from_s=0.1)]},
    "lost after the probe of 0.5.4": {"outages": [Outage(0, from_s=0.28)]},
    "lost after the probe of rc.8": {"outages": [Outage(0, from_s=0.53)]},
    "a late network": {"offline_s": 5},
    "a late network and one server": {"offline_s": 5, "servers": 1},
    "a lossy line": {"loss": 0.03, "outages": [Outage(0, from_s=0)]},
}
LOSSES = [
    pytest.param(replace(PAIR, outages=IN_TURN), id="both in turn"),
    pytest.param(
        replace(PAIR, outages=[Outage(0, from_s=70)], disruptions=[Disruption("sleep", 1)]),
        id="while a phone sleeps",
    ),
    pytest.param(
        replace(PAIR, servers=1, outages=IN_TURN[:1], recovery_s=130), id="the only one returns"
    ),
    pytest.param(FOUR, id="four", marks=pytest.mark.long),
    pytest.param(replace(FOUR, members=MIXED), id="mixed", marks=pytest.mark.long),
]
CUTS = {
    "one of two, briefly": {"outages": [Outage(0, 20, 45)]},
    "one of two, for good": {"outages": [Outage(0, 20)]},
    "the only one, between heartbeats": {"servers": 1, "outages": [Outage(0, 35, 55)]},
    "the only one, twice": {"servers": 1, "outages": [Outage(0, 20, 45), Outage(0, 55, 70)]},
}
COPIES = [pytest.param(True, id="now"), RELEASE]


class Reinstalled(Cores):
    """The first server gets new keys at these seconds. The other restarts, to learn them."""

    keeps_cache = True

    def __init__(self, *seconds):
        super().__init__({})
        self._seconds = list(seconds)

    def start(self, entries, mono_us, wall_ms):
        self._entries, self._started_us = entries, mono_us
        super().start(entries, mono_us, wall_ms)

    def step(self, identity, mono_us, wall_ms, datagram):
        if self._seconds and mono_us >= self._started_us + 1e6 * self._seconds[0]:
            del self._seconds[0]
            for entry in self._entries[:2]:
                entry["peerId"] = entry["peerId"][1:] + "0"
            super().start(self._entries, mono_us, wall_ms)
        return super().step(identity, mono_us, wall_ms, datagram)


@pytest.mark.parametrize("module", COPIES)
@pytest.mark.parametrize("case", STARTS)
def test_peers_start_and_meet_through_any_server_that_responds(model, case, module):
    """With about one seed in a hundred, a lossy line spoils three NAT discoveries in a row."""
    run = model.run(replace(PAIR, length_s=10, **STARTS[case]), SEED, module=module)

    assert all(0 < each.ready_ms - each.started_ms < READY_MS for each in run.journals)
    assert all(each.joins for each in run.journals)
    assert run.errors == []


@pytest.mark.parametrize("module", [True, pytest.param(RELEASE, marks=pytest.mark.long)])
@pytest.mark.parametrize("population", LOSSES)
def test_relayed_peers_talk_again_within_a_minute(model, population, module):
    run = model.run(population, SEED, module=module)

    assert count([run]).lost_percent < 1, "\n".join(describe(run))
    assert run.errors == []


@pytest.mark.parametrize("servers", [1, 2])
def test_newcomers_start_and_talk_through_a_server_with_new_keys(model, servers):
    population = replace(PAIR, servers=servers, length_s=30)

    run = model.run(population, SEED, module=True, cores=Reinstalled(0))

    assert all(0 < each.ready_ms - each.started_ms < READY_MS for each in run.journals)
    assert count([run]).lost_percent == 0
    assert run.errors == []


def test_a_running_peer_follows_new_keys_twice_and_relays_to_a_newcomer(model):
    """The first member needs no further NAT discovery. The second finds its room at a restart."""
    first, second = PAIR.members
    members = [first, replace(second, mistakes={"secret": "other", "peerId": "ab" * 32})]
    restart = Disruption("restart", 1, earliest_s=110, latest_s=111)
    population = replace(PAIR, members=members, servers=1, disruptions=[restart], length_s=140)

    run = model.run(population, SEED, module=True, cores=Reinstalled(20, 70))

    run.counts_from_ms = run.start_ms + 1000 * restart.latest_s
    assert count([run]).lost_percent == 0
    assert run.errors == []


@pytest.mark.parametrize(
    "fields", ["", "isConnection: true", "reflectionId: 'paused'", "reflectionId: '0123456789ab'"]
)
def test_a_pong_without_the_challenge_changes_no_entry(model, fields):
    habit = """
    const [entry] = core.peers
    const message = { responderPeerId: 'ab'.repeat(32), FIELDS }
    const pong = { type: 2, packetId: Buffer.alloc(32), message }
    setInterval(() => core.onData(pong, entry.port, entry.address), 1000)
    setInterval(() => entry.peerId === message.responderPeerId && console.warn('adopted'), 10)"""

    population = replace(PAIR, length_s=0, offline_s=7)
    run = model.run(population, SEED, module=True, habit=habit.replace("FIELDS", fields))

    assert run.errors == []


@pytest.mark.parametrize("case", CUTS)
def test_events_from_the_time_of_a_loss_arrive_once(model, case):
    population = replace(PAIR, every_s=1, length_s=90, **CUTS[case])

    outcome = count([model.run(population, seed=3, module=True)])

    assert (outcome.lost_publishes, outcome.repeats) == (0, 0)


@pytest.mark.one_version
def test_an_event_that_cannot_be_encoded_takes_no_others_with_it(model):
    habit = """
    const args = { message: Buffer.alloc(1500), meta: { title: 'x'.repeat(2000) } }
    setTimeout(() => core.publish(sharedKey, args), 42_000)"""
    population = replace(PAIR, every_s=1, length_s=90, servers=1, outages=[Outage(0, 35, 55)])

    run = model.run(population, SEED, module=True, habit=habit)

    assert count([run]).lost_publishes == 0
    assert len(run.errors) == 1


@pytest.mark.one_version
def test_events_outlast_the_replacement_of_the_only_server(model):
    population = replace(PAIR, servers=1, length_s=130, outages=[Outage(0, 20, 80)])

    outcome = count([model.run(population, SEED, module=True, cores=Reinstalled(82))])

    assert (outcome.lost_publishes, outcome.repeats) == (0, 0)


def test_a_line_that_comes_and_goes_repeats_each_packet_once(model):
    habit = """
    const args = { message: Buffer.alloc(40_000) }
    let sent = 0
    peer.on('#send', packet => (sent += packet.index >= 0))
    setTimeout(() => core.publish(sharedKey, args), 40_000)
    setTimeout(() => (sent = 0), 45_000)
    setTimeout(() => console.warn(sent, 'packets'), 155_000)"""
    population = replace(ALONE, length_s=150, outages=[Outage(0, 35, 55), Outage(0, 70, 115)])

    run = model.run(population, SEED, module=True, habit=habit)

    assert run.errors == ["41 packets"]


def test_an_offline_peer_pings_every_four_seconds_and_then_starts(model):
    habit = """
    let pings = 0
    peer.on('#send', () => pings++)
    setTimeout(() => (pings = 0), 40_500)
    setTimeout(() => console.warn(pings / core.peers.length, 'pings in 16 s'), 56_500)"""

    run = model.run(replace(PAIR, offline_s=60, length_s=60), SEED, module=True, habit=habit)

    warning, pings = run.errors
    assert "(unreachable)" in warning
    assert pings == "4 pings in 16 s"
    assert all(each.joins for each in run.journals)


@pytest.mark.one_version
def test_the_supervision_reports_an_exception_once_and_goes_on(model):
    habit = """
    const { ping } = core
    let failures = 0
    const fail = () => { throw new Error(`failure ${++failures}`) }
    setTimeout(() => (core.ping = fail), 7000)
    setTimeout(() => (core.ping = ping), 16_000)"""

    run = model.run(replace(PAIR, offline_s=20, length_s=20), SEED, module=True, habit=habit)

    failure, warning = run.errors
    assert failure.endswith("will be repeated. Error: failure 1")
    assert "(unreachable)" in warning
    assert all(each.joins for each in run.journals)


def test_without_the_module_no_peer_starts_while_the_first_server_is_down(model):
    run = model.run(replace(PAIR, length_s=60, **STARTS["the first is down"]), SEED)

    assert [each.nat_type for each in run.journals] == [None, None]


@pytest.mark.long
def test_a_peer_without_a_network_does_not_try_more_and_more_often(model):
    habit = """
    let attempts = 0
    peer.on('#connecting', () => ++attempts === 100 && console.warn('too many attempts'))"""

    run = model.run(replace(PAIR, offline_s=200), SEED, module=True, habit=habit)

    assert ["(unreachable)" in warning for warning in run.errors] == [True]
    assert all(each.joins for each in run.journals)


@pytest.mark.parametrize("opened_s", [0, 10], ids=["at the start", "later"])
def test_a_pair_meets_within_three_seconds_although_its_first_joins_are_lost(model, opened_s):
    """The line drops the first join that it sees for each room and entry."""
    habit = f"""
    const {{ Packet }} = await import('socket:network')
    const send = device.send.bind(device)
    const seen = new Set()
    device.send = (data, ownPort, port, address) => {{
      const key = data[4] === 4 && [Packet.decode(data).subclusterId.toString('hex'), port, address]
      if (!key || seen.has(String(key))) send(data, ownPort, port, address)
      seen.add(String(key))
    }}
    setTimeout(async () => {{
      const sharedKey = await Encryption.createSharedKey('other')
      const other = await peer.subcluster({{ sharedKey }})
      watchMembers(other)
      other.on('#join', () => note('met'))
    }}, {1000 * opened_s})"""
    members = [replace(PAIR.members[0], rooms=[name]) for name in "ab"]
    population = replace(
        PAIR, members=members, is_idle=True, length_s=40, **STARTS["the first is down"]
    )

    run = model.run(population, SEED, module=MODULE, habit=habit)

    opened_ms = max(max(each.ready_ms, each.started_ms + 1000 * opened_s) for each in run.journals)
    assert all(each.notes[0][0] < opened_ms + 3000 for each in run.journals)
