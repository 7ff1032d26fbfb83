"""An operator finds the room that fills the cache, and purges a room without history."""

import os
from contextlib import closing

import pytest

from srpnode.daemon.health import cache
from tests.daemon.surroundings import first_entry
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.wire import datagram
from tests.support.wire.raw import RawPeer

CHAT, GAME = bytes(range(32)), bytes(range(1, 33))
LOBBY, OFFICE = bytes(range(2, 34)), bytes(range(3, 35))


@pytest.fixture
def node(make_node):
    node = make_node()
    chat = "[[application]]", 'name = "chat"', f'cluster_id = "{CHAT.hex()}"'
    node.write("[cache]", 'max_bytes = "70kB"', *chat, top="private_network = true")
    node.start()
    return node


def publish(node, cluster, room, messages):
    entry = first_entry(node)
    wanted = read_inserted(node) + len(messages)
    with closing(RawPeer("127.0.0.1")) as publisher:
        publisher.connect(entry, cluster_id=cluster)
        for message in messages:
            ids = {"cluster_id": cluster, "subcluster_id": room, "packet_id": os.urandom(32)}
            publisher.send(datagram.Packet(datagram.PUBLISH, message=message, **ids), entry)
    eventually(lambda: read_inserted(node) >= wanted, "the packets in both caches")


def read_inserted(node):
    return min(each["counters"]["cache_inserted"] for each in node.ask("status")["identities"])


def count_saved(node, text):
    return sum(path.read_bytes().count(text) for path in node.directory.glob("state/*.cache"))


def purge(node, *words):
    return srpnode("history", "purge", "-c", str(node.file), "--application", *words)


@pytest.mark.full
def test_a_relay_without_history_purges_a_room_or_an_application(node):
    publish(node, CHAT, LOBBY, [b"the password"])
    publish(node, CHAT, OFFICE, [b"a greeting"])
    publish(node, GAME, LOBBY, [b"a move", b"a move"])
    eventually(lambda: count_saved(node, b"a move") == 4, "the packets on the disk")

    of_room = purge(node, "chat", "--room", LOBBY.hex())
    of_cluster = purge(node, GAME.hex())

    assert "purged 1 packet in" in of_room.stdout
    assert "devices keep their copies" in of_room.stdout
    assert "purged 2 packets in" in of_cluster.stdout
    left = [b"the password", b"a move", b"a greeting"]
    eventually(lambda: [count_saved(node, text) for text in left] == [0, 0, 2], "the files")
    assert "has no packet of that room" in purge(node, "chat", "--room", GAME.hex()).stderr
    assert "64 digits" in purge(node, "game").stderr


@pytest.mark.full
def test_status_and_the_warning_name_the_room_that_fills_the_cache(node):
    publish(node, GAME, LOBBY, [b"a move"])

    for _ in range(4):
        publish(node, CHAT, OFFICE, [bytes(1000)] * 20)

    def find_warning():
        return [each for each in node.ask("status")["conditions"] if each["name"] == "cache_full"]

    eventually(find_warning, "the warning")
    (warning,) = find_warning()
    name = f"room {OFFICE.hex()[:16]} of chat takes most"
    assert name in warning["text"]
    assert "a ttl" in warning["remedy"]
    assert f"cache {name}" in " ".join(srpnode("status", "-c", str(node.file)).stdout.split())


@pytest.mark.parametrize("change", [{"has_ttl": True}, {"has_large_events": True}, {"bytes": 10}])
def test_a_ttl_is_not_advised_where_it_would_not_help(change):
    ids = {"application": "", "cluster": GAME.hex(), "room": LOBBY.hex()}
    room = {**ids, "bytes": 900, "has_ttl": False, "has_large_events": False, **change}
    status = {"identities": [{"gauges": {"cache_bytes": 1000}, "largest_room": room}]}

    ((_, text, remedy),) = cache.report_evictions(status, "")

    assert f"of cluster {GAME.hex()[:16]} takes most" in text
    assert "ttl" not in remedy
