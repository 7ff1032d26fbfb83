"""A purge removes packets at once, for every kind of reader, and they do not come back."""

import pytest

from srpnode.archive import inbox, purges, room_search
from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.archived import DAY_S, HOUR_S, READ_ONLY, SOUND, WEEK_S, Server
from tests.support.core.walker import Walker, tags
from tests.support.core.world import CLUSTER, SUB, Peer, named, only

OTHER = named("another room")
SECRET = b"the secret"


@pytest.fixture
def server():
    return Server(Application("cluster", cache_retention="7d"), on_disk=True)


def is_on_disk(server, text):
    return any(text in each.read_bytes() for each in server.folder.iterdir())


def test_a_purge_takes_only_its_room_or_application(server):
    server.publish(2)
    other_room, other_cluster = server.publish(3, OTHER), server.publish(1, cluster="game")

    assert server.purge(CLUSTER, SUB) == 2
    assert (server.read(), server.read(OTHER)) == ([], tags(other_room))
    assert server.purge(CLUSTER) == 3
    assert (server.read(OTHER), server.read(cluster="game")) == ([], tags(other_cluster))


def test_a_purge_takes_the_true_age_and_is_no_loss(server):
    started_s = server.now_s
    server.publish()
    server.wait(2 * DAY_S)
    young = server.publish()
    server.restart(DAY_S, is_reboot=True)
    young += server.publish()

    assert server.purge(CLUSTER, age_s=2 * DAY_S) == 1

    assert server.read() == tags(young)
    assert Walker(server).request().reach_s == started_s


@pytest.mark.parametrize("restarts", [0, 2])
@pytest.mark.parametrize("after_s", [1, 3 * DAY_S])
def test_a_copy_of_a_purged_packet_reaches_nobody(server, restarts, after_s):
    purged = server.publish()
    server.wait(DAY_S)
    purged += server.publish()
    server.purge(CLUSTER)
    server.wait(after_s)
    for _ in range(restarts):
        server.restart(is_killed=True)
    member = server.prove(Peer("198.51.100.9", subcluster=SUB))
    server.send(member, member.join())

    server.publish_copies(purged)
    for each in purged:
        server.send(member, member.query(each, each[::-1], server.wall_ms))
    server.advance(5)

    assert only(member.received, codec.PUBLISH, codec.QUERY) == []
    assert server.read() == []


def test_a_purged_packet_leaves_the_disk(server):
    server.publish(usr2=SECRET)
    kept = server.publish(cluster="game")
    server.save()
    assert is_on_disk(server, SECRET)

    server.purge(CLUSTER)
    server.wait(600)

    assert not is_on_disk(server, SECRET)
    assert server.read(cluster="game") == tags(kept)


@pytest.mark.parametrize(("fields", "life_s"), [({"ttl": 60_000}, 60), ({}, WEEK_S)])
def test_a_packet_leaves_the_disk_within_a_day_of_its_end(server, fields, life_s):
    server.publish(usr2=SECRET, **fields)
    server.wait(life_s - 30)
    assert is_on_disk(server, SECRET)

    server.wait(400)
    server.wait(DAY_S - 400)

    assert not is_on_disk(server, SECRET)


def test_a_kill_right_after_a_purge_brings_back_nothing_and_loses_nothing(server):
    server.publish()
    server.wait(2 * HOUR_S)
    young = server.publish()
    server.purge(CLUSTER, age_s=HOUR_S)

    server.restart(DAY_S, is_killed=True)

    assert server.read() == tags(young)


def test_a_purge_on_a_read_only_disk_hides_the_packets_and_is_made_up_for(server):
    server.publish(usr2=SECRET)
    server.wait(DAY_S)
    server.disk_state = READ_ONLY

    server.purge(CLUSTER)
    server.advance(5)
    kept = server.publish()
    server.wait(HOUR_S)
    assert server.read() == tags(kept)

    server.disk_state = SOUND
    server.wait(HOUR_S)
    assert not is_on_disk(server, SECRET)
    server.restart(is_killed=True)
    assert server.read() == tags(kept)


def test_a_purge_that_a_kill_has_interrupted_brings_nothing_back_to_the_cache(server, monkeypatch):
    monkeypatch.setattr(inbox, "PURGED_AT_ONCE", 2)
    server.publish(10)
    kept = server.publish(1, OTHER)
    server.save()
    server.archive.purge(CLUSTER, SUB, 0, lambda _: None)
    server.archive.write()

    server.restart(is_killed=True)

    assert list(inside.packets(server.node)) == server.list_stored() == kept


def test_a_purge_that_waits_for_another_outlasts_a_kill(server, monkeypatch):
    monkeypatch.setattr(inbox, "PURGED_AT_ONCE", 2)
    server.publish(10)
    server.publish(1, OTHER)
    server.save()
    for room in SUB, OTHER:
        server.archive.purge(CLUSTER, room, 0, lambda _: None)
    server.archive.write()

    server.restart(is_killed=True)

    assert server.list_stored() == []


def test_the_sweeps_of_several_applications_write_nothing_while_nothing_ends(server):
    server.publish()
    server.save()
    commits = server.archive.report().counters["commits"]

    for cluster in CLUSTER, named("game"):
        server.archive.purge(cluster, None, DAY_S, lambda _: None)
    server.save()

    assert server.archive.report().counters["commits"] == commits


def test_no_reader_gets_the_rest_of_a_purge_that_a_kill_has_interrupted(server, monkeypatch):
    monkeypatch.setattr(inbox, "PURGED_AT_ONCE", 2)
    server.publish(10)
    kept = server.publish(1, OTHER)
    server.save()
    server.archive.purge(CLUSTER, SUB, 0, lambda _: None)
    server.archive.write()
    monkeypatch.setattr(server, "save", lambda: server.archive.write())  # one commit at a time
    monkeypatch.setattr(purges, "delete_some", lambda store, purge, limit: limit)

    server.restart(is_killed=True)

    assert len(server.list_stored()) == 9
    assert (server.read(), server.read(OTHER)) == ([], tags(kept))


def test_a_purge_tells_apart_rooms_whose_ids_contain_each_other(server, monkeypatch):
    monkeypatch.setattr(inbox, "PURGED_AT_ONCE", 1)
    kept = server.publish(2, b"room 12")
    server.publish(2, b"room 1")

    assert server.purge(CLUSTER, b"room 1".ljust(32, b"\0")) == 2
    assert server.list_stored() == kept


def test_the_spellings_of_one_room_do_not_hide_another_with_the_same_short_id(server):
    for zeros in range(room_search.MATCHES_MAX):
        server.publish(1, b"12345678" + bytes(zeros))
    server.publish(1, b"12345678" * 4)
    server.save()

    found = room_search.complete(server.archive.store.db, b"12345678".hex(), CLUSTER)

    assert sorted(map(bytes.fromhex, found)) == [b"12345678" + bytes(24), b"12345678" * 4]
