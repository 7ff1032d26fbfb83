"""The policy vectors, which web/tests/policy.test.js checks on srpnode.js."""

import ipaddress
import json
from itertools import pairwise
from pathlib import Path

import pytest

from srpnode.core import codec
from srpnode.peer.transport.probe import read_clock_ms
from tests.core.paths import NODE, introduced, relayed
from tests.support.core.world import SUB, Peer, World, client, number, only

SCOPE = json.loads((Path(__file__).parents[1] / "policy" / "scope.json").read_text())
PATHS = json.loads((Path(__file__).parents[1] / "policy" / "paths.json").read_text())


def intro_of(node, target):
    if ":" not in target.address:
        return node.intro(target)
    endpoint = ipaddress.ip_address(target.address).packed + target.port.to_bytes(2)
    message = codec.decode(node.intro(Peer("0.0.0.0")))["message"]
    return codec.encode(codec.INTRO, cluster_id=node.cluster, usr2=endpoint, message=message)


@pytest.mark.parametrize(
    "row",
    SCOPE,
    ids="{own} to {address} port {port}".format_map,
)
def test_a_peer_contacts_only_endpoints_within_its_scope(row):
    node, target = Peer("203.0.113.1", 3511), Peer(row["address"], row["port"])
    world = client(address=number(row["own"]), siblings=(node,))
    world.prove(node)

    sent = world.send(node, intro_of(node, target)) + world.advance(1)

    assert any(item.to != node.endpoint for item in sent) == row["allowed"]


@pytest.mark.parametrize("row", PATHS["trailers"])
def test_pongs_tell_traits_and_time(row):
    world, peer = client(wall_ms=row["timeMs"], metered=row["traits"] & 1), Peer("198.51.100.7")
    (pong,) = only(world.send(peer, peer.ping()), codec.PONG)
    assert pong.frame["packet_id"][20:].hex() == row["trailer"]
    assert read_clock_ms(pong.frame["packet_id"]) == row["timeMs"]


@pytest.mark.parametrize("row", PATHS["filters"])
def test_a_renewal_lists_the_members_that_need_no_introduction(row):
    world = World()
    for i, peer_id in enumerate(row["listed"] + row["others"]):
        world.connect(Peer(f"198.51.{i}.1", peer_id=bytes.fromhex(peer_id)))
    joiner = world.connect(Peer("192.0.2.1"))
    renewal = joiner.join()[:-3] + bytes.fromhex("0040" + row["filter"])

    intros = only(world.send(joiner, renewal), codec.INTRO)

    met = {item.message["requesterPeerId"] for item in intros if item.to == joiner.endpoint}
    assert met == set(row["others"])


@pytest.mark.parametrize("row", PATHS["joins"])
def test_joins_repair_lost_introductions_before_they_become_rare(row):
    node = Peer("203.0.113.1", 3511)
    world = client(siblings=(node,))
    world.prove(node)
    world.connect_many(row["members"], subcluster=SUB)
    for before_s, until_s in pairwise([0, *map(int, row["inSeconds"])]):
        world.advance(until_s - before_s)
        assert len(only(node.received, codec.JOIN)) == row["inSeconds"][str(until_s)]


@pytest.mark.parametrize("row", PATHS["probes"])
def test_the_answer_to_a_relay_probe_carries_the_candidates(row):
    world, member, _ = introduced(own=[each["address"] for each in row["candidates"]])
    (answer,) = world.send(NODE, relayed(member, bytes.fromhex(row["probe"])))
    assert answer.frame["message"].hex() == row["answer"]


@pytest.mark.parametrize(("step", "size"), list(enumerate(PATHS["mtuSizes"])))
def test_only_a_ping_of_the_size_that_it_names_gets_a_padded_pong(step, size):
    world, peer = World(), Peer("198.51.100.7")
    ping = peer.ping(pingId=f"{step:013x}")
    (padded,) = only(world.send(peer, ping.ljust(size, b"\0")), codec.PONG)
    (plain,) = only(world.send(peer, ping), codec.PONG)
    assert len(plain.data) < len(padded.data) == size
