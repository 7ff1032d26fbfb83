"""`srpnode peers A B` states the node's own refusals, and lists only causes that can apply."""

import pytest

from srpnode.cli import explanation
from srpnode.cli.formatting import console
from srpnode.config.schema import Access, Config, Limits
from srpnode.config.schema import Peer as LinkedServer
from srpnode.daemon.commands.causes import Setup
from srpnode.daemon.commands.explain import explain
from srpnode.daemon.node.peer_table import PeerTable
from tests.core import meetings
from tests.support.core.world import CLUSTER, NODE_PORT, SUB, Peer, World, named, number

A, B, ABSENT = "198.51.100.1", "198.51.100.2", "192.0.2.7"
LINKED = Setup(Config(peer=[LinkedServer(address="203.0.113.77")]))


def ask(world, setup, *queries):
    return explain([PeerTable("a", NODE_PORT, world.node.ask)], queries, setup)


def names(subject):
    return [finding["name"] for finding in subject["findings"]]


def text_of(answer):
    with console.capture() as captured:
        console.print(explanation.text(answer))
    return " ".join(captured.get().split())


def with_access(**rules):
    return Setup(Config(access=Access(**rules)))


def blocking(*targets):
    return Setup(blocks=[{"what": what, "seconds": 3600} for what in targets])


def over_quota(action):
    return Setup(Config(limits=Limits(volume_action=action)), is_over_quota=True)


@pytest.fixture
def world():
    made = World(browsers=(number("127.64.0.0"), number("255.192.0.0")))
    made.connect_many(2, subcluster=SUB)
    return made


@pytest.mark.parametrize(
    ("setup", "expected", "fact"),
    [
        (over_quota("refuse"), [["quota"], ["quota"]], "the node refuses all peers"),
        (blocking("ab" * 8, "node:alice", "::/0", f"{B}/32"), [[], ["blocked"]], "another 1 h"),
        (with_access(deny_prefixes=[f"{B}/32"]), [[], ["denied"]], f"refuses {B}/32"),
        (with_access(allow_prefixes=[f"{A}/32"]), [[], ["denied"]], f"does not include {B}"),
    ],
)
def test_a_refusal_replaces_the_verdict_and_ends_the_answer(world, setup, expected, fact):
    answer = ask(world, setup, A, world.peers[B, 9000].peer_id.hex())

    assert [names(peer) for peer in answer["peers"]] == expected
    assert names(answer["pair"]) == ["not_served"]
    assert text_of(answer).endswith(f"{fact}.")


@pytest.mark.parametrize(
    ("setup", "name"),
    [
        (blocking(CLUSTER.hex()), "blocked"),
        (blocking(SUB.hex()[:16]), "blocked"),
        (with_access(deny_clusters=[CLUSTER.hex()]), "denied"),
    ],
)
def test_a_rule_against_their_cluster_is_stated_before_their_next_join(world, setup, name):
    answer = ask(world, setup, A, B)

    assert (names(answer["peers"][0]), names(answer["pair"])) == ([name], ["partly_refused"])


def test_a_block_of_another_room_leaves_the_verdict(world):
    a = world.peers[A, 9000]
    a.subcluster = named("another room")
    world.send(a, a.join())

    answer = ask(world, blocking(named("another room").hex()[:16]), A, B)

    assert (names(answer["peers"][0]), names(answer["pair"])) == (["blocked"], ["meet"])


def test_a_block_of_a_whole_room_id_refuses_nothing_and_is_not_stated(world):
    answer = ask(world, blocking(SUB.hex()), A, B)

    assert (names(answer["peers"][0]), names(answer["pair"])) == ([], ["meet"])


def test_a_block_of_their_common_cluster_counts_although_each_has_another(world):
    for address in (A, B):
        peer = world.peers[address, 9000]
        peer.cluster = named(f"cluster of {address}")
        world.send(peer, peer.join())

    assert names(ask(world, blocking(CLUSTER.hex()), A, B)["pair"]) == ["partly_refused"]


@pytest.mark.parametrize("what", [f"{B}/32", CLUSTER.hex()])
def test_a_refused_pair_keeps_the_keys_that_scripts_read(world, what):
    pair = ask(world, blocking(what), A, B)["pair"]

    assert (pair["outcome"], pair["path"]) == ("meet", "direct")


def test_a_refusal_hides_no_other_mistake(world):
    other = world.connect(Peer("198.51.100.3", subcluster=named("another room")))

    answer = ask(world, blocking(f"{A}/32"), A, other.address)

    assert names(answer["pair"]) == ["not_served", "other_room"]


def test_the_answer_on_different_rooms_ends_with_its_cause(world):
    other = world.connect(Peer("198.51.100.3", subcluster=named("another room")))

    assert text_of(ask(world, Setup(), A, other.address)).endswith("or room names")


def test_a_peer_that_connected_to_one_identity_and_ended_has_merely_stopped():
    peer, worlds = Peer(A, subcluster=SUB, alive=False), {"a": World(), "b": World()}
    worlds["a"].connect(peer)
    worlds["b"].prove(peer)
    for world in worlds.values():
        world.advance(45)
        world.tick()
    tables = [PeerTable(name, NODE_PORT, world.node.ask) for name, world in worlds.items()]

    (answer,) = explain(tables, [A])["peers"]

    assert answer["identities"][1]["state"] == "stuck"
    assert answer["likeliest"].startswith("it has stopped")


def test_a_block_of_a_cluster_that_only_begins_alike_is_not_stated():
    world = World()
    chat, shop = (b"com.example." + name.ljust(20, b"\0") for name in (b"chat", b"shop"))
    world.connect_many(2, cluster=chat, subcluster=SUB)

    assert names(ask(world, blocking(shop.hex()), A, B)["pair"]) == ["meet"]


@pytest.mark.parametrize(("action", "expected"), [("throttle", ["throttled"]), ("warn", [])])
def test_peers_still_meet_at_a_quota_that_refuses_nobody(world, action, expected):
    answer = ask(world, over_quota(action), A, B)

    assert (names(answer["peers"][0]), names(answer["pair"])) == (expected, ["meet"])


@pytest.mark.parametrize(
    ("address", "prefix"), [(ABSENT, "192.0.2.0/24"), ("[2001:db8::7]:9000", "2001:db8::/64")]
)
def test_a_blocked_address_without_a_peer_gets_no_guesses(world, address, prefix):
    (peer,) = ask(world, blocking(prefix), address)["peers"]

    assert names(peer) == ["blocked", "unknown"]
    assert [finding["causes"] for finding in peer["findings"]] == [[], []]


def test_a_page_is_marked_and_its_loopback_address_needs_no_allowed_prefix(world):
    page = world.connect(Peer("127.64.0.1", subcluster=SUB))

    answer = ask(world, with_access(allow_prefixes=["198.51.100.0/24"]), page.address, A)

    assert [(peer["gateway"], names(peer)) for peer in answer["peers"]] == [(True, []), (False, [])]
    assert "via the gateway" in text_of(answer)


@pytest.mark.parametrize(
    ("setup", "query", "likeliest"),
    [
        (Setup(), ABSENT, "it has stopped"),
        (Setup(), "ab" * 32, "room.client.id"),
        (with_access(require_token=True), ABSENT, "SRPNODE_EVENT=token"),
        (with_access(require_token=True, open_prefixes=["192.0.2.0/24"]), ABSENT, "it has stopped"),
        (Setup(has_gateway_clients=True), ABSENT, "an address of the gateway"),
        (Setup(has_gateway_clients=True), "ab" * 32, "it has stopped"),
    ],
)
def test_the_answer_on_an_unknown_peer_ends_with_its_first_cause(world, setup, query, likeliest):
    answer = ask(world, setup, A, query)

    first = answer["peers"][1]["findings"][0]["causes"][0]
    assert likeliest in first
    assert text_of(answer).endswith(f"Likeliest cause for {query}: {first}.")


@pytest.mark.parametrize("word", ["linked", "token", "gateway", "[access]", "block", "limit"])
def test_a_plain_node_names_no_cause_that_it_rules_out(world, word):
    roomless = world.connect(Peer("198.51.100.3", cluster=None))

    assert word not in text_of(ask(world, Setup(), roomless.address, ABSENT))
    assert word not in text_of(ask(world, Setup(), A, B))


@pytest.mark.parametrize("query", [ABSENT, "ab" * 32])
def test_a_forgotten_stuck_peer_leads_to_the_journal_and_a_restart_shows_it(world, query):
    peer = world.prove(Peer(ABSENT, peer_id=b"\xab" * 32, alive=False))
    world.advance(180)
    (forgotten,) = ask(world, Setup(), query)["peers"]

    world.prove(peer)
    world.advance(60)
    world.tick()

    assert "SRPNODE_EVENT=note`, restart the application" in forgotten["likeliest"]
    assert "stuck" in names(ask(world, Setup(), query)["peers"][0])


@pytest.mark.parametrize(
    ("other", "verdict"),
    [
        ("192.0.2.8", "cannot tell whether they meet"),
        (A, "cannot tell whether they meet"),
        ("198.51.100.3", "cannot meet here, because 198.51.100.3 is in no room"),
    ],
)
def test_the_public_address_of_a_page_proves_no_failure(world, other, verdict):
    world.connect(Peer("198.51.100.3", cluster=None))

    assert verdict in text_of(ask(world, Setup(has_gateway_clients=True), ABSENT, other))


def test_a_linked_server_may_help_an_unknown_peer_but_no_stuck_one(world):
    stuck = world.prove(Peer("198.51.100.3"))
    world.advance(45)

    assert "they may still meet" in text_of(ask(world, LINKED, A, ABSENT))
    assert "linked" not in text_of(ask(world, LINKED, A, stuck.address))


@pytest.mark.parametrize(
    ("programs", "rooms", "expected"),
    [
        (("0.5.4", "0.5.4"), 2, ["meet", "lobby"]),
        (("0.5.4", "0.5.4"), 1, ["meet"]),
        (("rc.8", "rc.8"), 2, ["meet"]),
        (("ours", "ours"), 2, ["meet"]),
    ],
)
def test_only_two_peers_of_0_5_in_several_rooms_hear_of_lobbies(programs, rooms, expected):
    scene = meetings.Scene()
    pair = [
        scene.connect(name, it, "port", "public") for name, it in zip("AB", programs, strict=True)
    ]
    for peer in pair:
        for room in range(rooms):
            scene.send(peer, meetings.join_of(peer, named(str(room))))

    answer = ask(scene.world, Setup(), *(peer.peer_id.hex() for peer in pair))

    assert names(answer["pair"]) == expected
