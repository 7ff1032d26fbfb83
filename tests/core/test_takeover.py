"""At peers_per_subject, a device replaces its own old endpoint, and nobody else's."""

from dataclasses import replace
from ipaddress import ip_network

import pytest

from srpnode.core import codec, node
from tests.support.core.private import STRICT, Holder, mint, private, verdicts
from tests.support.core.world import only
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import SYMMETRIC, Member, Population
from tests.support.lab.model.runner import Model
from tests.support.lab.model.scripted import Scripted
from tests.support.wire.reference import STABLE

CHECK_S = 2.1


@pytest.fixture
def world():
    return private(STRICT)


@pytest.fixture
def old(world):
    peer = world.connect(Holder("198.51.100.1", token=mint()))
    peer.received.clear()
    return peer


def arrive(world, old, **changes):
    """A client with the peer ID of `old` greets the node once, and then only answers pings."""
    new = replace(old, **{"address": "192.0.2.1", "alive": True, "received": [], **changes})
    world.peers[new.endpoint] = new
    world.send(new, new.connection_ping(), follow=True)
    return new


@pytest.mark.parametrize("place", [{}, {"address": "198.51.100.1", "port": 9001}])
def test_a_device_that_has_moved_or_restarted_is_admitted_without_a_refusal(world, old, place):
    old.alive = False

    new = arrive(world, old, **place)
    world.advance(CHECK_S)

    assert verdicts(new.received) == ["admitted"]
    assert world.holder(old.peer_id) == new.endpoint
    assert world.known(new)["connected"]
    assert world.view(old) is None
    assert world.count("drop_subject_peers") == 0


def test_a_device_moves_back_and_forth(world, old):
    for address in ["192.0.2.1", "198.51.100.1"] * 2:
        old.alive = False
        old = arrive(world, old, address=address)
        world.advance(CHECK_S)

        assert verdicts(old.received) == ["admitted"], address


def test_repeated_greetings_cause_neither_a_refusal_nor_more_pings(world, old):
    old.alive = False
    new = arrive(world, old)

    for _ in range(7):
        world.advance(0.35)
        world.send(new, new.connection_ping(), follow=True)

    assert verdicts(new.received) == ["admitted"]
    assert len(only(old.received, codec.PING)) == 8


@pytest.mark.parametrize("deaf_s", [0, 1.2, 1.7])
def test_a_live_holder_keeps_its_place_even_if_it_misses_pings(world, old, deaf_s):
    new = arrive(world, old)
    old.alive = False
    world.advance(deaf_s)
    old.alive = True

    world.advance(CHECK_S)

    assert verdicts(new.received) == ["subject_full"]
    assert world.holder(old.peer_id) == old.endpoint
    assert world.view(new) is None


def test_another_user_cannot_have_the_holder_of_a_peer_id_checked(world, old):
    world.connect(Holder("198.51.100.2", token=mint("bob")))
    old.alive = False

    new = arrive(world, old, token=mint("bob"))
    world.advance(CHECK_S)

    assert verdicts(new.received) == ["subject_full"]
    assert only(old.received, codec.PING) == []
    assert world.holder(old.peer_id) == old.endpoint


def test_a_device_with_a_new_peer_id_is_refused_at_once(world, old):
    old.alive = False

    new = arrive(world, old, peer_id=b"")

    assert verdicts(new.received) == ["subject_full"]


class Commuter(Scripted):
    """A phone that changes networks every ten seconds. Reference peers need no token."""

    def __init__(self):
        token = mint(seconds=200_000_000)  # the model has a later date
        self.places = [Holder(f"192.0.2.{i + 1}", peer_id=b"p" * 32, token=token) for i in range(4)]
        super().__init__({"checks_access": 1}, self.places, every_s=10)

    def start(self, entries, *now):
        super().start(entries, *now)
        settings = replace(STRICT, open_prefixes=(ip_network("198.18.0.0/16"),))
        for core, entry in zip(self.nodes, entries, strict=True):
            packed = settings.pack([entry["address"]], entry["port"])
            core.run_command(node.ACCESS_SETTINGS, bytearray(packed))

    def act(self, turn):
        if turn >= len(self.places):
            return []
        for position, place in enumerate(self.places):
            place.alive = position == turn
        return [(self.places[turn], self.places[turn].connection_ping())]


@pytest.mark.full
def test_a_phone_is_admitted_on_each_network_while_reference_peers_talk():
    phone = Commuter()
    pair = Population([Member(SYMMETRIC)] * 2, every_s=1, length_s=40, arrival_s=3)

    model = Model(STABLE)
    outcome = count([model.run(pair, 1, cores=phone)])

    assert [verdicts(place.received) for place in phone.places] == [["admitted"] * 2] * 4
    assert outcome.messages > 40
    assert (outcome.lost_messages, outcome.lost_publishes) == (0, 0)
