"""An operator finds the room that fills the archive, and purges a room without history."""

import json
import os
import re
from contextlib import closing

import pytest

from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.servers.status import count_on_disk, first_entry, read_archive
from tests.support.wire import datagram
from tests.support.wire.raw import RawPeer

CHAT, GAME = bytes(range(32)), bytes(range(1, 33))
LOBBY, OFFICE = bytes(range(2, 34)), bytes(range(3, 35))


@pytest.fixture
def node(make_node):
    node = make_node()
    chat = "[[application]]", 'name = "chat"', f'cluster_id = "{CHAT.hex()}"'
    node.write("[cache]", 'disk_bytes = "1MB"', *chat, top="private_network = true")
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
    return count_on_disk(node.directory / "state", text)


def purge(node, *words):
    return srpnode("history", "purge", "-c", str(node.file), "--application", *words)


@pytest.mark.full
def test_a_relay_without_history_purges_a_room_or_an_application(node):
    publish(node, CHAT, LOBBY, [b"the password"])
    publish(node, CHAT, OFFICE, [b"a greeting"])
    publish(node, GAME, LOBBY, [b"a move", b"a move"])
    eventually(lambda: read_archive(node)["packets"] == 4, "the packets on the disk")

    of_room = purge(node, "chat", "--room", LOBBY.hex())
    of_cluster = purge(node, GAME.hex())

    assert "purged 1 packet in" in of_room.stdout
    assert "devices keep their copies" in of_room.stdout
    assert "purged 2 packets in" in of_cluster.stdout
    purged = b"the password", b"a move"
    eventually(lambda: not any(count_saved(node, text) for text in purged), "the files")
    assert count_saved(node, b"a greeting")
    assert "has no packet of that room" in purge(node, "chat", "--room", GAME.hex()).stderr
    assert "give its cluster ID" in purge(node, "game").stderr


@pytest.mark.full
def test_the_list_of_rooms_has_what_a_purge_needs(node):
    def run(*words):
        return srpnode("archive", "-c", str(node.file), *words)

    assert run().stdout == "the archive is empty\n"
    publish(node, CHAT, LOBBY, [b"hello"])
    publish(node, GAME, OFFICE, [bytes(500)] * 3)
    eventually(lambda: read_archive(node)["packets"] == 4, "the packets on the disk")

    _, game, chat = map(str.split, run().stdout.splitlines())
    (largest,) = json.loads(run("--json", "-n", "1").stdout)

    assert chat[:2] == ["chat", LOBBY.hex()[:16]]
    expected = {"application": "", "cluster": GAME.hex(), "room": OFFICE.hex(), "packets": 3}
    assert largest.items() >= expected.items()
    assert 1500 < largest["bytes"] < 2500
    assert 0 <= largest["newest_age_s"] <= largest["oldest_age_s"] < 300
    assert "from 1 to 1000" in run("-n", "1001").stderr
    assert "purged 3 packets" in purge(node, game[0], "--room", game[1]).stdout


@pytest.mark.full
def test_status_and_the_warning_name_the_room_that_fills_the_archive(node):
    publish(node, GAME, LOBBY, [b"a move"])

    for _ in range(10):
        publish(node, CHAT, OFFICE, [bytes(1000)] * 100)

    def find_warning():
        return [each for each in node.ask("status")["conditions"] if each["name"] == "cache_full"]

    eventually(find_warning, "the warning")
    (warning,) = find_warning()
    name = f"room {OFFICE.hex()[:16]} of chat takes most"
    assert name in warning["text"]
    assert "evicts events after" in warning["text"]
    assert re.search(r"srpnode_cache_eviction_age_seconds{.*} [1-9]", node.http("/metrics")[1])
    assert node.http("/readyz?strict")[0] == 200
    assert "a ttl" in warning["remedy"]
    assert re.search(
        rf"archive .* of 1.0 MB.*\n +{name}", srpnode("status", "-c", str(node.file)).stdout
    )
