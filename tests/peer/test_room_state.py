"""What a state folder keeps of its rooms survives a migration and a full disk."""

import asyncio
import sqlite3
from contextlib import closing, contextmanager
from hashlib import sha256

import pytest

from srpnode import StateError
from srpnode.peer.delivery.reading.ledger import id_of
from srpnode.peer.delivery.state import store
from srpnode.peer.delivery.state.room_state import Position
from srpnode.peer.delivery.state.state import State
from srpnode.peer.wire.history import Trace
from tests.peer.logs import fill, numbers, rest
from tests.support.base.coroutines import collect
from tests.support.clients.simulated import KEY, simulated

COLUMNS = "room BLOB, number INTEGER, key BLOB, author BLOB, sent_ms REAL, clock INTEGER"
ROOMS = [bytes([number]) * 32 for number in range(40)]


def trace(room, number, author=0):
    key = sha256(room + bytes([number])).digest()[:16]
    return Trace(key, bytes([author]) * 32, 1000 * number + room[0], number)


def floors(room):
    return [trace(room, 10 + author, author) for author in range(5)]


def logged(room):
    return [trace(room, number) for number in range(100, 150)]


@contextmanager
def earlier_state(folder):
    """A file with the tables of 0.3.0. tests/compat/stored has one that it really wrote."""
    folder.mkdir(exist_ok=True)
    with closing(sqlite3.connect(folder / store.FILE_NAME)) as db, db:
        db.executescript(store.SCHEMA)
        db.executescript(f"CREATE TABLE logged ({COLUMNS}); CREATE TABLE floors ({COLUMNS});")
        yield db


def put(db, name, room, value):
    db.execute("INSERT INTO settings VALUES (?, ?)", [f"{name} {room.hex()}", store.dump(value)])


def write_rooms(folder):
    with earlier_state(folder) as db:
        for room in ROOMS:
            put(db, "cursor", room, [f"{room[0]}-0", 1.5])
            put(db, "clock", room, room[0])
            for table, traces in ("logged", logged(room)), ("floors", floors(room)):
                rows = [(room, number, *each) for number, each in enumerate(traces)]
                db.executemany(f"INSERT INTO {table} VALUES (?, ?, ?, ?, ?, ?)", rows)


def check_rooms(folder):
    with closing(State(folder)) as state:
        for room, other in zip(ROOMS, ROOMS[1:] + ROOMS[:1], strict=True):
            room_state = state.open_room(room)
            ledger = room_state.ledger()
            later = [each._replace(sent_ms=each.sent_ms + 1) for each in floors(room)]
            assert (room_state.position(), room_state.clock) == (
                Position(f"{room[0]}-0", 1.5),
                room[0],
            )
            assert all(ledger.has(id_of(each)) for each in logged(room))
            assert not any(ledger.has(id_of(each)) for each in logged(other))
            assert all(map(ledger.is_below_floor, floors(room)))
            assert not any(map(ledger.is_below_floor, later))


def test_each_migrated_room_keeps_its_own_position_ids_and_floors(tmp_path):
    write_rooms(tmp_path)

    State(tmp_path).close()

    check_rooms(tmp_path)


def test_a_migration_that_fails_halfway_changes_nothing(tmp_path):
    write_rooms(tmp_path)
    with closing(sqlite3.connect(tmp_path / store.FILE_NAME)) as db:
        db.executescript(store.ROOM_SCHEMA)
        db.execute(
            "CREATE TRIGGER fails BEFORE INSERT ON ids WHEN new.room > 20 "
            "BEGIN SELECT raise(FAIL, 'the disk is full'); END"
        )
    with pytest.raises(StateError):
        State(tmp_path)

    with closing(sqlite3.connect(tmp_path / store.FILE_NAME)) as db:
        assert db.execute("SELECT * FROM rooms").fetchall() == []
        db.execute("DROP TRIGGER fails")
    check_rooms(tmp_path)


@pytest.mark.parametrize(("is_forgotten", "first"), [(False, 2), (True, 0)])
@simulated
async def test_a_migrated_room_repeats_nothing_until_it_is_forgotten(world, is_forgotten, first):
    await fill(world, 3)
    room = await world.join()
    news = collect(room, "news")
    await room.once("#synced")
    with earlier_state(world.folder / "reader") as db:
        put(db, "clock", room.subcluster_id, 1)
        keys = [[sha256(key).digest()[:16]] for message in news[:2] for key in message.digests]
        db.executemany("INSERT OR IGNORE INTO delivered VALUES (?)", keys)

    if is_forgotten:
        net = (await world.join("reader", key=ROOMS[1])).net
        await net.forget(KEY)
        await net.close()

    assert await rest(world) == numbers(first, 3)


@contextmanager
def failing_commits(db):
    """Every statement succeeds, and the commit fails, as on a full disk."""
    db.set_authorizer(lambda _, word, *__: sqlite3.SQLITE_DENY * (word == "COMMIT"))
    yield
    db.set_authorizer(None)


def test_the_first_write_after_a_full_disk_saves_the_clock_and_the_generation(tmp_path):
    event_id = id_of(trace(KEY, 1))
    with closing(State(tmp_path)) as state:
        room_state = state.open_room(KEY)
        ledger = room_state.ledger()
        with failing_commits(state.db):
            room_state.note_finished(b"lost" * 2, 7)
            ledger.shrink()
        assert state.failure
        room_state.note_finished(event_id, 7)

    with closing(State(tmp_path)) as state:
        room_state = state.open_room(KEY)
        assert (room_state.clock, room_state.ledger().has(event_id)) == (7, True)


@simulated
async def test_close_saves_the_position_that_a_full_disk_has_refused(world):
    """No API fills the disk."""
    await fill(world, 3)
    room = await world.join("reader")
    news = collect(room, "news")
    with failing_commits(room.net._parts.state.db):
        await asyncio.sleep(5)

    await room.net.close()

    assert (news, await rest(world)) == (numbers(3), [])
