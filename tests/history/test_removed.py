"""What history has removed, the real server gives to nobody; and clients can remove it."""

import asyncio
import signal
import sqlite3
from contextlib import closing

import pytest

from srpnode import network
from srpnode.config.load import load
from srpnode.core.logwire import position
from srpnode.daemon.commands import control
from srpnode.history.engines import database_path
from srpnode.peer.crypto import Encryption
from tests.support.base.waiting import eventually
from tests.support.clients.manual import blocks
from tests.support.clients.members import Room, start_driver
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Outside
from tests.support.servers.node import Node
from tests.support.servers.site import Site
from tests.support.wire.used import cluster_id, foreign_packets

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("history removed")]  # they share a server

APPLICATIONS = """
[[application]]
name = "chat"
history = "30d"
[[application]]
name = "brief"
history = "2s"
[[application]]
name = "board"
history = "30d"
history_snapshots = true
history_room_bytes = "300kB"
gossip = false
"""


@pytest.fixture(scope="module")
def site():
    with Site(APPLICATIONS, gateway=False) as running:
        yield running


@pytest.fixture(scope="module", params=["node", "python"])
def driver(request):
    with start_driver(request.param) as running:
        yield running


@pytest.fixture
def room(site, driver):
    with Room(site, driver) as made:
        yield made


def cached_packets(site, application):
    identities = site.node.query("status")["identities"]
    return [each["applications"][application]["cache_packets"] for each in identities]


def said(events):
    return [each for each in events if each != "#synced"]


def last_cursor(room):
    reader = room.join()
    reader.hear()
    cursor = max(reader.cursors(), key=position)
    reader.close()
    return cursor


def purge(site, *words):
    return srpnode("history", "purge", *words, "-c", str(site.node.file)).stdout


def test_a_newcomer_gets_nothing_of_a_purged_room_from_the_cache(site):
    with start_driver("python") as driver, Room(site, driver) as room, Room(site, driver) as other:
        member, bystander = room.join(), other.join()
        member.commit(*"abc")
        bystander.commit("kept")
        eventually(lambda: cached_packets(site, "chat") == [4, 4], "gossip")
        room_id = Encryption.create_key_pair(room.key).public_key.hex()
        assert "3 packets in the node's cache" in purge(
            site, "--application=chat", "--room", room_id
        )
        assert "packet" not in purge(site, "--application=chat", "--older-than=1h")
        member.close()
        assert other.join(url=None).hear("kept") == ["kept"]
        newcomer = room.join()
        newcomer.hear()
        room.join().commit("later")
        assert said(newcomer.hear("later")) == ["later"]
        site.node.wait_for(f"of the history of room {room_id}")


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL], ids=["restart", "crash"])
def test_the_next_node_also_refuses_purged_packets(ending):
    with closing(Node()) as node:
        node.write(APPLICATIONS)
        config, at = load(str(node.file)).config, ("127.0.0.1", node.ports[0])
        *purged, later = foreign_packets(["chat"], 201, rooms=1)
        (other,) = foreign_packets(["board"], 1, seed=1)  # with another packet ID

        def offer(packets, application, count):
            with Outside(at) as member:
                member.join()
                member.send_paced(at, packets)

                def count_cached():
                    return control.ask(config, "status")["identities"][0]["applications"]

                eventually(lambda: count_cached()[application]["cache_packets"] >= count, "gossip")
                return count_cached()["chat"]["cache_packets"]

        node.start()
        offer(purged, "chat", len(purged))
        request = {"cluster": cluster_id("chat").hex(), "room": None, "bytes": 0}
        assert control.ask(config, "purge", age_s=3600, **request)["packets"] == 0
        answer = control.ask(config, "purge", age_s=None, **request)
        assert answer == {"packets": len(purged)}
        for _ in range(2):
            node.end(ending)
            node.start()
        assert offer([*purged, later, other], "board", 1) == 1


def test_a_short_retention_caps_the_time_in_the_cache(site):
    with start_driver("python") as driver, Room(site, driver) as room:
        room.application = "brief"
        room.join().commit("soon gone")
        eventually(lambda: all(cached_packets(site, "brief")), "gossip")
        eventually(lambda: not any(cached_packets(site, "brief")), "the expiry")


def test_a_snapshot_of_several_parts_replaces_a_full_room(room):
    room.application = "board"
    writer = room.join()
    writer.commit(*"ab", size=100_000)
    writer.emit(texts=["c"], size=100_000)
    assert writer.flush() == "quota"
    cursor = last_cursor(room)
    assert writer.snapshot(text="part", replaces=cursor, size=70_000, partial=True) == ""
    assert writer.snapshot(text="end", replaces=cursor) == ""
    assert writer.snapshot(text="stale", replaces="") == "gone"
    assert writer.flush() == ""
    assert sorted(said(room.join().hear())) == ["end", "part"]


def test_a_snapshot_needs_the_consent_of_the_operator(room):
    writer = room.join()
    writer.commit("kept")
    assert writer.snapshot(text="wiped", replaces=last_cursor(room)) == "denied"
    assert said(room.join().hear()) == ["kept"]


def test_a_snapshot_in_a_restored_outbox_still_replaces(site, room, tmp_path):
    room.application, state = "board", str(tmp_path / "state")
    writer = room.join(state=state)
    writer.commit("old")
    cursor = last_cursor(room)
    site.service.end(signal.SIGKILL)
    writer.snapshot(text="new", replaces=cursor, wait=False)
    writer.close()
    site.service.start()
    assert room.join(state=state).flush() == ""
    assert said(room.join().hear()) == ["new"]


@pytest.mark.main_job
def test_a_damaged_record_is_a_gap(site, room):
    room.application = "board"
    room.append("before", "damaged", "after")
    path = database_path(load(str(site.node.file)).config)
    with closing(sqlite3.connect(path)) as database, database:
        newest = "SELECT max(key) FROM records"
        database.execute(f"UPDATE records SET data = zeroblob(size) WHERE key = ({newest}) - 1")
    assert sorted(said(room.join().hear())) == ["#gap", "after", "before"]
    newcomer = room.join(latest=1)
    newcomer.hear()
    assert newcomer.older(count=5) == ["before"]
    newcomer.hear("#gap")


def test_the_sample_of_the_manual_compacts_its_room(site):
    (sample,) = (
        each for each in blocks("docs/reference/history.md", "python") if "snapshot" in each
    )
    exec(sample, names := {})

    async def run():
        cluster_id, key = Encryption.create_cluster_id("board"), Encryption.create_shared_key()
        async with await network(cluster_id=cluster_id, peers=site.url) as net:
            room = await net.subcluster(key, ordered=True)
            keeping = asyncio.create_task(names["keep_total"](room))
            for number in range(1, 102):
                await room.emit("add", str(number))
            await keeping
        async with await network(cluster_id=cluster_id, peers=site.url) as net:
            room = await net.subcluster(key)
            await room.once("#synced")
            return sorted(map(int, room.history()))

    assert asyncio.run(run()) == [101, 5050]
