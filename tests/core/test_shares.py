"""Addresses share a bandwidth limit, and the endpoints of an address share its part."""

import random
from collections import Counter

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from srpnode.daemon.node.applications import pack_settings
from tests.support.core.world import CLUSTER, SUB, Peer, World, named, only, with_cookie

LIMIT = 200_000
SECONDS = 8
WARM_UP_S = 4
STEP_S = 0.05
HOME, ELSEWHERE = "198.51.100.7", "192.0.2.7"
LIMITS = "bandwidth_out_bytes_per_second", "address_out_bytes_per_second", "application"


class Calls:
    """Relayed streams to the peers behind one NAT, at random times."""

    def __init__(self, setting, limit=LIMIT):
        limits = {} if setting == "application" else {setting: limit}
        self.world = World(networks=65_536, control_per_minute=0, **limits)
        if setting == "application":
            chat = Application("chat", cluster_id=CLUSTER.hex(), bytes_per_second=limit)
            self.world.node.run_command(node.APPLICATIONS, bytearray(pack_settings([chat])))
        self.limit = limit
        self.sink = self.world.connect(Peer("203.0.113.77", subcluster=named("calls")))
        self.flows = []
        self.rates = []
        self.offered = Counter()
        self.passed = Counter()
        self.dice = random.Random(1)

    def add(self, name, address, load, size=1000):
        """A sender on a further port, which asks for `load` times the limit."""
        self.world.pass_time(0.05)
        peer = self.world.connect(Peer(address, 9000 + len(self.flows), subcluster=named(name)))
        data = peer.stream(self.sink.peer_id, bytes(size))
        self.flows.append((name, peer, data))
        self.rates.append(load * self.limit / len(data))

    def add_ports(self, name, address, loads):
        for load in loads:
            self.add(name, address, load)

    def add_addresses(self, name, count, load):
        for i in range(count):
            self.add(name, f"198.18.{i // 2}.{i % 2 + 1}", load / count)

    def load(self, seconds):
        count = round(sum(self.rates) * seconds)
        for name, peer, data in self.dice.choices(self.flows, self.rates, k=count):
            self.world.pass_time(seconds / count)
            self.offered[name] += len(data)
            self.passed[name] += len(data) * len(self.world.send(peer, data))

    def run(self):
        self.load(WARM_UP_S)
        self.offered.clear()
        self.passed.clear()
        self.load(SECONDS)
        assert 0.95 < self.passed.total() / (SECONDS * self.limit) < 1.05

    def share(self, name):
        return self.passed[name] / self.passed.total()

    def has_lost_nothing(self, name):
        return self.passed[name] == self.offered[name] > 0


OFFICES = {"1 call": [2], "20 calls": [0.1] * 20, "1 large and 20 small calls": [2] + [0.05] * 20}


@pytest.mark.parametrize("setting", LIMITS)
@pytest.mark.parametrize("other_callers", [0, 2])
@pytest.mark.parametrize("office", OFFICES)
def test_a_light_user_loses_nothing_behind_the_nat_of_heavy_ones(setting, office, other_callers):
    calls = Calls(setting, limit=400_000)
    calls.add_ports("heavy", HOME, OFFICES[office])
    calls.add_addresses("others", other_callers, other_callers / 2)
    calls.add("light", HOME, 0.001, size=20)

    calls.run()

    assert calls.has_lost_nothing("light")


@pytest.mark.parametrize("setting", [LIMITS[0], pytest.param(LIMITS[1], marks=pytest.mark.full)])
def test_a_light_user_loses_nothing_beside_400_modest_callers(setting):
    calls = Calls(setting, limit=1_000_000)
    calls.add_addresses("callers", 400, 3)
    calls.add("light", HOME, 0.001, size=400)

    calls.run()

    assert calls.has_lost_nothing("light")


SPREADS = {
    "1 port": [3],
    "60 ports": [3 / 60] * 60,
    "1 heavy and 59 light ports": [1.5] + [1.5 / 59] * 59,
    "60 unequal ports": [0.3 * 0.9**i for i in range(60)],
}


@pytest.mark.parametrize("setting", LIMITS[:2])
@pytest.mark.parametrize("spread", SPREADS)
def test_many_ports_take_nothing_from_a_moderate_address(setting, spread):
    calls = Calls(setting, limit=500_000)
    calls.add_ports("heavy", HOME, SPREADS[spread])
    calls.add("moderate", ELSEWHERE, 0.3)

    calls.run()

    assert calls.has_lost_nothing("moderate")


@pytest.mark.parametrize("setting", LIMITS[:2])
@pytest.mark.parametrize("spread", SPREADS)
def test_many_ports_get_no_larger_share_than_one(setting, spread):
    calls = Calls(setting)
    calls.add_ports("heavy", HOME, SPREADS[spread])
    calls.add("other", ELSEWHERE, 3)

    calls.run()

    assert calls.share("heavy") == pytest.approx(0.5, abs=0.02)


@pytest.mark.parametrize("has_cookie", [False, True], ids=["plain peer", "own client"])
@pytest.mark.parametrize("callers", [1, 8])
@pytest.mark.usefixtures("strangers")
def test_a_newcomer_behind_a_busy_nat_gets_the_cached_events(callers, has_cookie):
    calls = Calls("address_out_bytes_per_second")
    world = calls.world
    writer = world.connect(Peer(ELSEWHERE, subcluster=SUB))
    for i in range(15):
        world.send(writer, writer.publish(b"%d" % i + bytes(1000), hops=16))
    calls.add_addresses("callers", callers, 1.6)
    calls.load(WARM_UP_S)
    newcomer = Peer(calls.sink.address, 9001, subcluster=SUB)

    if has_cookie:
        world.prove(newcomer)
        (pong,) = only(world.send(newcomer, newcomer.ping()), codec.PONG)
        world.send(newcomer, with_cookie(newcomer.join(), pong))
    else:
        world.connect(newcomer)
        world.send(newcomer, newcomer.summary([], wall_ms=world.wall_ms))
    for _ in range(round(SECONDS / STEP_S)):
        calls.load(STEP_S)
        world.tick()

    events = {item.frame["packet_id"] for item in only(newcomer.received, codec.PUBLISH)}
    assert len(events) == 15
    assert calls.passed["callers"] < 0.8 * calls.offered["callers"]


def test_members_behind_a_busy_nat_are_introduced():
    calls = Calls("address_out_bytes_per_second")
    world = calls.world
    member = world.connect(Peer(calls.sink.address, 9001, subcluster=SUB))
    joiner = world.prove(Peer(ELSEWHERE, subcluster=SUB))
    calls.add_addresses("callers", 20, 2)
    calls.load(WARM_UP_S)

    sent = world.send(joiner, joiner.join())

    assert member.endpoint in {item.to for item in only(sent, codec.INTRO)}
