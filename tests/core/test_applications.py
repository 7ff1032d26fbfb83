"""Named applications are accounted for separately, and cannot exceed their limits."""

import random

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.applications import CHAT, GAME, Host, crowded, relay, saturated
from tests.support.core.world import SUB, Peer, named, only


@pytest.mark.parametrize("flooder", ["game", "unnamed"])
@pytest.mark.parametrize(("size", "prefix"), [(1000, b""), (1, b""), (1000, b"same")])
def test_a_flood_evicts_nothing_from_a_reservation(flooder, size, prefix):
    host = Host(CHAT, GAME)
    ids = host.publish("chat", 30, prefix=prefix)
    host.publish(flooder, 1500, size, prefix)
    ids += host.publish("chat", 30)
    assert host.count("cache_ejected") > 0
    assert host.held("chat") == ids


def test_a_full_reservation_evicts_only_its_own_oldest_packets():
    host = Host(CHAT)
    others, ids = host.publish("unnamed", 100), host.publish("chat", 300)
    held = host.held("chat")
    assert 75 < len(held) < 200  # it may also use free memory
    assert held == ids[-len(held) :]
    assert host.held("unnamed") == others


def test_a_new_reservation_protects_packets_that_are_already_cached():
    host = Host(GAME)
    game, chat = host.publish("game", 50), host.publish("chat", 50)
    received = host.usage()["game"]["in_bytes"]
    host.configure(CHAT, GAME)
    host.publish("unnamed", 500)
    assert (host.held("game"), host.held("chat")) == (game, chat)
    assert host.usage()["game"]["in_bytes"] == received > 50_000


def test_reservations_that_exceed_the_cache_share_it_equally():
    host = Host(*(Application(name, cache_bytes=10**9) for name in ("chat", "game")))
    for name in ("chat", "game", "unnamed"):
        host.publish(name, 300)
    assert len(host.held("chat")) == len(host.held("game")) > 100
    assert host.held("unnamed")


def test_accounts_stay_exact_through_reloads_floods_and_expiry():
    draw, host = random.Random(1), Host()
    for _ in range(80):
        names = draw.sample("abc", draw.randrange(4))
        host.configure(*(Application(n, cache_bytes=draw.choice([0, 2000, 99_000])) for n in names))
        for name in draw.sample("abcd", 2):
            size, ttl = draw.choice([1, 300, 1000]), draw.choice([2000, 900_000])
            host.publish(name, draw.randrange(300), size, ttl=ttl)
        host.advance(3)
        inside.check(host.node)
        assert sum(len(host.held(name)) for name in "abcd") == host.cached()


def test_a_peer_above_the_limit_is_admitted_when_another_has_gone():
    host = crowded()
    first, second, extra = host.members
    host.send(second, second.join(clock=2))
    assert not only(extra.received, codec.INTRO)
    assert (host.usage()["chat"]["peers"], host.usage()["chat"]["dropped"]) == (2, 1)
    first.alive = False
    host.advance(200)
    host.send(extra, extra.join(clock=2))
    assert only(extra.received, codec.INTRO)


def test_the_peer_limit_does_not_affect_other_clusters():
    host = crowded()
    for number in range(10, 15):
        host.join("unnamed", number)
    assert host.usage()["other"]["peers"] == 5


@pytest.mark.usefixtures("strangers")
def test_the_bandwidth_limit_spares_introductions_and_other_clusters():
    host = saturated()
    assert host.usage()["chat"]["out_bytes"] > 9_000
    assert relay(host, "unnamed", "198.51.101") > 40_000
    assert only(host.join("chat", 7).received, codec.INTRO)
    host.pass_time(1)
    assert relay(host, "chat", "198.51.102") > 9_000


def test_a_linked_server_is_not_refused_by_a_full_application():
    server = Peer("203.0.113.9", 3511, cluster=named("chat"), subcluster=SUB)
    host = Host(Application("chat", peers=1), siblings=(server,))
    host.advance(1)
    host.join("chat", 1)

    host.send(server, server.join())

    assert host.drops({}) == {}


@pytest.mark.parametrize("kind", ["publish", "query"])
def test_the_bandwidth_limit_covers_publishes_and_queries(kind):
    host = Host(Application("chat", bytes_per_second=5000))
    sender, receiver = host.connect_many(2, cluster=named("chat"))
    packets = {
        "publish": [sender.publish(b"%800d" % i) for i in range(50)],
        "query": [sender.query(named("x"), named(str(i)), host.wall_ms) for i in range(50)],
    }
    receiver.received.clear()

    for packet in packets[kind]:
        host.send(sender, packet)

    assert 3000 < sum(len(item.data) for item in receiver.received) <= 5000
    assert host.count("drop_application_bandwidth") > 0
