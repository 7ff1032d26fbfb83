"""Every drop has a counter with its reason, and each reason a scenario here."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from srpnode.core import codec, node
from tests.support.core import inside
from tests.support.core.applications import crowded, saturated
from tests.support.core.private import REFUSED, intercepted, refusing
from tests.support.core.shelf import LIST, Shelved
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ADDRESS,
    NODE_ID,
    PROBE,
    START_MS,
    SUB,
    Endpoint,
    Peer,
    World,
    client,
    named,
    number,
    only,
    with_cookie,
)  # fmt: skip
from tests.support.wire import summaries

HERE = Peer("198.51.100.7")
PING = HERE.ping()


def unvalidated(data: bytes, source: Endpoint = HERE.endpoint, socket: int = 0) -> World:
    """One datagram from an unvalidated source."""
    world = World()
    world.send(source, data, socket=socket)
    return world


def validated(*make: Callable[[Peer], bytes], **settings: Any) -> World:
    """Datagrams of one connected peer."""
    world = World(**settings)
    peer = world.connect(Peer(*HERE.endpoint))
    for one in make:
        world.send(peer, one(peer))
    return world


def forged() -> World:
    """A summary without the cookie that its sender has sent before."""
    world = validated()
    (answer,) = only(world.send(HERE, PING), codec.PONG)
    world.send(HERE, with_cookie(HERE.connection_ping(), answer))
    world.send(HERE, HERE.summary([]))
    return world


def relayed_joins(count: int, by: Peer = HERE, **settings: Any) -> World:
    """A peer relays `count` joins to the node. by: the rendezvous peer"""
    stamp: dict[str, Any] = {"rendezvousAddress": by.address, "rendezvousPort": by.port}
    world = validated(**settings)
    for i in range(count):
        world.send(HERE, Peer("192.0.2.1", 9000 + i).join(hops=2, **stamp))
    return world


def introduced(count: int, wall_ms: int = START_MS, **settings: Any) -> World:
    """A peer introduces `count` others to the peer of a program."""
    world = client(**settings)
    peer = world.connect(Peer(*HERE.endpoint))
    for i in range(count):
        world.send(peer, peer.intro(Peer(f"198.51.{i}.8"), wall_ms=wall_ms))
    return world


def publishes(count: int) -> list[Callable[[Peer], bytes]]:
    return [lambda peer, i=i: peer.publish(b"%d" % i) for i in range(count)]  # type: ignore[misc]


def pong() -> bytes:
    message = {
        "requesterPeerId": NODE_ID.hex(),
        "responderPeerId": HERE.peer_id.hex(),
        "pingId": "0" * 12,
    }
    return codec.encode(codec.PONG, message=codec.write_message(message))


def differs(peer: Peer) -> bytes:
    return peer.sync(summaries.encode("", bytes(20), [bytes(20)] * 16))


NULL_TYPE = (
    b'{"requesterPeerId":"%s","natType":null,"address":"1.2.3.4","port":9}'
    % HERE.peer_id.hex().encode()
)
SCENARIOS: dict[str, Callable[[], World]] = {
    "short": partial(unvalidated, PING[:20]),
    "magic": partial(unvalidated, b"\0" + PING[1:]),
    "type": partial(unvalidated, PING[:4] + b"\x09" + PING[5:]),
    "version": partial(unvalidated, PING[:6] + b"\x05" + PING[7:]),
    "length": partial(unvalidated, PING[:23] + b"\xff" + PING[24:]),
    "json": partial(unvalidated, codec.encode(codec.PING, message=b"{")),
    "deep": partial(unvalidated, codec.encode(codec.PING, message=b'{"natType":' + b"[" * 500)),
    "key": partial(unvalidated, codec.encode(codec.PING, message=b'{"unheard":1}')),
    "missing": partial(unvalidated, codec.encode(codec.PING, message=b'{"natType":31}')),
    "value": partial(unvalidated, codec.encode(codec.PING, message=b'{"requesterPeerId":"short"}')),
    "port_zero": partial(unvalidated, PING, (HERE.address, 0)),
    "own_source": partial(unvalidated, PING, (NODE_ADDRESS, 3511)),
    "probe_socket": partial(unvalidated, PING, socket=PROBE),
    "scope": partial(unvalidated, PING, ("10.0.0.1", 9000)),
    "unvalidated": partial(unvalidated, HERE.publish(b"x")),
    "reply_budget": partial(unvalidated, HERE.ping(bare=True)),
    "self_named": partial(unvalidated, Peer(HERE.address, peer_id=NODE_ID).ping()),
    "pong_unasked": partial(unvalidated, pong()),
    "forged": forged,
    "rate_endpoint": partial(
        validated, *publishes(4), replicated_per_minute=2, introducer_per_minute=1
    ),
    "cluster_id": partial(validated, lambda peer: Peer(peer.address, cluster=None).join()),
    "claim": partial(
        validated,
        lambda peer: codec.encode(codec.JOIN, hops=1, cluster_id=peer.cluster, message=NULL_TYPE),
    ),
    "rendezvous_unknown": partial(
        validated, lambda peer: peer.join(rendezvousRequesterPeerId=named("nobody").hex())
    ),
    "deferred_full": partial(relayed_joins, 2, deferred_joins=1),
    "deferred_peer": partial(relayed_joins, 2, deferred_joins=8, deferred_joins_per_peer=1),
    "packet_id": partial(validated, lambda peer: peer.publish(b"x", packet_id=b"short")),
    "duplicate": partial(validated, *publishes(1), *publishes(1)),
    "stale": partial(validated, lambda peer: peer.query(named("x"), named("q"), START_MS - 5000)),
    "hops": partial(validated, lambda peer: peer.query(named("x"), named("q"), START_MS, hops=16)),
    "no_destination": partial(validated, lambda peer: peer.stream(named("nobody"), b"x")),
    "no_route": partial(validated, lambda _: codec.encode(codec.QUERY, usr3=named("q"), usr4=b"2")),
    "summary": partial(validated, lambda peer: peer.sync(b"no summary")),
    "sync_summaries": partial(validated, *publishes(9), differs, sync_summaries_per_minute=2),
    "sync_share": partial(
        validated, *publishes(9), lambda peer: peer.summary([]), sync_per_minute=3
    ),
    "intro_ignored": partial(validated, lambda peer: peer.intro(Peer("198.51.100.8"))),
    "intro_stale": partial(introduced, 1, START_MS - 60_000),
    "attempts_full": partial(introduced, 2, attempts=1),
}


def drop(scenario: Callable[[], World]) -> None:
    """A longer scenario, for the reason of its name."""
    SCENARIOS[scenario.__name__] = scenario


@drop
def parted() -> World:
    short_keep_alives = 32
    world, member = client(), Peer("198.51.100.7", subcluster=SUB, traits=short_keep_alives)
    world.connect(member)
    world.node.ask(node.LEAVE, CLUSTER + SUB)
    world.advance(80)
    world.send(member, member.ping())
    return world


@drop
def denied_prefix() -> World:
    world = World()
    world.node.set_rules((HERE.address, 32, False))
    world.send(HERE, PING)
    return world


@drop
def denied_cluster() -> World:
    world = validated()
    world.node.set_rules(clusters=[named("cluster")])
    world.send(HERE, HERE.publish(b"x"))
    return world


@drop
def rate_unvalidated() -> World:
    world = World(unvalidated_per_second=2)
    for i in range(17):
        world.send((f"198.51.{i}.1", 9000), PING)
    return world


@drop
def subnet_backlog() -> World:
    world = World()
    inside.report_backlog(world.node)
    for port in range(9000, 9011):
        world.send(("203.0.113.77", port), PING, local=NODE_ADDRESS)
    return world


@drop
def name_taken() -> World:
    world = World()
    holder = world.connect(Peer("198.51.100.8"))
    (ping,) = only(world.send(HERE, HERE.ping()), codec.PING)
    world.send(HERE, HERE.pong(ping, responderPeerId=holder.peer_id.hex()))
    return world


@drop
def name_unvalidated() -> World:
    return validated(lambda peer: Peer(peer.address, peer_id=named("other")).connection_ping())


@drop
def peers_full() -> World:
    world = World(peers=1, sync_jobs=128)
    inside.crowd(world.node, 65, number("11.0.0.1"), 1, world.mono_us, world.wall_ms)
    world.take()
    neighbour = Peer("11.0.0.200")
    world.send(neighbour, neighbour.ping(), follow=True)
    return world


@drop
def peers_address() -> World:
    world = validated(peers_per_address=1)
    second = Peer(HERE.address, 9001)
    world.send(second, second.ping(), follow=True)
    return world


@drop
def peers_prefix() -> World:
    world = validated(peers_per_prefix=1)
    second = Peer("198.51.100.8")
    world.send(second, second.ping(), follow=True)
    return world


@drop
def parking_replaced() -> World:
    world = World(parked=1)
    for i in range(3):
        joiner = Peer(f"198.51.100.{i + 1}")
        world.send(joiner, joiner.join())
    return world


@drop
def probe_budget() -> World:
    world = relayed_joins(1, by=Peer("192.0.2.1"), probes_per_minute=1024)
    world.connect(Peer("198.51.100.8"))
    world.advance(1)
    return world


@drop
def intro_known() -> World:
    world = introduced(1)
    world.send(HERE, HERE.intro(Peer("198.51.0.8")))
    return world


@drop
def events_full() -> World:
    world = client(event_bytes=2048)
    world.connect(Peer(*HERE.endpoint))
    for i in range(3):
        world.send(HERE, HERE.stream(NODE_ID, b"%d" % i + bytes(600)))
    return world


@drop
def sync_work() -> World:
    world = validated(control_per_minute=0)
    for i in range(20_000):
        if world.count("drop_sync_work") != 0:
            break
        world.send(HERE, HERE.sync(summaries.encode("ab", i.to_bytes(20, "big"), [None] * 16)))
    return world


@drop
def sync_jobs() -> World:
    world = validated(*publishes(200), sync_jobs=1)
    other = world.connect(Peer("198.51.100.8"))
    world.advance(1)
    for peer in (HERE, other):
        world.send(peer, peer.summary([]))
    return world


@drop
def foreign_share() -> World:
    world = validated(sync_per_minute=4)
    world.connect(Peer("203.0.113.9", cluster=None))
    for make in publishes(9):
        world.send(HERE, make(HERE))
    return world


@drop
def queue_full() -> World:
    world = World(queue_datagrams=64)
    peer, *_ = world.connect_many(4)
    batch = [(make(peer), number(peer.address), peer.port, 0) for make in publishes(22)]
    inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)
    return world


@drop
def bandwidth() -> World:
    world = validated()
    world.node.set_limits(bandwidth_out_bytes_per_second=10)
    world.send(HERE, PING)
    return world


@drop
def address_bandwidth() -> World:
    world = validated()
    other = world.connect(Peer("198.51.100.8"))
    world.node.set_limits(address_out_bytes_per_second=100)
    world.send(HERE, HERE.stream(other.peer_id, b"x" * 100))
    return world


@drop
def archive_busy() -> World:
    world = Shelved()
    peer = world.prove(Peer(*HERE.endpoint))
    request = codec.encode(codec.SYNC, usr1=LIST, message=bytes(7))
    for _ in range(1000):
        world.pass_time(0.001)
        world.send(peer, request)
    return world


@drop
def application_peers() -> World:
    return crowded()


@drop
def application_bandwidth() -> World:
    return saturated()


SCENARIOS |= {name: partial(refusing, name) for name in REFUSED}
SCENARIOS["federation_secret"] = intercepted


@pytest.mark.parametrize("name", SCENARIOS)
@pytest.mark.usefixtures("strangers")
def test_a_drop_is_counted_under_its_reason_alone(name: str) -> None:
    drops = SCENARIOS[name]().drops({})
    assert drops.pop(name, 0) > 0, drops
    assert drops == {}, "set up with other drops"


def test_every_reason_has_its_scenario() -> None:
    names = {name.removeprefix("drop_") for name in World().counters() if name.startswith("drop_")}
    assert names == set(SCENARIOS)


def test_counters_only_grow() -> None:
    """Nothing resets them: not a reading, not a change of limits, not time."""
    world = validated()
    for i in range(20):
        before = world.counters()
        world.send(HERE, HERE.publish(b"%d" % (i % 7)))
        world.advance(KEEP_ALIVE / 3)
        world.node.set_limits(replicated_per_minute=5)
        after = world.counters()
        assert all(after[name] >= before[name] for name in before)
