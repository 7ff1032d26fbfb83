"""Unvalidated sources share a budget. An overloaded driver makes it smaller."""

from __future__ import annotations

import pytest

from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.world import Peer, World, client, number, only

LIMIT = 6400
FLOOR = LIMIT // 32
STEP_S = 1 / 64


def newcomers(limit: int = LIMIT) -> World:
    return World(unvalidated_per_second=limit, peers=20_000)


def allowed(world: World) -> int:
    return int(world.node.gauges()["unvalidated_per_second"])


def ask(world: World, count: int, first: int) -> int:
    """`count` new endpoints send a ping each. Returns the number of answers."""
    answered = 0
    for i in range(first, first + count):
        peer = Peer(f"198.{18 + i // 65_000}.{i // 250 % 250}.{i % 250 + 1}")
        answered += bool(world.send(peer.endpoint, peer.ping()))
    return answered


def overload(world: World, seconds: float, asking: int, first: int = 0) -> int:
    """During an overload, `asking` new sources ping in each step. Returns the number of answers."""
    answered = 0
    for i in range(round(seconds / STEP_S)):
        answered += ask(world, asking, first + i * asking)
        world.node.overloaded(world.mono_us, world.wall_ms)
        world.pass_time(STEP_S)
    return answered


# --- who gets it ---


@pytest.mark.full
def test_a_flood_of_new_sources_leaves_room_for_those_who_ask_again() -> None:
    """New ones get three eighths. Half is for those that were refused three times."""
    world = newcomers()
    answered = [0] * 4
    for i in range(128):
        for turn in range(4):
            answered[turn] += ask(world, 100, 100 * i)
        world.pass_time(STEP_S)
    assert 0.33 * 2 * LIMIT < answered[0] <= 0.4 * 2 * LIMIT
    assert answered[1] + answered[2] < 10
    assert 0.45 * 2 * LIMIT < answered[3] <= 0.52 * 2 * LIMIT


def test_a_flood_leaves_room_for_addresses_where_a_peer_is_known() -> None:
    """A client that is known by its main socket is answered at its probe socket."""
    world = newcomers()
    peer = world.connect(Peer("203.0.113.77"))
    for i in range(20):
        ask(world, 200, 200 * i)
        probe = Peer(peer.address, 9001 + i)
        assert only(world.send(probe, probe.ping()), codec.PONG)
        world.pass_time(STEP_S)


def test_a_flood_is_nothing_to_validated_peers() -> None:
    world = newcomers(limit=100)
    one, two = world.connect_many(2)
    ask(world, 1000, 0)
    assert world.count("drop_rate_unvalidated") > 900
    assert [item.to for item in world.send(one, one.stream(two.peer_id, b"x"))] == [two.endpoint]
    assert only(world.send(one, one.ping()), codec.PONG)


@pytest.mark.full
def test_a_network_that_pings_without_end_shares_the_budget() -> None:
    """Some validated endpoints do not get more answers than a crowd of others."""
    world = newcomers()
    flooders, honest = world.connect_many(10), world.connect(Peer("203.0.113.77"))
    answered = 0
    for i in range(640):
        flooder = flooders[i % 10]
        answered += sum(bool(world.send(flooder, flooder.ping())) for _ in range(100))
        assert only(world.send(honest, honest.ping()), codec.PONG)
        world.pass_time(STEP_S)
    assert answered <= 10 * (1000 + LIMIT // 2) + 1000


def test_the_budget_is_given_out_a_little_at_a_time() -> None:
    """No queue of answers builds up in which everybody waits; a short pause is made up for."""
    world = newcomers()
    world.pass_time(1)
    assert ask(world, 200, 0) <= LIMIT // 64
    parts = []
    for i in range(1, 101):
        world.pass_time(0.002)
        parts.append(ask(world, 20, 200 * i))
    assert max(parts) <= LIMIT // 500
    assert sum(parts) >= 0.35 * LIMIT / 5


# --- how much there is ---


@pytest.mark.full
def test_overload_halves_the_budget_down_to_a_floor() -> None:
    world = newcomers()
    assert allowed(world) == LIMIT
    overload(world, 0.3, asking=300)
    assert allowed(world) == LIMIT // 2, "a cut is followed by another before it could be felt"
    overload(world, 2, asking=300, first=10_000)
    assert allowed(world) == FLOOR
    assert world.count("admission_cuts") == 5
    assert FLOOR // 4 <= overload(world, 1, asking=50, first=60_000) <= FLOOR
    inside.check(world.node)


def test_the_budget_grows_back_in_a_minute() -> None:
    world = newcomers()
    overload(world, 2, asking=50)
    assert allowed(world) == FLOOR
    for second in range(1, 63):
        world.pass_time(1)
        ask(world, 1, 10_000 + second)
        assert allowed(world) == FLOOR + second * LIMIT // 64
    overload(world, 2, asking=50, first=20_000)
    world.pass_time(100)
    ask(world, 1, 30_000)
    assert allowed(world) == LIMIT, "whether anybody asks meanwhile or not"


def test_an_overload_by_others_takes_nothing_from_unvalidated_sources() -> None:
    """Garbage that fills the buffer does not lock newcomers out."""
    world = newcomers()
    overload(world, 1, asking=1)
    assert allowed(world) == LIMIT
    ask(world, 1000, 10_000)
    world.pass_time(70)
    world.node.overloaded(world.mono_us, world.wall_ms)
    assert allowed(world) == LIMIT, "nor does what they did long ago"


@pytest.mark.full
def test_clients_get_in_through_the_floor() -> None:
    """Twenty ask twice a second, beside 19 200 pings a second from ever new endpoints."""
    world = newcomers()
    overload(world, 2, asking=300)
    clients = [Peer("203.0.113.7", 9000 + i) for i in range(20)]
    waiting = set(range(20))
    for i in range(10 * 64):
        ask(world, 300, 100_000 + i * 300)
        world.node.overloaded(world.mono_us, world.wall_ms)
        if i % 32 in waiting and world.send(clients[i % 32], clients[i % 32].ping()):
            waiting.remove(i % 32)
        if not waiting:
            break
        world.pass_time(STEP_S)
    assert allowed(world) == FLOOR
    assert not waiting


def test_an_unlimited_budget_stays_unlimited() -> None:
    world = newcomers(limit=0)
    assert overload(world, 1, asking=20) == 1280
    assert allowed(world) == world.count("admission_cuts") == 0


@pytest.mark.parametrize("limit", [1, 5, 31, 639, 640, 1_000_000_000])
def test_any_limit_can_be_cut(limit: int) -> None:
    """Also one that is set after the cut."""
    world = newcomers()
    overload(world, 2, asking=50)
    world.node.set_limits(unvalidated_per_second=limit)
    assert limit // 32 <= allowed(world) <= limit // 32 + 1
    world.pass_time(1)
    assert ask(world, 20, 10_000) > 0


@pytest.mark.parametrize(
    ("source", "local", "is_exempt"),
    [
        ("203.0.113.77", "203.0.113.5", False),
        ("10.200.0.77", "10.0.0.5", False),
        ("203.0.113.8", "203.0.113.5", True),
        ("198.51.100.77", "203.0.113.5", True),
        ("198.51.100.77", "10.0.0.5", True),
        ("127.0.0.77", "127.0.0.1", True),
        ("10.0.0.5", "10.0.0.5", True),  # the gateway
    ],
)
def test_a_backlog_delays_only_new_addresses_of_the_subnet(source, local, is_exempt):
    world = World()
    world.connect(Peer("203.0.113.8"))
    inside.report_backlog(world.node)
    peers = [Peer(source, port) for port in range(9100, 9112)]

    answered = sum(bool(world.send(peer, peer.ping(), local=local)) for peer in peers)

    assert answered == (12 if is_exempt else 10)


def test_a_backlog_does_not_delay_the_responses_of_a_client():
    world = client(address=number("10.0.0.5"))
    inside.report_backlog(world.node)
    peers = [Peer("10.0.0.77", port) for port in range(9100, 9112)]

    assert all(world.send(peer, peer.ping()) for peer in peers)


def asks_in_a_flood(world: World, peer: Peer) -> bool:
    """Whether a peer gets a response after new sources have used up their part of the budget."""
    first = world.count("in_datagrams")
    while ask(world, 1, first):
        first += 1
    return bool(world.send(peer, peer.ping()))


@pytest.mark.parametrize(
    ("pauses_s", "is_answered"),
    [((0,), False), ((0, 0), True), ((3, 3), True), ((0, 8.5), False), ((4.5, 4.5), False)],
    ids=["twice", "at once", "patiently", "long ago", "too slowly"],
)
def test_a_source_that_was_refused_three_times_lately_gets_in(pauses_s, is_answered):
    world, peer = newcomers(64), Peer("192.0.2.7")
    assert not asks_in_a_flood(world, peer)
    assert not asks_in_a_flood(world, peer)
    world.pass_time(pauses_s[0])
    for pause_s in pauses_s[1:]:
        assert not asks_in_a_flood(world, peer)
        world.pass_time(pause_s)

    assert asks_in_a_flood(world, peer) == is_answered


def test_pings_of_a_network_above_a_thousand_a_second_need_the_budget():
    world = newcomers(64)
    peer = world.connect(Peer("192.0.2.7"))
    ping = peer.ping()

    answered = sum(bool(world.send(peer, ping)) for _ in range(1100))

    assert 1010 < answered < 1040
    assert world.drops({}) == {"rate_unvalidated": 1100 - answered}


def test_an_overload_cuts_the_budget_once_in_a_quarter_of_a_second_down_to_a_floor():
    world, budgets = newcomers(640), []
    for quarter in range(8):
        ask(world, 20, 20 * quarter)
        world.pass_time(0.25)
        for _ in range(3):
            world.node.overloaded(world.mono_us, world.wall_ms)
        budgets.append(allowed(world))

    assert budgets == [320, 160, 80, 40, 20, 20, 20, 20]
    assert world.count("admission_cuts") == 5


def test_relayed_streams_do_not_need_the_budget():
    world = newcomers(64)
    one, two = world.connect_many(2)
    stream = one.stream(two.peer_id, b"x")

    assert sum(len(world.send(one, stream)) for _ in range(1100)) == 1100
