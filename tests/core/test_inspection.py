"""What the operator learns from a core: its verdict on a pair, stuck peers, and notes."""

import io

import pytest

from srpnode.core import codec, node
from srpnode.daemon.commands.explain import explain
from srpnode.daemon.node.notes import StuckPeers, log_note
from srpnode.daemon.node.peer_table import PeerTable
from srpnode.errors import OperatorError
from srpnode.process.journal import Journal
from tests.core import meetings
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_PORT,
    SUB,
    Peer,
    World,
    named,
    number,
    only,
)


def table_of(world, identity="a"):
    return PeerTable(identity, NODE_PORT, world.node.ask)


def ask(world, *peers):
    return explain([table_of(world)], [peer.peer_id.hex()[:16] for peer in peers])


def names(subject):
    return [finding["name"] for finding in subject["findings"]]


def with_version(version):
    ping = Peer("192.0.2.7").ping()
    return ping[:5] + version.to_bytes(2) + ping[7:]


def logged_notes(world, addresses="full"):
    text = io.StringIO()
    log = Journal(addresses=addresses, stream=text)
    for event in world.node.events():
        if "value" in event:
            log_note(log, "a", event)
    return text.getvalue().splitlines()


def stuck_notes(world):
    stuck = StuckPeers(Journal(stream=io.StringIO()))
    stuck.look([table_of(world)], 0)
    return [note["text"] for note in stuck.notes]


@pytest.mark.parametrize("b_address", meetings.ADDRESSES)
@pytest.mark.parametrize("a_address", meetings.ADDRESSES)
def test_the_verdict_on_two_members_is_what_their_joins_have_caused(a_address, b_address):
    scene = meetings.Scene()
    a = scene.connect("A", "ours", "port", a_address)
    b = scene.connect("B", "rc.8", "port", b_address)
    scene.settle(b, SUB)
    were_introduced = bool(only(scene.send(a, meetings.join_of(a, SUB)), codec.INTRO))
    counted = scene.world.counters()

    answer = ask(scene.world, a, b)

    assert names(answer["pair"]) == ["meet" if were_introduced else "scope"]
    assert [peer["program"] for peer in answer["peers"]] == ["srpnode", "Socket 0.6"]
    assert counted["apart_scope"] >= (not were_introduced)
    assert scene.world.counters() == counted


@pytest.mark.parametrize(
    ("a_nat", "b_nat", "path"),
    [(7, 7, "direct"), (5, 15, "direct"), (5, 7, "either"), (5, 5, "relay")],
)
def test_the_expected_path_follows_from_the_nat_types(a_nat, b_nat, path):
    world = World()
    a = world.connect(Peer("198.51.100.1", nat_type=a_nat, subcluster=SUB))
    b = world.connect(Peer("198.51.100.2", nat_type=b_nat, subcluster=SUB))

    assert ask(world, a, b)["pair"]["path"] == path


@pytest.mark.parametrize(("members", "expected"), [(129, ["meet"]), (130, ["meet", "sampled"])])
def test_in_a_large_room_only_some_members_meet(members, expected):
    world = World()
    a, b, *_ = world.connect_many(members, subcluster=SUB)

    assert names(ask(world, a, b)["pair"]) == expected


@pytest.mark.parametrize(("other", "path"), [("198.51.100.2", "relay"), ("127.64.0.2", "either")])
def test_a_page_is_not_promised_a_direct_path(other, path):
    world = World(browsers=(number("127.64.0.0"), number("255.192.0.0")))
    a, b = (world.connect(Peer(address, subcluster=SUB)) for address in ("127.64.0.1", other))

    assert ask(world, a, b)["pair"]["path"] == path


def test_members_of_a_blocked_cluster_are_not_said_to_meet():
    world = World()
    a, b = world.connect_many(2, subcluster=SUB)
    world.node.set_rules(denied=[CLUSTER])

    world.send(a, a.join())

    assert names(ask(world, a, b)["pair"]) == ["partly_refused"]


def test_a_peer_that_has_stopped_is_called_silent():
    world = World()
    peer = world.connect(Peer("198.51.100.1", subcluster=SUB, alive=False))

    world.advance(1.5 * KEEP_ALIVE)
    world.tick()

    assert names(ask(world, peer)["peers"][0]) == ["silent"]


@pytest.mark.parametrize("keeps_id", [True, False])
def test_the_old_endpoint_of_a_restarted_peer_is_no_rival(keeps_id):
    world = World()
    old = world.connect(Peer("198.51.100.1", subcluster=SUB, alive=False))
    world.advance(1.5 * KEEP_ALIVE)
    new = world.connect(Peer(old.address, 9001, old.peer_id if keeps_id else b"", subcluster=SUB))
    world.advance(2)
    world.tick()  # commands of this world do not move its clock

    (peer,) = explain([table_of(world)], [new.address])["peers"]

    assert (peer["identities"][0]["port"], names(peer)) == (new.port, [])


def test_a_clone_behind_a_symmetric_nat_is_not_mixed_up_with_the_holder():
    worlds = World(), World()
    for port, world in enumerate(worlds, 9001):
        holder = world.connect(Peer("198.51.100.1", subcluster=SUB))
        world.pass_time(1)
        world.prove(Peer("198.51.100.2", port, holder.peer_id, nat_type=5))

    answer = explain(list(map(table_of, worlds, "ab")), ["198.51.100.2:9001"])

    (peer,) = answer["peers"]
    assert [at["port"] for at in peer["identities"]] == [9001, 9002]
    assert "lost its peer ID to 198.51.100.1:9000," in peer["findings"][0]["text"]


def test_a_node_with_one_identity_names_that_as_a_cause():
    world = World()
    peer = world.prove(Peer("192.0.2.7"))
    world.advance(1.5 * KEEP_ALIVE)
    world.tick()

    (finding,) = ask(world, peer)["peers"][0]["findings"]

    assert "only one identity" in finding["causes"][0]


def test_clusters_that_print_alike_are_told_apart():
    world = World()
    a, b = (
        world.connect(Peer(f"198.51.100.{host}", cluster=name.ljust(32, b"\0"), subcluster=SUB))
        for host, name in enumerate([b"com.example.chat", b"com.example.shop"], 1)
    )

    assert names(ask(world, a, b)["pair"]) == ["other_cluster"]


def test_members_at_different_identities_are_not_called_strangers():
    first, second = World(), World()
    a = first.connect(Peer("198.51.100.1", subcluster=SUB))
    b = second.connect(Peer("198.51.100.2", subcluster=SUB))

    answer = explain([table_of(first), table_of(second, "b")], [a.address, b.address])

    assert names(answer["pair"]) == ["other_identity"]


def test_a_peer_in_many_rooms_shows_its_cluster_and_all_its_rooms():
    world = World()
    peer = world.connect(Peer("2001:db8::7"))
    for room in range(100):
        world.send(peer, meetings.join_of(peer, named(str(room))))

    (row,) = table_of(world).find(address="2001:db8::7", port=peer.port)
    (at,) = ask(world, peer)["peers"][0]["identities"]

    assert (row["clusterIds"], row["roomCount"]) == ([CLUSTER.hex()[:16]], 100)
    assert row["clusters"] == row["roomIds"] == [named(str(n)).hex()[:16] for n in (99, 98, 97, 96)]
    assert len(at["rooms"]) == 100


def test_an_address_with_several_peers_asks_for_the_port():
    world = World()
    for port in (9000, 9001):
        world.connect(Peer("198.51.100.1", port))

    with pytest.raises(
        OperatorError, match=r" at 198\.51\.100\.1:9000, \w+ at 198\.51\.100\.1:9001"
    ):
        explain([table_of(world)], ["198.51.100.1"])
    assert explain([table_of(world)], ["198.51.100.1:9001"])["peers"][0]["peerId"]


@pytest.mark.parametrize("query", ["", "abc", "example.org", "198.51.100.1:0", "ab" * 33])
def test_a_query_that_names_no_peer_is_refused(query):
    with pytest.raises(OperatorError, match="must be an IP address"):
        explain([table_of(World())], [query])


@pytest.mark.parametrize(
    ("working", "expected"), [(3, ["1 of 4 peers never finished NAT discovery"]), (4, [])]
)
def test_a_stuck_peer_gets_a_note_unless_many_others_work(working, expected):
    world = World()
    world.connect_many(working)
    world.prove(Peer("192.0.2.7"))
    assert stuck_notes(world) == []

    world.advance(1.5 * KEEP_ALIVE)

    assert stuck_notes(world) == expected


def test_a_scanner_or_a_command_that_has_ended_is_never_stuck():
    world = World()
    scanner = Peer("192.0.2.6")
    world.send(scanner, scanner.ping())
    world.prove(Peer("192.0.2.7", alive=False, cookie=7, traits=0))

    for _ in range(15):
        world.advance(10)
        assert stuck_notes(world) == []


def test_a_reference_peer_that_falls_silent_is_stuck_and_may_have_ended():
    world = World()
    peer = world.prove(Peer("192.0.2.7", alive=False))

    world.advance(KEEP_ALIVE + 2)
    world.tick()

    (described,) = ask(world, peer)["peers"]
    assert names(described) == ["stuck", "silent"]
    assert "has ended" in described["findings"][0]["causes"][-1]
    assert stuck_notes(world) == ["1 of 1 peer never finished NAT discovery"]


def test_a_reference_peer_that_keeps_sending_is_stuck_only_once_its_heartbeat_is_overdue():
    world = World()
    peer = world.prove(Peer("192.0.2.7"))

    world.advance(KEEP_ALIVE - 1)
    world.send(peer, peer.publish(b"hello"))
    assert stuck_notes(world) == []

    world.advance(7)
    world.tick()
    assert stuck_notes(world) == ["1 of 1 peer never finished NAT discovery"]


def test_a_reference_peer_has_a_keep_alive_to_connect_again_after_a_restart():
    world = World()
    world.prove(Peer("192.0.2.7"))

    world.advance(KEEP_ALIVE - 1)
    world.tick()

    assert stuck_notes(world) == []


def test_an_old_wire_version_is_named_once_and_without_a_hidden_address():
    world = World()
    for _ in range(95):
        world.send(("192.0.2.7", 9000), with_version(2))

    (line,) = logged_notes(world, addresses="none")

    assert "wire version 2 instead of 6" in line
    assert "may be forged" in line
    assert "192.0.2" not in line


def test_a_flood_of_versions_is_limited_and_hides_no_refused_cluster():
    world = World(rules=node.pack_rules(clusters=[CLUSTER], clusters_allow=True))
    peer = world.prove(Peer("198.51.100.7", cluster=b"\x1b[2J\n"))
    for version in range(7, 500):
        world.send(("192.0.2.7", 9000), with_version(version))
    world.send(peer, peer.join())

    *versions, cluster = logged_notes(world)

    assert len(versions) == 4
    assert f"cluster {'1b5b324a0a':0<64}," in cluster


def test_the_refused_join_of_an_unvalidated_source_gets_no_note():
    world = World(rules=node.pack_rules(clusters=[CLUSTER], clusters_allow=True))
    peer = Peer("198.51.100.7", cluster=named("other"))

    world.send(peer, peer.join())

    assert logged_notes(world) == []
