"""In a full archive, whoever uses most loses first, and `cache_bytes` protects an application."""

import pytest

from srpnode.archive.cores import Arrival
from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core.archived import DAY_S, HOUR_S, Server
from tests.support.core.walker import Walker, tags
from tests.support.core.world import Peer, named

DISK_BYTES = 1_500_000
PAYER = 0xC000_0207  # 192.0.2.7
FLOOD_PACKETS = 1500  # more than fit
CHAT, GAME = Application("chat", cache_bytes=100_000), Application("game", cache_bytes=100_000)


def make_server(*applications, **settings):
    return Server(*applications, disk_bytes=DISK_BYTES, **settings)


def publish(server, user, count, cluster="cluster", room="room"):
    """Each user has an address and a room of its own. Returns the tags."""
    server.publisher = Peer(f"198.51.{user}.1", cluster=None)
    return tags(server.publish(count, named(f"{room} {user}"), cluster, size=1000))


def read(server, user, cluster="cluster", room="room"):
    return server.read(named(f"{room} {user}"), cluster)


@pytest.mark.parametrize(("quiet", "count", "noisy"), [(1, 350, 1), (10, 35, 1), (15, 15, 5)])
def test_noisy_users_lose_their_own_oldest_packets(quiet, count, noisy):
    server = make_server()
    chats = [publish(server, user, count) for user in range(quiet)]
    server.wait(DAY_S)

    for turn in range(30):
        newest = publish(server, 100 + turn % noisy, 50)

    assert [read(server, user) for user in range(quiet)] == chats
    assert read(server, 100 + 29 % noisy)[-50:] == newest
    assert sum(len(read(server, 100 + user)) for user in range(noisy)) < FLOOD_PACKETS


def test_a_busy_room_gets_all_unused_space():
    server = make_server()

    ids = publish(server, 1, FLOOD_PACKETS)

    kept = read(server, 1)
    assert kept == ids[-len(kept) :]
    assert DISK_BYTES / 2 < 1200 * len(kept) < DISK_BYTES


@pytest.mark.parametrize("restarts", [False, True])
def test_further_rooms_gain_an_address_no_larger_share(restarts):
    server = make_server(on_disk=True)
    chat = publish(server, 1, 300)
    for number in range(20):
        publish(server, 2, 25, room=f"old {number}")
    server.wait(DAY_S)
    if restarts:
        server.restart()

    for number in range(40):
        publish(server, 2, 25, room=f"new {number}")

    assert read(server, 1) == chat


def test_a_flooded_room_is_found_among_any_number_of_its_payer_s_rooms():
    server = Server(disk_bytes=9_000_000)

    def arrive(room, name, size):
        ids = {"cluster_id": named("cluster"), "subcluster_id": named(room)}
        data = codec.encode(codec.PUBLISH, packet_id=named(name), message=bytes(size), **ids)
        return Arrival(0, PAYER, data)

    arrivals = [arrive(f"tiny {number}", f"line {number}", 1) for number in range(9000)]
    arrivals[4500:4500] = [arrive("flooded", f"flood {number}", 1000) for number in range(5000)]

    server.archive.submit(lambda store: store.add(arrivals, store.clock.now_s()))
    server.wait(HOUR_S)

    report = server.archive.report()
    assert (report.rooms, report.counters["evicted"] > 500) == (9001, True)


def test_a_quiet_room_outlasts_a_noisy_one_at_the_same_address():
    server = make_server()
    chat = publish(server, 1, 150)
    server.wait(DAY_S)

    publish(server, 1, FLOOD_PACKETS, room="another")

    assert read(server, 1) == chat


def test_a_flood_into_one_room_of_an_address_leaves_its_other_rooms():
    server = make_server()
    old = [publish(server, 1, 20, room=f"old {number}") for number in range(20)]
    publish(server, 1, 1)
    server.wait(DAY_S)

    server.publisher = Peer("192.0.2.1", cluster=None)
    server.publish(FLOOD_PACKETS, named("room 1"), size=1000)

    assert [read(server, 1, room=f"old {number}") for number in range(20)] == old


def test_among_small_users_the_oldest_packets_go():
    server = make_server()
    ids = []
    for user in range(250):
        ids.append(publish(server, user, 5))
        server.pass_time(HOUR_S / 4)

    assert read(server, 0) == []
    assert [read(server, user) for user in range(150, 250)] == ids[150:]


@pytest.mark.parametrize("flooder", ["game", "unnamed"])
def test_a_flood_evicts_nothing_from_a_reservation(flooder):
    server = make_server(CHAT, GAME)
    ids = publish(server, 1, 30, "chat")

    for number in range(100):
        publish(server, 1, FLOOD_PACKETS // 100, flooder, f"flood {number}")
    ids += publish(server, 1, 30, "chat")

    assert read(server, 1, "chat") == ids


def test_a_full_reservation_evicts_only_its_own_oldest_packets():
    server = make_server(CHAT)
    others, quiet = publish(server, 1, 100), publish(server, 1, 2, "chat", "quiet")

    ids = publish(server, 1, 300, "chat")

    kept = read(server, 1, "chat")
    assert 65 < len(kept) < 100
    assert kept == ids[-len(kept) :]
    assert (read(server, 1), read(server, 1, "chat", "quiet")) == (others, quiet)


def test_a_new_reservation_protects_packets_that_already_wait():
    server = make_server(GAME)
    chat = publish(server, 1, 50, "chat")

    server.configure(CHAT, GAME)
    for number in range(100):
        publish(server, 1, FLOOD_PACKETS // 100, room=f"flood {number}")

    assert read(server, 1, "chat") == chat


def test_a_smaller_reservation_keeps_the_newest_packets():
    server = make_server(Application("chat", cache_bytes=500_000))
    ids = publish(server, 1, 300, "chat")
    server.wait(DAY_S)

    server.configure(CHAT)
    server.wait(100)

    kept = read(server, 1, "chat")
    assert 65 < len(kept) < 100
    assert kept == ids[-len(kept) :]


def test_an_address_pays_for_a_room_although_a_siblings_copy_is_stored_first():
    """No reader can see a payer, and a scripted server has no sibling."""
    server = make_server()
    data = Peer("192.0.2.7").publish(b"line")

    for payer in 0, PAYER:
        arrivals = [Arrival(0, payer, data)]
        server.archive.submit(lambda store, new=arrivals: store.add(new, store.clock.now_s()))
        server.save()

    payers = server.archive.store.db.execute("SELECT payer FROM rooms").fetchall()
    assert payers == [(PAYER,)]


def test_the_rows_of_tiny_rooms_cost_only_the_address_that_opens_them():
    server = Server(disk_bytes=300_000)
    ids = server.publish(10)
    server.wait(100)

    server.publisher = Peer("203.0.113.66", cluster=None)
    for number in range(1200):
        server.publish(room=named(f"tiny {number}"), size=1)

    assert server.read() == tags(ids)


def test_a_cursor_skips_nothing_after_a_flood_has_emptied_its_room():
    server = Server(disk_bytes=300_000)
    server.publish(3)
    reader = Walker(server)
    reader.walk()
    for number in range(800):
        server.publish(room=named(f"tiny {number}"), size=1)
    assert server.read() == []

    server.configure(max_bytes=DISK_BYTES)
    ids = server.publish(3)

    assert reader.walk(cursor=reader.last.cursor) == tags(ids)
