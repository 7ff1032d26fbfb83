"""Who gets a verdict, and which verdicts a client believes."""

from dataclasses import replace

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node, tokens
from srpnode.core.access_settings import AccessSettings, pack_token
from tests.core.behind import HUBS, Behind
from tests.core.joins import stamped
from tests.support.core.applications import Host
from tests.support.core.private import (
    BROWSERS,
    PRIVATE,
    SERVER,
    SHOP,
    VECTORS,
    Holder,
    configure,
    join_with_cookie,
    mint,
    private,
    reported,
    verdicts,
)
from tests.support.core.world import (
    CLUSTER,
    NODE_ID,
    START_MS,
    SUB,
    Peer,
    Sent,
    World,
    client,
    named,
    only,
    with_cookie,
)

pytestmark = pytest.mark.usefixtures("both_modes")

CHECKS, ADMITTED, LISTED = 1, 2, 4
RELAYS, FEATURES = 16, 128  # in the mark of every node's pong
CLUSTER_REFUSED, APPLICATION_FULL = 32, 64
MARK_AT, SUBJECT = 25, slice(8, 16)  # in the packetId
ANN = codec.sha256(b"shop:ann")[:8]


def pong_for(world, peer):
    return only(world.send(peer, peer.ping()), codec.PONG)[0]


# --- what a node tells ---


@pytest.mark.parametrize(
    ("settings", "peer", "mark"),
    [
        (PRIVATE, Holder("198.51.100.1", token=mint()), CHECKS | ADMITTED),
        (PRIVATE, Holder("198.51.100.1"), CHECKS),
        (AccessSettings(), Holder("198.51.100.1"), 0),
        (AccessSettings(), SERVER, LISTED),
    ],
    ids=["admitted", "refused", "open node", "linked server"],
)
def test_each_pong_tells_its_receiver_where_it_stands(settings, peer, mark):
    world = private(settings, siblings=(SERVER,))
    world.send(peer, peer.ping(), follow=True)

    assert pong_for(world, peer).frame["packet_id"][MARK_AT] == mark | RELAYS | FEATURES


def refusal_marked_for(world, peer):
    return pong_for(world, peer).frame["packet_id"][MARK_AT] & (CLUSTER_REFUSED | APPLICATION_FULL)


def full_host():
    """Its application "chat" is full, "game" has room, and its rules refuse "shop"."""
    host = Host(Application("chat", peers=1))
    host.node.set_rules(denied=[named("shop")])
    host.join("chat", 1)
    return host


@pytest.mark.parametrize(
    ("clusters", "mark"),
    [
        ([], 0),
        (["shop"], CLUSTER_REFUSED),
        (["chat"], APPLICATION_FULL),
        (["shop", "chat"], APPLICATION_FULL),
        (["chat", "shop"], CLUSTER_REFUSED),
        (["shop", "game"], 0),
        (["chat", "game"], 0),
    ],
)
def test_a_pong_tells_a_reference_peer_why_its_last_join_was_refused(clusters, mark):
    host = full_host()
    peer = host.prove(Peer("192.0.2.7", subcluster=SUB))
    joins = [replace(peer, cluster=named(cluster)).join() for cluster in clusters]

    sent = [item for join in joins for item in host.send(peer, join)]

    assert (refusal_marked_for(host, peer), verdicts(sent)) == (mark, [])


@pytest.mark.parametrize("cluster", ["shop", "chat"])
def test_a_join_that_a_peer_only_relays_does_not_mark_it(cluster):
    host = full_host()
    peer = host.connect(Peer("192.0.2.7"))

    host.send(peer, Peer("192.0.2.8", cluster=named(cluster), subcluster=SUB).join(hops=2))

    assert refusal_marked_for(host, peer) == 0


@pytest.mark.parametrize(("cluster", "code"), [("shop", "cluster"), ("chat", "application_full")])
def test_a_client_with_a_cookie_gets_a_verdict_on_its_join_and_no_mark(cluster, code):
    host = full_host()
    peer = Holder("192.0.2.7", cluster=named(cluster))

    assert (join_with_cookie(host, peer), refusal_marked_for(host, peer)) == ([code], 0)


def test_rules_that_allow_more_end_the_mark_of_a_refused_cluster():
    host = full_host()
    peer = host.join("shop", 2)

    host.node.set_rules()

    assert refusal_marked_for(host, peer) == 0


def test_a_refused_join_leaves_a_reference_peer_admitted():
    """Released copies of socket-relay.js read only these two bits."""
    world = private()
    world.node.set_rules(denied=[CLUSTER])
    peer = world.prove(Holder("198.51.100.1", token=mint(), cookie=1, traits=0))

    world.send(peer, peer.join())

    mark = pong_for(world, peer).frame["packet_id"][MARK_AT]
    assert mark == CHECKS | ADMITTED | RELAYS | FEATURES | CLUSTER_REFUSED


def test_a_client_does_not_tell_its_node_that_it_is_a_linked_server():
    world = client(siblings=(SERVER,))
    world.advance(1)

    assert pong_for(world, SERVER).frame["packet_id"][MARK_AT] == 0


def test_a_pong_names_the_subject_of_its_receiver_for_the_gateway():
    world = private()
    peer = world.connect(Holder("198.51.100.1", token=mint()))

    assert pong_for(world, peer).frame["packet_id"][SUBJECT] == ANN


@pytest.mark.parametrize(
    ("address", "is_told"),
    [("127.64.0.1", True), ("203.0.113.5", False)],
    ids=["browser", "program on the server"],
)
def test_only_the_own_gateway_learns_the_subject_of_an_introduced_peer(address, is_told):
    world = private(browsers=BROWSERS, siblings=(Peer("203.0.113.5", 3512),))
    ann = world.connect(Holder("192.0.2.1", token=mint()))
    peer = world.connect(Holder(address, token=mint("bob")))

    sent = only(world.send(ann, ann.join()), codec.INTRO)

    assert [ANN in intro.data for intro in sent if intro.to == peer.endpoint] == [is_told]


@pytest.mark.parametrize(
    ("peer", "told"),
    [
        (Holder("198.51.100.1"), ["token_missing"]),
        (Holder("198.51.100.1", traits=0), []),
        (Holder("198.51.100.1", traits=0, token=mint()), ["token_revoked"]),
        (Holder("127.64.0.1", traits=0), ["token_missing"]),
    ],
    ids=["reads verdicts", "earlier release", "token", "browser"],
)
def test_an_expelled_peer_is_told_why_if_it_or_its_gateway_understands(peer, told):
    world = private(AccessSettings(issuers=(SHOP,)), browsers=BROWSERS)
    world.connect(peer)

    assert verdicts(configure(world, replace(PRIVATE, revoked={"shop:ann"}))) == told
    assert world.view(peer) is None


def test_verdicts_that_find_the_queue_full_are_dropped_whole():
    world = private(AccessSettings(), queue_bytes=70_000)
    for i in range(300):
        world.prove(Holder(f"198.51.{i // 10}.{i % 10 + 1}"))

    sent = configure(world, PRIVATE)

    assert verdicts(sent) == len(sent) * ["token_missing"]
    assert 0 < world.count("drop_queue_full") == 300 - len(sent)


def test_a_refused_reference_peer_gets_no_verdict():
    world, peer = private(), Peer("198.51.100.1")

    assert verdicts(world.send(peer, peer.ping(), follow=True)) == []
    assert world.drops({}) == {"token_missing": 1}


@pytest.mark.parametrize(
    ("settings", "mark"),
    [(PRIVATE, CHECKS | ADMITTED), (AccessSettings(), 0)],
    ids=["private", "open"],
)
def test_the_refusal_of_a_join_leaves_its_sender_admitted(settings, mark):
    world = private(settings, rules=node.pack_rules(denied=[CLUSTER]))
    peer = world.prove(Holder("198.51.100.1", token=mint()))

    (verdict,) = world.send(peer, with_cookie(peer.join(), pong_for(world, peer)))

    assert verdict.frame["packet_id"][MARK_AT] == mark


def test_a_refused_join_gets_a_verdict_at_most_twice_a_second():
    world, peer = World(rules=node.pack_rules(denied=[CLUSTER])), Holder("198.51.100.1")

    told = [join_with_cookie(world, peer), join_with_cookie(world, peer)]
    world.pass_time(0.6)

    assert [*told, join_with_cookie(world, peer)] == [["cluster"], [], ["cluster"]]


def test_a_refused_join_of_an_unvalidated_source_gets_no_verdict():
    world, peer = World(rules=node.pack_rules(denied=[CLUSTER])), Holder("198.51.100.1")

    assert world.send(peer, with_cookie(peer.join(), pong_for(world, peer))) == []
    assert world.drops({}) == {"denied_cluster": 1}


@pytest.mark.parametrize("kind", ["relayed", "forged", "publish"])
def test_only_its_own_refused_join_is_held_against_a_peer(kind):
    world = World(rules=node.pack_rules(denied=[CLUSTER]))
    peer = world.prove(Holder("198.51.100.1"))
    pong = pong_for(world, peer)
    world.send(peer, with_cookie(peer.ping(), pong))
    packets = {
        "relayed": with_cookie(stamped(Peer("192.0.2.77"), peer), pong),
        "forged": peer.join(),
        "publish": with_cookie(peer.publish(b"x"), pong),
    }

    assert world.send(peer, packets[kind]) == []
    assert world.drops({}) == {"denied_cluster": 1}
    assert "cluster_refused" not in [event["event"] for event in world.node.events()]


PING = Peer("192.0.2.1").ping(pingId=VECTORS["pingId"])
PONG = Peer("192.0.2.1").pong(Sent(PING, ("192.0.2.1", 9000), "", 0))


@pytest.mark.parametrize(
    ("is_exhausted", "source", "data", "told"),
    [
        (True, ("192.0.2.1", 9000), PING, ["quota"]),
        (False, ("192.0.2.1", 9000), PING, []),
        (True, ("192.0.2.1", 53), PING, []),
        (True, ("10.0.0.1", 9000), PING, []),
        (True, ("192.0.2.1", 9000), Peer("192.0.2.1").ping(), []),
        (True, ("192.0.2.1", 9000), PING[:-10], []),
        (True, ("192.0.2.1", 9000), PING.replace(b"uptime", b"future"), []),
        (True, ("192.0.2.1", 9000), PONG, []),
    ],
    ids=["ping", "blocked", "privileged", "private", "no pingId", "cut", "invalid", "pong"],
)
def test_only_a_proper_ping_learns_of_an_exhausted_quota(is_exhausted, source, data, told):
    world = private(
        AccessSettings(is_exhausted=is_exhausted), rules=node.pack_rules(default_allow=False)
    )

    assert verdicts(world.send(source, data)) == told


@pytest.mark.parametrize(
    ("make", "change", "holder_answers", "told"),
    [
        (World, {}, True, ["cloned"]),
        (World, {}, False, []),
        (World, {"cookie": 77_777}, True, []),
        (World, {"address": "2001:db8::7"}, True, []),
        (client, {}, True, []),
    ],
    ids=["clone", "moved", "second path", "other family", "at a client"],
)
def test_a_node_tells_a_client_that_another_process_has_its_peer_id(
    make, change, holder_answers, told
):
    world = make()
    holder = world.connect(Holder("198.51.100.1"))
    second = replace(holder, **{"address": "192.0.2.1", "cookie": 88_888} | change)
    world.pass_time(2)
    sent = world.send(second, second.ping(), follow=True)
    to_second, to_holder = only(sent, codec.PING)
    world.pass_time(0.1)
    if holder_answers:
        world.send(holder, holder.pong(to_holder))

    sent += world.send(second, second.pong(to_second))

    assert verdicts(sent) == told


def test_a_peer_that_has_a_name_is_not_told_that_it_is_a_clone():
    world = World()
    second = Holder("192.0.2.1", cookie=88_888)
    ping, *_ = only(world.send(second, second.ping(), follow=True), codec.PING)
    world.pass_time(0.1)
    holder = world.connect(Holder("198.51.100.1"))

    sent = world.send(second, replace(second, peer_id=holder.peer_id).pong(ping))

    assert (verdicts(sent), world.drops({})) == ([], {"name_taken": 1})


# --- what a client believes ---

NODE = HUBS[0]


def verdict(sender, code, echo, **fields):
    ids = {"requesterPeerId": NODE_ID.hex(), "responderPeerId": sender.peer_id.hex()}
    message = codec.write_message({**ids, "rejected": True})
    return codec.encode(codec.PONG, usr1=code, usr3=echo, message=message, **fields)


def code_of(name):
    return bytes([tokens.VERDICTS.index(name)])


def cookie_for(world, peer):
    return pong_for(world, peer).frame["clock"].to_bytes(4)


def served():
    """A client that knows its NAT type, and has joined at both of its nodes."""
    behind = Behind(31)
    behind.find_out()
    behind.carry(behind.world.advance(1.5))
    return behind.world


def tell(world, name, **fields):
    """The node sends a verdict. Returns what the client sends."""
    return world.send(NODE, verdict(NODE, code_of(name), cookie_for(world, NODE), **fields))


@pytest.mark.parametrize(
    ("name", "room", "events"),
    [
        ("token_expired", None, ["token_expired"]),
        ("cloned", None, 2 * ["cloned"]),
        ("cluster", SUB, 2 * ["cluster"]),
        ("cluster", None, []),
        ("wrong_secret", SUB, []),
    ],
    ids=["standing", "clone", "room", "no room", "for operators"],
)
def test_a_program_hears_of_a_refusal_once_and_of_each_refused_join(name, room, events):
    world = served()

    tell(world, name, subcluster_id=room)
    tell(world, name, subcluster_id=room)

    assert reported(world) == events


@pytest.mark.parametrize("case", ["stranger", "member", "at a node", "long code"])
def test_only_a_client_believes_a_verdict_and_only_that_of_its_node(case):
    world = World(siblings=(NODE,)) if case == "at a node" else served()
    sender = Peer("198.51.100.1") if case in ("stranger", "member") else NODE
    if case == "member":
        world.connect(sender)
    code = code_of("token_revoked") * (2 if case == "long code" else 1)

    world.send(sender, verdict(sender, code, cookie_for(world, sender)))

    assert (reported(world), world.drops({})) == ([], {"pong_unasked": 1})


@pytest.mark.parametrize(("hours", "events"), [(1, ["token_revoked"]), (2, [])])
def test_a_verdict_may_echo_the_cookie_of_the_last_hour(hours, events):
    world = served()
    cookie = cookie_for(world, NODE)
    world.pass_time(hours * 3600)

    world.send(NODE, verdict(NODE, code_of("token_revoked"), cookie))

    assert reported(world) == events


def test_a_refusal_that_finds_the_queue_of_events_full_is_reported_when_it_is_repeated():
    world = client(siblings=(NODE,), event_bytes=2048)
    for _ in range(100):
        tell(world, "cloned")
    tell(world, "token_revoked")
    assert "token_revoked" not in reported(world)

    tell(world, "token_revoked")

    assert reported(world) == ["token_revoked"]


def test_a_verdict_may_echo_a_ping_id():
    world = client(siblings=(NODE,))
    ping = only(world.tick(), codec.PING)[0]

    world.send(NODE, verdict(NODE, code_of("quota"), ping.message["pingId"].encode()))

    assert reported(world) == ["quota"]


@pytest.mark.parametrize(("name", "joins"), [("admitted", True), ("token_expired", False)])
def test_a_client_joins_again_as_soon_as_it_is_admitted_again(name, joins):
    world = served()
    tell(world, "pending")

    sent = tell(world, name) + world.advance(0.5)

    assert bool(only(sent, codec.JOIN)) == joins


def test_a_new_token_goes_to_the_node_that_refused_and_another_refusal_is_reported():
    world = served()
    tell(world, "token_expired")

    world.node.run_command(node.TOKEN, bytearray(pack_token(mint())))

    assert [(item.type, item.to) for item in world.take()] == [(codec.PING, NODE.endpoint)]
    tell(world, "token_expired")
    assert reported(world) == 2 * ["token_expired"]


@pytest.mark.parametrize(
    ("before", "mark", "events"),
    [
        ("admitted", 0, []),
        ("admitted", CHECKS | ADMITTED, ["checks_tokens"]),
        ("admitted", CHECKS, ["pending"]),
        ("quota", CHECKS, ["pending"]),
        ("token_expired", CHECKS, []),
        ("token_expired", CHECKS | ADMITTED, ["checks_tokens", "admitted"]),
        ("quota", 0, ["admitted"]),
    ],
)
def test_the_mark_in_a_pong_makes_up_for_a_lost_verdict(before, mark, events):
    world = client(siblings=(NODE,))
    ping = only(world.tick(), codec.PING)[-1]
    tell(world, before)
    world.node.app_events()
    packet_id = 20 * b"x" + b"srp1\x10" + bytes([mark]) + START_MS.to_bytes(6)
    message = codec.decode(NODE.pong(ping))["message"]

    for _ in range(2):
        world.send(NODE, codec.encode(codec.PONG, packet_id=packet_id, message=message))

    assert reported(world) == events


def test_the_random_packet_id_of_a_reference_peer_is_no_mark():
    world = client(siblings=(NODE,))
    message = codec.decode(NODE.pong(only(world.tick(), codec.PING)[-1]))["message"]

    world.send(NODE, codec.encode(codec.PONG, packet_id=bytes([CHECKS]) * 32, message=message))

    assert (reported(world), world.known(NODE)["validated"]) == ([], True)
