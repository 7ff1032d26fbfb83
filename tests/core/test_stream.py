"""Streams: forwarded to the peer that they name, for those that no hole punching connects."""

from __future__ import annotations

import errno

import pytest

from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from tests.support.core.private import OLD, SERVER, SHOP, Holder, private
from tests.support.core.world import KEEP_ALIVE, NODE_ID, Peer, World, client, named


@pytest.fixture
def world() -> World:
    return World()


@pytest.mark.parametrize("hops", [0, 1, 15])
def test_a_stream_goes_to_the_peer_that_it_names(world: World, hops: int) -> None:
    """A hop older (the reference forgets to count), else untouched, as often as it comes."""
    one, two, *_ = world.connect_many(5)
    data = one.stream(two.peer_id, b"x" * 1024, hops=hops)
    for _ in range(5):
        (item,) = world.send(one, data)
        assert item.to == two.endpoint
        assert item.data == data[:11] + (hops + 1).to_bytes(4, "big") + data[15:]
    assert world.cached() == 0


@pytest.mark.parametrize("hops", [16, 17, 2**32 - 1])
def test_a_stream_ends_after_too_many_hops(world: World, hops: int) -> None:
    """So two proxies that each believe the other knows the way do not loop."""
    one, two = world.connect_many(2)
    assert world.send(one, one.stream(two.peer_id, b"x", hops=hops)) == []
    assert world.drops({}) == {"hops": 1}


@pytest.mark.parametrize(
    "to", [None, b"", b"x" * 31, named("nobody"), NODE_ID, "itself", "one that left"]
)
def test_a_stream_to_an_unknown_peer_is_dropped(world: World, to: bytes | str | None) -> None:
    one = world.connect(Peer("198.51.100.7"))
    left = world.connect(Peer("198.51.100.8", alive=False))
    world.advance(4 * KEEP_ALIVE + 1)
    if isinstance(to, str):
        to = one.peer_id if to == "itself" else left.peer_id
    before = world.counters()
    assert (
        world.send(one, codec.encode(codec.STREAM, usr3=to, usr4=one.peer_id, message=b"x")) == []
    )
    assert world.drops(before) == {"no_destination": 1}


def test_the_head_of_a_split_message_is_forwarded(world: World) -> None:
    """The head of a split message is JSON; it is forwarded like every part."""
    one, two = world.connect_many(2)
    for part in codec.split(b"x" * 3000, ts=1):
        data = codec.encode(
            codec.STREAM,
            index=part["index"],
            packet_id=part["packet_id"],
            previous_id=part["previous_id"],
            usr3=two.peer_id,
            usr4=one.peer_id,
            message=part["message"],
        )
        (item,) = world.send(one, data)
        assert item.to == two.endpoint


# --- from another port ---
# A reference peer behind a hard NAT streams to its proxy from the socket that reached the other.


def test_a_stream_may_come_from_any_port_of_its_senders_address(world: World) -> None:
    """Streams to the sender still go to its validated endpoint."""
    hard = world.connect(Peer("198.51.100.8", nat_type=5))
    easy = world.connect(Peer("198.51.100.9", nat_type=7))
    (item,) = world.send((hard.address, 40_000), hard.stream(easy.peer_id, b"heard"))
    assert item.to == easy.endpoint
    (item,) = world.send(easy, easy.stream(hard.peer_id, b"back"))
    assert item.to == hard.endpoint
    world.pass_time(5 * KEEP_ALIVE)
    assert world.send((hard.address, 40_000), hard.stream(easy.peer_id, b"late")) == []


@pytest.mark.parametrize("what", ["another address", "nobody's name"])
def test_streams_from_other_endpoints_are_dropped(world: World, what: str) -> None:
    hard, easy = world.connect_many(2)
    sender = Peer("198.51.100.77") if what == "nobody's name" else hard
    source = ("198.51.100.66" if what == "another address" else hard.address, 40_000)
    assert world.send(source, sender.stream(easy.peer_id, b"x")) == []
    assert world.drops({}) == {"unvalidated": 1}


def test_a_peer_without_a_token_may_stream_from_another_port_where_tokens_are_optional() -> None:
    world = private(AccessSettings(issuers=(SHOP,)))
    hard, easy = (world.connect(Holder(f"198.51.100.{i}")) for i in (1, 2))

    (item,) = world.send((hard.address, 40_000), hard.stream(easy.peer_id, b"x"))

    assert item.to == easy.endpoint


@pytest.mark.parametrize(("secrets", "is_relayed"), [((), True), ((OLD,), False)])
def test_the_federation_secret_admits_only_the_port_of_a_linked_server(secrets, is_relayed) -> None:
    world = private(AccessSettings(secrets=secrets, requires_secret=False), siblings=(SERVER,))
    world.advance(1)
    peer = world.connect(Peer("198.51.100.7"))

    sent = world.send((SERVER.address, 40_000), SERVER.stream(peer.peer_id, b"x"))

    assert bool(sent) == is_relayed


def test_a_stream_from_another_port_needs_a_sender_that_is_still_validated(world: World) -> None:
    hard = world.connect(Peer("198.51.100.8"))
    world.pass_time(4 * KEEP_ALIVE)
    easy = world.connect(Peer("198.51.100.9"))

    assert world.send((hard.address, 40_000), hard.stream(easy.peer_id, b"x")) == []
    assert world.drops({}) == {"unvalidated": 1}


def test_a_stream_is_not_relayed_to_a_peer_whose_validation_has_ended(world: World) -> None:
    gone = world.connect(Peer("198.51.100.8"))
    world.pass_time(4 * KEEP_ALIVE)
    sender = world.connect(Peer("198.51.100.9"))

    assert world.send(sender, sender.stream(gone.peer_id, b"x")) == []
    assert world.drops({}) == {"no_destination": 1}


@pytest.mark.parametrize(
    ("address", "seconds", "is_taken"),
    [("192.0.2.7", 3, True), ("192.0.2.8", 3, False), ("192.0.2.7", 0, False)],
    ids=["its address", "other address", "only introduced"],
)
def test_a_client_takes_streams_from_the_address_of_a_member_that_it_reaches_by_relay(
    address: str, seconds: int, is_taken: bool
) -> None:
    world = client(siblings=(SERVER,))
    member = Peer("192.0.2.7", nat_type=5)
    world.send(world.prove(SERVER), SERVER.intro(member))
    world.advance(seconds)

    world.send((address, 40_000), member.stream(NODE_ID, b"x"))

    assert ("stream" in [event[0] for event in world.node.app_events()]) == is_taken


def test_a_path_probe_from_an_unvalidated_port_is_dropped() -> None:
    world = client()
    peer = world.connect(Peer("198.51.100.7"))
    names = {"usr1": b"srp/path", "usr3": NODE_ID, "usr4": peer.peer_id}

    world.send((peer.address, 40_000), codec.encode(codec.STREAM, message=b"x", **names))

    assert world.drops({}) == {"unvalidated": 1}


# The byte after a field is 0, so it would complete a peer ID that ends with 0.
ENDS_WITH_ZERO = NODE_ID[:31] + b"\0"


def test_a_truncated_peer_id_names_no_sender() -> None:
    world = World()
    hard = world.connect(Peer("198.51.100.8", peer_id=ENDS_WITH_ZERO))
    easy = world.connect(Peer("198.51.100.9"))
    data = codec.encode(codec.STREAM, usr3=easy.peer_id, usr4=hard.peer_id[:31], message=b"x")

    assert world.send((hard.address, 40_000), data) == []


def test_a_truncated_peer_id_does_not_name_a_client() -> None:
    world = client(peer_id=ENDS_WITH_ZERO, control_per_minute=5)
    peer = world.connect(Peer("198.51.100.7"))

    for i in range(10):
        world.send(peer, peer.stream(ENDS_WITH_ZERO[:31], b"%d" % i))

    assert set(world.drops({})) == {"no_destination", "rate_endpoint"}


# --- shares of the receiver's bandwidth ---


def flood(world: World, sender: Peer, receiver: Peer, count: int) -> int:
    """Returns how many streams of 1000 bytes arrive."""
    data = sender.stream(receiver.peer_id, b"x")
    data = sender.stream(receiver.peer_id, bytes(1001 - len(data)))
    return sum(len(world.send(sender, data)) for _ in range(count))


def test_a_flood_takes_half_of_a_peers_bandwidth_and_another_sender_still_has_a_quarter() -> None:
    """What that sender has sent to an idle peer before does not count."""
    world = World(address_out_bytes_per_second=40_000)
    flooder, other, receiver, idle = world.connect_many(4)
    world.pass_time(1)
    assert flood(world, other, idle, 9) == 9

    assert flood(world, flooder, receiver, 40) in (20, 21, 22)
    assert flood(world, other, receiver, 40) in (9, 10)


@pytest.mark.parametrize(("senders", "kilobytes"), [(1, 1000), (2, 700), (3, 450), (5, 300)])
def test_simultaneous_bursts_may_use_three_quarters_of_a_peers_bandwidth(senders, kilobytes):
    world = World()
    receiver, *others = world.connect_many(1 + senders)
    world.pass_time(1)

    arrived = sum(flood(world, each, receiver, 10) for each in others * (kilobytes // 10))

    assert arrived == senders * kilobytes


@pytest.mark.parametrize("callers", [1, 3])
def test_a_burst_passes_beside_calls_that_exceed_a_peers_bandwidth(callers):
    world = World(address_out_bytes_per_second=200_000)
    receiver, sender, *others = world.connect_many(2 + callers)
    for caller in others * (900 // callers):
        world.pass_time(1 / 260)
        flood(world, caller, receiver, 1)
    assert world.count("drop_address_bandwidth") > 0

    assert flood(world, sender, receiver, 40) == 40


def test_a_burst_in_each_second_passes_beside_a_call_that_exceeds_a_peers_bandwidth():
    world = World(address_out_bytes_per_second=200_000)
    receiver, sender, caller = world.connect_many(3)
    bursts = []

    for _ in range(8):
        for _ in range(260):
            world.pass_time(1 / 260)
            flood(world, caller, receiver, 1)
        bursts.append(flood(world, sender, receiver, 40))

    assert world.count("drop_address_bandwidth") > 0
    assert bursts == [40] * 8


# --- ours ---


def test_a_client_relays_a_stream_for_another_peer_and_does_not_report_it() -> None:
    world = client()
    one, two = world.connect_many(2)

    assert [item.to for item in world.send(one, one.stream(two.peer_id, b"x"))] == [two.endpoint]
    assert "stream" not in [event[0] for event in world.node.app_events()]


def test_a_stream_to_us_is_an_event_once() -> None:
    world = client()
    peer = world.connect(Peer("198.51.100.7"))
    world.node.app_events()
    data = peer.stream(NODE_ID, b"hello")
    for _ in range(3):
        assert world.send(peer, data) == []
    assert world.node.app_events() == [("stream", data, peer.endpoint)]


def test_our_stream_goes_to_its_receiver_or_fails() -> None:
    world = client()
    peer = world.connect(Peer("198.51.100.7"))
    world.node.stream(peer.stream(peer.peer_id, b"hello"))
    assert [item.to for item in world.take()] == [peer.endpoint]
    with pytest.raises(OSError, match="refused"):
        world.node.stream(peer.stream(named("nobody"), b"hello"))
    assert world.take() == []


RECEIVER = Peer("198.51.100.7")


@pytest.mark.parametrize(
    ("command", "data", "error"),
    [
        (node.STREAM, RECEIVER.publish(b"x", usr3=RECEIVER.peer_id), errno.EINVAL),
        (node.STREAM, RECEIVER.stream(RECEIVER.peer_id[:31], b"x"), errno.EINVAL),
        (node.BURST, RECEIVER.stream(RECEIVER.peer_id[:31], b"x"), errno.EINVAL),
        (node.BURST, RECEIVER.stream(named("nobody"), b"x"), errno.EHOSTUNREACH),
    ],
    ids=["no stream", "no receiver", "burst without receiver", "burst to nobody"],
)
def test_a_program_learns_why_its_stream_cannot_be_sent(command, data, error) -> None:
    world = client()
    world.connect(RECEIVER)

    with pytest.raises(OSError, match="refused") as caught:
        world.node.ask(command, data)

    assert (caught.value.errno, world.take()) == (error, [])


@pytest.mark.parametrize("command", [node.STREAM, node.BURST], ids=["stream", "burst"])
def test_a_program_learns_that_the_bandwidth_limit_has_dropped_its_stream(command) -> None:
    world = client(bandwidth_out_bytes_per_second=2500)
    data = RECEIVER.stream(world.connect(RECEIVER).peer_id, bytes(1000))
    world.node.ask(command, data)

    with pytest.raises(OSError, match="refused") as caught:
        world.node.ask(command, data)

    assert (caught.value.errno, len(world.take())) == (errno.ENOBUFS, 1)
