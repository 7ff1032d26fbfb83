"""Only the room that has lost events gets the notice, also among thousands."""

import itertools

import pytest

from srpnode.archive import losses, packets, transfer
from tests.archive.mishaps import has_notice
from tests.support.core.archived import DAY_S, HOUR_S, SOUND, STALLED, Server
from tests.support.core.world import CLUSTER, SUB, named

SILENT = [named(f"silent {number}") for number in range(20)]


def find_slot(room):
    return packets.find_slot(b"\0\x20" + CLUSTER + b"\0\x20" + room)


def list_neighbours(room, count):
    """Other rooms of its slot."""
    slot = find_slot(room)
    rooms = (number.to_bytes(4) + room[4:] for number in itertools.count())
    return list(itertools.islice((each for each in rooms if find_slot(each) == slot), count))


def fill_rooms(server, count):
    rooms = [named(f"room {number}") for number in range(count)]
    for number, room in enumerate(rooms):
        server.publish(1, room, size=1000)
        if number % 100 == 0:
            server.advance(1)
    return rooms


def lose(server, room):
    server.publish(1, room)
    server.save()
    server.archive.purge(CLUSTER, room, 0, lambda _: None, is_told=True)
    server.wait(60)


def list_told(server, visit_s, rooms):
    return [room for room in rooms if has_notice(server, visit_s, room)]


@pytest.fixture
def server():
    server = Server(disk_bytes=2_000_000, on_disk=True)
    server.wait(DAY_S)
    return server


@pytest.mark.full
def test_on_a_full_server_with_10_000_rooms_no_new_room_gets_the_notice():
    server = Server(disk_bytes=6_000_000)
    server.wait(DAY_S)

    rooms = fill_rooms(server, 10_000)

    lacking = [room for room in rooms[::250] if not server.read(room)]
    assert server.archive.report().counters["evicted"] > 5000
    assert list_told(server, None, lacking + SILENT) == lacking != []


def test_after_a_holiday_no_silent_room_gets_the_notice():
    server = Server(on_disk=True)
    server.wait(DAY_S)
    visit_s = server.now_s
    server.wait(HOUR_S)
    rooms = fill_rooms(server, 2000)[::100]

    server.wait(14 * DAY_S)
    server.restart()

    assert server.archive.report().packets == 0
    assert list_told(server, visit_s, rooms + SILENT) == rooms


def test_a_full_slot_shares_its_oldest_losses_and_hides_none(server):
    rooms, visits_s = list_neighbours(SUB, 3 * losses.ROOMS_MIN), []
    for room in rooms:
        visits_s.append(server.now_s)
        lose(server, room)

    (rows,) = server.archive.store.db.execute("SELECT count(*) FROM losses").fetchone()
    assert rows == losses.ROOMS_MIN + 1
    assert all(map(has_notice, itertools.repeat(server), visits_s, rooms))
    assert not has_notice(server, visits_s[-losses.ROOMS_MIN], SUB)


def test_a_loss_that_knows_only_its_slot_stays_valid_beside_newer_ones(server):
    visit_s = server.now_s
    server.wait(HOUR_S)
    row = find_slot(SUB), server.archive.store.clock.now_s()
    sql = "INSERT INTO losses VALUES (?, 0, ?, 0, 0)"
    server.archive.submit(lambda store: store.db.execute(sql, row))
    server.wait(HOUR_S)
    later_s = server.now_s

    lose(server, *list_neighbours(SUB, 1))

    assert [has_notice(server, each) for each in (visit_s, later_s)] == [True, False]


def test_a_backup_keeps_the_room_of_each_loss(server):
    (neighbour,) = list_neighbours(SUB, 1)
    lose(server, neighbour)
    records = transfer.list_records(server.archive.store.db, server.now_s, has_packets=True)
    stream = [each.pack() for each in records]
    moved = Server()
    moved.wait(server.now_s - moved.now_s)

    transfer.Merge(moved.archive.store, is_move=True).run(transfer.unpack(stream))

    assert list_told(moved, None, [neighbour, SUB]) == [neighbour]


@pytest.mark.parametrize("keys_max", [losses.KEYS_MAX, 0])
def test_what_a_cache_drops_before_it_is_saved_is_told_in_its_room(server, monkeypatch, keys_max):
    monkeypatch.setattr(losses, "KEYS_MAX", keys_max)
    (neighbour,) = list_neighbours(SUB, 1)
    told = [neighbour] if keys_max else [neighbour, SUB]
    server.disk_state = STALLED

    server.publish(400, neighbour, size=1000)

    assert list_told(server, None, [neighbour, SUB]) == told
    server.disk_state = SOUND
    server.restart()
    assert list_told(server, None, [neighbour, SUB]) == told
