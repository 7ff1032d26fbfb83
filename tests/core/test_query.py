"""Questions for packets: answered from the cache, or passed on; answers come back the same way."""

from __future__ import annotations

from typing import Any

import pytest

from srpnode.core import codec
from tests.core.meetings import CURRENT_TRAITS
from tests.support.core import inside
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    START_MS,
    Peer,
    World,
    client,
    named,
    number,
    only,
)

METERED = CURRENT_TRAITS | 1


@pytest.fixture
def world() -> World:
    return World()


def ask(world: World, peer: Peer, query_id: str = "q", *, hops: int = 1) -> bytes:
    """A question that nobody can answer; it has travelled on."""
    question = peer.query(named("unknown"), named(query_id), world.wall_ms, hops=hops)
    assert world.send(peer, question) != []
    return question


def answer(question: bytes, text: bytes, *, hops: int = 1, index: int = -1) -> bytes:
    """What a peer that holds the packet sends back."""
    frame = codec.decode(question)
    return codec.encode(
        codec.QUERY,
        hops=hops,
        index=index,
        packet_id=codec.sha256(text),
        cluster_id=frame["cluster_id"],
        usr1=codec.sha256(b"event"),
        usr3=frame["usr3"],
        usr4=b"2",
        message=text,
    )


# --- questions that we can answer ---


def test_answer_is_a_copy_of_the_packet(world: World) -> None:
    """Type, query id and mark are the answer's, all else is the packet's."""
    asker, sender = world.connect_many(2)
    data = sender.publish(
        b"x" * 500, clock=7, hops=3, ttl=99_000, usr2=named("key"), usr3=named("own"), sig=b"s" * 64
    )
    world.send(sender, data)
    packet_id = codec.sha256(b"x" * 500)
    (item,) = world.send(asker, asker.query(packet_id, named("q"), world.wall_ms))
    assert item.to == asker.endpoint
    packet, copy = dict(codec.decode(data)), dict(item.frame)
    different = {key for key in packet if packet[key] != copy[key]}
    assert different <= {"type", "usr3", "usr4", "size"}
    assert (copy["type"], copy["usr3"], copy["usr4"]) == (codec.QUERY, named("q"), b"2")
    assert inside.packets(world.node) == {packet_id: data}
    assert world.count("queries_answered") == 1


def test_only_the_asker_is_answered_once_for_each_question(world: World) -> None:
    """Two askers' questions differ by their query id alone."""
    one, two, sender, *_ = world.connect_many(8)
    world.send(sender, sender.publish(b"x"))
    for asker, query_id in ((one, named("q1")), (two, named("q2")), (one, named("q3"))):
        question = asker.query(codec.sha256(b"x"), query_id, world.wall_ms)
        (item,) = world.send(asker, question)
        assert item.to == asker.endpoint
        assert item.frame["usr3"] == query_id
        assert world.send(asker, question) == world.send(sender, question) == []


@pytest.mark.parametrize("hops", [0, 15, 16, 1000])
def test_a_question_is_answered_at_any_distance(world: World, hops: int) -> None:
    asker, sender = world.connect_many(2)
    world.send(sender, sender.publish(b"x"))
    question = asker.query(codec.sha256(b"x"), named("q"), world.wall_ms, hops=hops)
    assert len(world.send(asker, question)) == 1


@pytest.mark.parametrize(("age_ms", "answers"), [(2048, 1), (2049, 0)])
def test_questions_are_good_for_two_seconds(world: World, age_ms: int, answers: int) -> None:
    """By their own stamp."""
    asker, sender = world.connect_many(2)
    world.send(sender, sender.publish(b"x"))
    question = asker.query(codec.sha256(b"x"), named("q"), world.wall_ms - age_ms)
    assert len(world.send(asker, question)) == answers


def test_the_largest_packet_fits_into_an_answer(world: World) -> None:
    """The query id is longer than what it replaces: the answer still fits."""
    asker, sender = world.connect_many(2)
    full: dict[str, Any] = {
        name: named(name)
        for name in ("previous_id", "next_id", "usr2", "usr3", "usr4", "subcluster_id")
    }
    world.send(sender, sender.publish(b"x" * 1024, sig=b"s" * 64, **full))
    (item,) = world.send(asker, asker.query(codec.sha256(b"x" * 1024), named("q"), world.wall_ms))
    assert item.frame["message"] == b"x" * 1024
    assert item.frame["sig"] == b"s" * 64


@pytest.mark.parametrize("held", [True, False])
def test_questions_count_like_packets(held: bool) -> None:
    """An answer is up to seven times as large, and a question that travels on makes others work."""
    world = World(replicated_per_minute=50)
    asker, sender = world.connect_many(2)
    world.send(sender, sender.publish(b"x" * 1024))
    packet_id = codec.sha256(b"x" * 1024) if held else named("unknown")
    questions = [asker.query(packet_id, named(f"{i}"), world.wall_ms) for i in range(200)]
    assert sum(bool(world.send(asker, question)) for question in questions) in (49, 50)
    assert world.count("drop_rate_endpoint") in (150, 151)


# --- questions that travel on ---


def test_a_query_without_an_answer_here_is_relayed(world: World) -> None:
    asker, *others = world.connect_many(5)
    question = asker.query(named("unknown"), named("q"), world.wall_ms)
    sent = world.send(asker, question)
    assert len({item.to for item in sent}) == len(sent) == 3
    assert {item.to for item in sent} <= {peer.endpoint for peer in others}
    assert {item.data for item in sent} == {question[:11] + (2).to_bytes(4, "big") + question[15:]}


@pytest.mark.parametrize("hops", [16, 17, 2**32 - 1])
def test_a_query_ends_after_too_many_hops(world: World, hops: int) -> None:
    asker, other, *_ = world.connect_many(4)
    question = asker.query(named("unknown"), named("far"), world.wall_ms, hops=hops)
    assert world.send(asker, question) == []
    assert world.send(other, answer(ask(world, asker), b"x", hops=hops)) == []
    assert world.drops({}) == {"hops": 2}


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"{}",
        b"[]",
        b"null",
        b'{"packetId":7}',
        b'{"packetId":"abc"}',
        b"\xff\xfe",
        b'{"a":{"b":1}}',
    ],
)
@pytest.mark.usefixtures("strangers")
def test_queries_of_other_forms_are_relayed(world: World, message: bytes) -> None:
    asker, *_ = world.connect_many(5)
    data = codec.encode(
        codec.QUERY,
        hops=1,
        usr1=str(world.wall_ms).encode(),
        usr3=named("q"),
        usr4=b"1",
        message=message,
    )
    assert len(world.send(asker, data)) == 3


def test_an_answer_goes_back_to_who_asked(world: World) -> None:
    """It goes there once, from any sender, and is not stored."""
    asker, other, *rest = world.connect_many(5)
    found = answer(ask(world, asker), b"found it", hops=2)
    answer_to_another = answer(ask(world, other, "another"), b"found it")
    (item,) = world.send(rest[0], found)
    assert item.to == asker.endpoint
    assert item.data == found[:11] + (3).to_bytes(4, "big") + found[15:]
    assert world.send(rest[1], found) == []
    assert [item.to for item in world.send(rest[1], answer_to_another)] == [other.endpoint]
    assert world.cached() == 0


def test_all_packets_of_an_answer_go_back(world: World) -> None:
    """Head and fragments of a split message carry one query id."""
    asker, other = world.connect_many(2)
    question = ask(world, asker)
    for i in range(5):
        (item,) = world.send(other, answer(question, b"fragment %d" % i, index=i))
        assert item.to == asker.endpoint


def test_later_packets_with_its_id_do_not_hide_a_packet(world: World) -> None:
    asker, liar = world.connect(Peer("198.51.100.77")), world.connect(Peer("192.0.2.1"))
    wanted = codec.sha256(b"the packet")
    world.send(asker, asker.publish(b"the packet"))
    for i in range(300):
        world.send(liar, liar.publish(b"%d" % i, packet_id=wanted))
    answers = world.send(liar, liar.query(wanted, named("question"), START_MS))
    assert [item.frame["message"] for item in answers] == [b"the packet", b"0", b"1", b"2"]


def test_answers_leave_room_for_live_packets() -> None:
    """The question may be forged, and anybody can answer it with many packets."""
    world = World(address_out_bytes_per_second=100_000)
    victim, liar, writer = world.connect_many(3)
    question = ask(world, victim)
    sent = [world.send(liar, answer(question, b"%d" % i + bytes(200))) for i in range(1000)]
    assert sum(map(len, sent)) < 500
    packet = writer.publish(b"x" * 900)
    assert victim.endpoint in {item.to for item in world.send(writer, packet)}


def test_answers_without_a_question_are_dropped(world: World) -> None:
    """Nobody asked, or the asker answers itself."""
    asker, other = world.connect_many(2)
    unasked = other.query(named("unknown"), named("never asked"), START_MS)
    assert world.send(other, answer(unasked, b"x")) == []
    assert world.send(asker, answer(ask(world, asker), b"x")) == []
    assert world.drops({}) == {"no_route": 2}


def test_a_route_lasts_two_keep_alives(world: World) -> None:
    asker, other = world.connect_many(2)
    question = ask(world, asker)
    world.advance(2 * KEEP_ALIVE - 1)
    assert len(world.send(other, answer(question, b"in time"))) == 1
    world.advance(2)
    assert world.send(other, answer(question, b"too late")) == []


def test_a_route_ends_with_its_asker() -> None:
    """Somebody else has its place in the table: answers do not go there."""
    world = World(peers=2, spare_peers=0)
    asker, other = world.connect_many(2)
    asker.alive = False
    world.advance(1.4 * KEEP_ALIVE)
    question = ask(world, asker)
    world.advance(0.3 * KEEP_ALIVE)
    newcomer = world.connect(Peer("198.51.101.2"))
    assert world.view(asker) is None
    assert world.send(other, answer(question, b"to nobody")) == []
    assert world.count("drop_no_route") == 1
    assert only(newcomer.received, codec.QUERY) == []


def test_an_answer_is_not_taken_for_an_old_question(world: World) -> None:
    """Its usr1 is the hash of an event name; one in 25 begins with digits, like a time."""
    asker, other = world.connect_many(2)
    frame = codec.decode(answer(ask(world, asker), b"x"))
    values: dict[str, Any] = {
        key: frame[key] for key in ("packet_id", "cluster_id", "usr3", "usr4", "message")
    }
    assert len(world.send(other, codec.encode(codec.QUERY, usr1=b"123" + bytes(29), **values))) == 1


def test_the_peer_of_an_application_relays_no_questions() -> None:
    """In a large subcluster each question would cause dozens."""
    world = client()
    asker, *_ = world.connect_many(4)
    unknown = asker.query(named("unknown"), named("q"), world.wall_ms)
    assert world.send(asker, unknown) == []


def test_the_peer_of_an_application_answers_a_crowd_like_one_peer() -> None:
    world = client(sync_per_minute=20)
    askers = world.connect_many(5)
    world.send(askers[0], askers[0].publish(b"x", packet_id=named("wanted")))
    answers = 0
    for turn in range(20):
        for asker in askers:
            question = asker.query(named("wanted"), named(f"{turn} {asker}"), world.wall_ms)
            answers += len(world.send(asker, question))
    assert 10 <= answers <= 20


def test_answers_to_our_own_question_are_events() -> None:
    world = client()
    other = world.connect(Peer("198.51.100.7"))
    world.node.app_events()
    question = other.query(named("unknown"), named("q"), world.wall_ms)
    assert world.node.query(question) == 1
    assert [item.to for item in world.take()] == [other.endpoint]
    found = answer(question, b"found it")
    assert world.send(other, found) == world.send(other, found) == []
    assert world.node.app_events() == [("answer", found, other.endpoint)]


@pytest.mark.parametrize(
    "data",
    [
        Peer("192.0.2.7").publish(b"x", usr3=named("q")),
        Peer("192.0.2.7").query(named("x"), b"short", START_MS),
    ],
    ids=["no query", "no query ID"],
)
def test_a_program_cannot_send_a_malformed_question(data: bytes) -> None:
    world = client()
    world.connect_many(3)

    with pytest.raises(OSError, match="refused"):
        world.node.query(data)

    assert world.take() == []


def question(message: bytes, **fields: Any) -> bytes:
    return codec.encode(codec.QUERY, hops=1, usr3=named("q"), usr4=b"1", message=message, **fields)


WANTED = b'{"packetId":"%s"}' % codec.sha256(b"x").hex().encode()


@pytest.mark.parametrize("mark", [None, b"\2", b"\1\1"])
def test_a_question_without_a_time_or_the_mark_of_a_receipt_gets_the_packet(
    world: World, mark: bytes | None
) -> None:
    asker = world.connect(Peer("198.51.100.7"))
    world.send(asker, asker.publish(b"x"))

    (item,) = world.send(asker, question(WANTED, usr2=mark))

    assert item.frame["message"] == b"x"


@pytest.mark.parametrize("mark", [None, b"\1"], ids=["packet", "receipt"])
def test_a_question_that_names_no_packet_is_relayed_and_not_answered(
    world: World, mark: bytes | None
) -> None:
    asker, other = world.connect_many(2)
    world.send(asker, asker.publish(b"x", packet_id=bytes(32)))

    sent = world.send(asker, question(b"{}", usr2=mark, cluster_id=asker.cluster))

    assert [item.to for item in sent] == [other.endpoint]


def test_questions_above_their_limit_do_not_use_the_reserve_of_publishes() -> None:
    world = World(replicated_per_minute=5)
    asker, _ = world.connect_many(2)

    for i in range(10):
        world.send(asker, asker.query(named("x"), named(str(i)), world.wall_ms))

    assert world.drops({}) == {"rate_endpoint": 5}


@pytest.mark.parametrize(
    ("case", "reason"), [("own", "no_route"), ("expired", "no_route"), ("far", "hops")]
)
def test_an_answer_is_not_relayed_to_its_sender_to_an_expired_asker_or_too_far(
    world: World, case: str, reason: str
) -> None:
    asker = world.connect(Peer("198.51.100.7"))
    world.pass_time(3.5 * KEEP_ALIVE)
    holder = world.connect(Peer("198.51.100.8"))
    reply = answer(ask(world, asker), b"x", hops=16 if case == "far" else 1)
    world.pass_time(KEEP_ALIVE if case == "expired" else 0)

    assert world.send(asker if case == "own" else holder, reply) == []
    assert world.drops({}) == {reason: 1}


def test_a_client_answers_one_peer_with_an_eighth_of_its_rate_in_the_long_run() -> None:
    world = client(sync_per_minute=80)
    asker = world.connect(Peer("198.51.100.7"))
    world.send(asker, asker.publish(b"x"))
    answers = []

    for turn in range(300):
        world.pass_time(0.3)
        data = asker.query(codec.sha256(b"x"), named(str(turn)), world.wall_ms)
        answers.append(len(world.send(asker, data)))

    assert sum(answers[-100:]) in (4, 5, 6), "in half a minute"


def send_batch(world: World, peer: Peer, packets: list[bytes]) -> list[bytes]:
    batch = [(data, number(peer.address), peer.port, 0) for data in packets]
    sent = inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)
    return [item[0] for item in sent]


def test_a_question_does_not_inherit_the_packet_id_of_the_one_before(world: World) -> None:
    asker = world.connect(Peer("198.51.100.7"))
    world.send(asker, asker.publish(b"x"))
    first = asker.query(codec.sha256(b"x"), named("first"), world.wall_ms)

    assert len(send_batch(world, asker, [first, question(b"{}")])) == 1


@pytest.mark.parametrize(
    "data",
    [question(WANTED), question(WANTED, usr2=b"\1"), question(b"{}", cluster_id=named("cluster"))],
    ids=["answer", "receipt", "relayed copy"],
)
def test_what_a_question_causes_is_dropped_if_the_queue_is_full(data: bytes) -> None:
    world = World(queue_datagrams=64)
    asker, _ = world.connect_many(2)
    world.send(asker, asker.publish(b"x"))

    sent = send_batch(world, asker, [*64 * [asker.ping()], data])

    assert [each[4] for each in sent] == 64 * [codec.PONG]
    assert set(world.drops({})) == {"queue_full"}


# --- questions of reference peers, which name no room ---


def enter(world: World, count: int, room: str, network: str) -> list[Peer]:
    """Members that get no packets of other rooms."""
    return world.connect_many(count, network=network, subcluster=named(room), traits=METERED)


def ask_without_room(world: World, peer: Peer, query_id: str = "q", hops: int = 1) -> list[Any]:
    data = codec.encode(codec.QUERY, hops=hops, usr3=named(query_id), usr4=b"1", message=b"{}")
    return sorted(item.to for item in world.send(peer, data))


def list_endpoints(peers: list[Peer]) -> list[Any]:
    return sorted(peer.endpoint for peer in peers)


@pytest.mark.parametrize("separate_rooms", [False, True])
def test_a_question_without_a_room_reaches_the_askers_roommates_only(separate_rooms: bool) -> None:
    world = World(separate_rooms=separate_rooms)
    asker, *roommates = enter(world, 8, "ours", "198.51.100")
    enter(world, 3, "theirs", "198.51.101")

    assert ask_without_room(world, asker) == list_endpoints(roommates)


def test_a_large_room_does_not_take_all_copies_of_a_question(world: World) -> None:
    asker, *few = enter(world, 3, "small", "198.51.100")
    enter(world, 40, "lobby", "198.51.101")
    inside.make_member(world.node, asker.endpoint, CLUSTER, named("lobby"))

    receivers = ask_without_room(world, asker)

    assert len(set(receivers)) == len(receivers) == 16
    assert set(list_endpoints(few)) < set(receivers)


@pytest.mark.usefixtures("strangers")
def test_a_question_without_a_room_still_reaches_strangers_that_carry_packets(world: World) -> None:
    asker, *roommates = enter(world, 5, "ours", "198.51.100")
    carriers = world.connect_many(3, network="198.51.101")

    assert ask_without_room(world, asker) == list_endpoints(roommates + carriers)


def test_a_question_reaches_three_roommates_when_the_budget_of_copies_is_used_up() -> None:
    world = World(fan_out_packets_per_second=40)
    asker, *_ = enter(world, 11, "ours", "198.51.100")

    copies = [len(ask_without_room(world, asker, str(i))) for i in range(4)]

    assert copies == [10, 10, 3, 3]
    assert world.count("fan_outs_narrowed") == 2


def test_a_member_that_relays_a_question_does_not_spread_it_to_its_own_rooms(world: World) -> None:
    relayer, _ = enter(world, 2, "ours", "198.51.100")

    assert ask_without_room(world, relayer, hops=2) == []


def test_a_copy_that_overtakes_a_question_hides_it_from_no_roommate() -> None:
    sibling = Peer("203.0.113.5", 3512)
    world = World(siblings=(sibling,))
    world.connect(sibling)
    asker, roommate = enter(world, 2, "ours", "198.51.100")
    ask_without_room(world, sibling, hops=2)

    assert roommate.endpoint in ask_without_room(world, asker)
    assert ask_without_room(world, asker) == []


def test_a_relayed_copy_that_follows_a_question_is_a_duplicate(world: World) -> None:
    asker, roommate = enter(world, 2, "ours", "198.51.100")
    ask_without_room(world, asker)

    assert ask_without_room(world, roommate, hops=3) == []
    assert world.drops({}) == {"duplicate": 1}


@pytest.mark.parametrize("query_id", "abcd")
def test_a_later_question_with_the_same_id_diverts_no_answer(query_id: str) -> None:
    world = World(return_routes=8)
    asker, thief, holder = world.connect_many(3)
    ask(world, asker, "expires")
    world.advance(KEEP_ALIVE)
    found = answer(ask(world, asker, query_id), b"x")
    world.advance(KEEP_ALIVE + 1)
    ask_without_room(world, thief, query_id)

    assert [item.to for item in world.send(holder, found)] == [asker.endpoint]
