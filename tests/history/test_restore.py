"""Exports and imports under bad circumstances: early clients, expiry, pipes and damage."""

import asyncio
import sqlite3
import subprocess
import sys
import tracemalloc
from contextlib import closing

import pytest

from srpnode.cli.main import main
from srpnode.core.logwire import PART_BYTES
from srpnode.history.backup.export import Export
from srpnode.history.backup.merge import RoomImport
from srpnode.history.backup.rescue import Wreck
from srpnode.history.engine import EngineError, Room
from srpnode.history.engines import create_engine
from srpnode.history.engines.nats.broker import Broker
from srpnode.history.engines.nats.streams import stream_of
from tests.history.machines import DAY_S, Machine, clock, machine, new_machine
from tests.support.servers.cluster import Cluster
from tests.support.servers.stage import next_ms, refusal, staged

pytestmark = pytest.mark.full

__all__ = ["clock", "machine", "new_machine"]

PAGE_BYTES = 4_096


@staged
async def test_the_events_of_an_early_client_move_behind_the_backup(machine, new_machine, tmp_path):
    records, _ = await (await machine.join()).fill(300)
    await machine.command("export", file := tmp_path / "backup")
    async with new_machine() as new:
        room = await new.join()
        early = [room.make(), room.make(100_000), room.make()]
        cursors = [await room.append(record) for record in early]
        assert await new.command("import", file) == {"imported": 300, "reordered": 1}
        assert await room.read_all() == await room.read_all(cursors[-1]) == records + early
        assert await new.command("import", file) == {"imported": 0}


@staged
async def test_a_repeated_import_takes_no_memory_for_each_record(sqlite, tmp_path):
    """SQLite's own memory is not traced, but its cache has a limit."""

    async def add_and_measure(count):
        await room.fill(count)
        await sqlite.command("export", file := tmp_path / "backup")
        tracemalloc.start()
        try:
            assert await sqlite.command("import", file) == {"imported": 0}
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    room = await sqlite.room()
    small, large = await add_and_measure(1_000), await add_and_measure(3_000)

    assert large - small < 50 * 3_000


@staged
async def test_an_import_creates_a_lost_directory(sqlite, tmp_path):
    await (await sqlite.room()).fill(3)
    await sqlite.command("export", file := tmp_path / "backup")
    lost = tmp_path / "lost/http"
    sqlite.file.write_text(sqlite.file.read_text().replace(str(sqlite.directory), str(lost)))

    assert await sqlite.command("import", file) == {"imported": 3}
    assert lost.stat().st_mode & 0o777 == 0o700
    assert await sqlite.command("export", file) == {"exported": 3}


@staged
async def test_an_import_without_a_configuration_warns(sqlite, tmp_path, monkeypatch, capsys):
    await (await sqlite.room()).fill(1)
    await sqlite.command("export", file := tmp_path / "backup")
    monkeypatch.setattr("srpnode.config.schema.DEFAULT_FILE", str(tmp_path / "missing.toml"))
    monkeypatch.chdir(tmp_path)

    assert await asyncio.to_thread(main, ["history", "import", str(file)]) == 0
    printed = capsys.readouterr()
    assert "imported 1 record" in printed.out
    assert "pass the server's file with -c" in printed.err


@staged
async def test_late_events_of_the_old_server_are_added_and_reported(machine, new_machine, tmp_path):
    old_room, file = await machine.join(), tmp_path / "backup"
    first, _ = await old_room.fill(2)
    await machine.command("export", file)
    async with new_machine() as new:
        await new.command("import", file)
        late, _ = await old_room.fill(1)
        await next_ms()
        newest, _ = await (await new.join()).fill(1)
        await machine.command("export", file)
        assert await new.command("import", file) == {"imported": 1, "unordered": 1}
        assert await new.opened.read_all() == first + newest + late


@staged
async def test_an_import_restores_one_room_and_revives_nothing_expired(machine, clock, tmp_path):
    room, file = await machine.join(), tmp_path / "backup"
    other = await room.client.open("other")
    await asyncio.gather(room.fill(2), other.fill(2))
    clock.passed_s += 5 * DAY_S
    (kept, _), (others, _) = await room.fill(3), await other.fill(1)
    await machine.command("export", file)
    clock.passed_s += 3 * DAY_S
    await machine.command("purge", "--application=chat")
    later, _ = await room.fill(1)
    result = await machine.command("import", file, "--room", room.id.hex())
    assert result == {"imported": 3, "expired": 2, "reordered": 1}
    assert (await room.read_all(), await other.read_all()) == (kept + later, [])
    assert await machine.command("import", file) == {"imported": 1, "expired": 4}
    assert await other.read_all() == others
    assert "no such room" in await machine.command("import", file, "--application=other")


@staged
async def test_an_export_that_a_drop_overtakes_has_no_hole(machine, new_machine, tmp_path):
    """The drop comes at a certain read, which only a wrapper of the engine can arrange."""
    room, engine = await machine.join(), create_engine(machine.config)
    machine.push_async_callback(engine.close)
    await engine.prepare([])
    records, cursors = await room.fill(600)
    read, drops = engine.read, [cursors[500], cursors[350]]

    async def read_and_drop(key, bounds, positions):
        if positions.start > 8 and drops:
            await engine.drop(key, drops.pop())
        return await read(key, bounds, positions)

    engine.read = read_and_drop
    with (tmp_path / "backup").open("wb") as file:
        export = Export(file)
        await export.add_clusters(engine, [room.client.cluster])
        export.finish(is_whole=True)
    async with new_machine() as new:
        assert await new.command("import", tmp_path / "backup") == {"imported": 99}
        assert await (await new.join()).read_all(cursors[500]) == records[501:]


@staged
async def test_an_export_can_be_piped_into_an_import(sqlite, tmp_path):
    records, _ = await (await sqlite.room()).fill(3)
    async with Machine(tmp_path / "new") as new:
        new.room_name, history = sqlite.room_name, f"{sys.executable} -m srpnode history"
        line = f"{history} export -c {sqlite.file} - | {history} import - -c {new.file}"
        run = await asyncio.to_thread(subprocess.run, line, shell=True, capture_output=True)
        assert (run.stderr, run.stdout) == (b"exported 3 records\n", b"imported 3 records\n")
        assert await (await new.join()).read_all() == records


@staged
async def test_an_export_rescues_what_a_bad_page_leaves_readable(sqlite, tmp_path):
    room, file = await sqlite.room(), tmp_path / "backup"
    records, _ = await room.fill(30)
    await room.append(large := room.make(70_000))
    await sqlite.command("export", file)
    await sqlite.aclose()
    path, good = sqlite.directory / "history.sqlite", file.read_bytes()
    whole, missing = path.read_bytes(), {}
    for start in range(0, 21 * PAGE_BYTES, PAGE_BYTES):
        path.write_bytes(whole[:start] + bytes(PAGE_BYTES) + whole[start + PAGE_BYTES :])
        assert "is damaged, so some may be missing" in await sqlite.command("export", file)
        missing[start] = sum(record not in file.read_bytes() for record in [*records, large])
    assert missing[0] == 0
    assert max(missing.values()) <= PAGE_BYTES // len(records[0]), missing
    assert (tmp_path / "backup.earlier").read_bytes() == good
    path.unlink()
    assert await sqlite.command("import", file) == {
        "imported": 31 - missing[start],
        "lost": missing[start],
    }


@staged
async def test_a_rescue_includes_what_only_the_write_ahead_log_has(sqlite, tmp_path):
    await (await sqlite.room()).fill(30)
    async with Machine(tmp_path / "crashed") as crashed:
        for name in "history.sqlite", "history.sqlite-wal":
            (crashed.directory / name).write_bytes((sqlite.directory / name).read_bytes())
        with Wreck(crashed.directory / "history.sqlite") as wreck:
            assert [len(list(remains.records)) for remains in wreck.rooms()] == [30]


@pytest.mark.parametrize("size", [500, 100_000])
@staged
async def test_a_record_with_a_flipped_bit_is_gone_and_a_condition(tmp_path, size):
    async with Machine(tmp_path / "machine") as machine:
        room = await machine.join()
        cursors = [await room.append(room.make(each)) for each in (500, size, 500)]
        table, where = ("parts", "offset = 0") if size > PART_BYTES else ("records", "position = 2")
        with closing(sqlite3.connect(machine.directory / "history.sqlite")) as database, database:
            (data,) = database.execute(f"SELECT data FROM {table} WHERE {where}").fetchone()
            flipped = data[:400] + bytes([data[400] ^ 1]) + data[401:]
            database.execute(f"UPDATE {table} SET data = ? WHERE {where}", (flipped,))
        rows = (await room.ask("read")).header["records"]
        assert [size > PART_BYTES for _, _, size in rows] == [False, True, False]
        assert await refusal(room.ask("fetch", cursor=cursors[1], offset=0)) == "gone"
        assert room.id.hex() in machine.conditions()["history_damaged"]
        report = await machine.command("export", tmp_path / "backup")
        assert "exported 2 records; left out 1 damaged record" in report


@pytest.mark.parametrize("new_machine", ["nats"], indirect=True)
@staged
async def test_a_message_that_nats_has_lost_is_a_gap_and_a_condition(machine, tmp_path):
    room, broker = await machine.join(), Broker(machine.config.history)
    records = [room.make() for _ in range(7)]
    cursors = [await room.append(record) for record in records]
    await broker.connect()
    await broker.call(f"MSG.DELETE.{stream_of(Room(room.client.cluster, room.id))}", {"seq": 5})
    await broker.close()
    page = await (await machine.restart()).page(after=cursors[3])
    assert (page["gap"], page["data"]) == (True, records[5:])
    assert "history_damaged" in machine.conditions()
    assert "exported 6 records; left out 1" in await machine.command("export", tmp_path / "backup")


@staged
async def test_an_empty_export_keeps_the_earlier_one(sqlite, tmp_path):
    await (await sqlite.room()).fill(1)
    await sqlite.command("export", file := tmp_path / "backup")
    await sqlite.command("purge", "--application=chat")
    assert [await sqlite.command("export", file) for _ in range(2)] == [{"exported": 0}] * 2
    assert await sqlite.command("import", f"{file}.earlier") == {"imported": 1}


async def lose_first_message(machine, room):
    """As after a purge of a full NATS that a crash interrupts, or when a floor has expired."""
    broker = Broker(machine.config.history)
    await broker.connect()
    await broker.call(f"MSG.DELETE.{stream_of(Room(room.client.cluster, room.id))}", {"seq": 1})
    await broker.close()


@pytest.mark.parametrize("new_machine", ["nats"], indirect=True)
@staged
async def test_a_room_whose_oldest_message_is_missing_can_be_maintained(machine, clock, tmp_path):
    room, file = await machine.join(), tmp_path / "backup"
    for _ in range(4):
        await room.append(room.make())
    await lose_first_message(machine, room)
    assert await machine.command("export", file) == {"exported": 3}
    assert await machine.command("import", file) == {"imported": 0}
    clock.passed_s += 2 * DAY_S
    await machine.command("purge", "--application=chat", "--older-than=1d")
    assert await machine.command("export", file) == {"exported": 0}


@pytest.mark.parametrize("moves", [0, 1])
@staged
async def test_a_repeated_import_finishes_the_order(machine, tmp_path, monkeypatch, moves):
    """The first import ends between two commits, which only a wrapper can arrange."""
    room, file = await machine.join(), tmp_path / "backup"
    records, _ = await room.fill(3)
    await machine.command("export", file)
    await machine.command("purge", "--application=chat")
    early, _ = await room.fill(300)
    move, allowed = RoomImport._move_oldest, [True] * moves

    async def move_or_fail(*arguments):
        if not allowed:
            raise EngineError("crashed")
        allowed.pop()
        return await move(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(RoomImport, "_move_oldest", move_or_fail)
        assert "crashed" in await machine.command("import", file)
    report = await machine.command("import", file)
    assert report == {"imported": 0, "reordered": 1}
    assert await room.read_all() == records + early


@staged
async def test_an_old_database_is_no_fault_once_nats_has_had_history(sqlite, tmp_path):
    await (await sqlite.room()).fill(1)
    await sqlite.aclose()
    sqlite.history |= {"engine": sqlite.enter_context(Cluster(1)).url, "replicas": 1}
    sqlite.configure()
    await (await sqlite.room()).fill(1)
    await sqlite.command("purge", "--application=chat")
    assert await sqlite.command("export", tmp_path / "backup") == {"exported": 0}


@staged
async def test_keeping_an_export_overwrites_no_other_file(sqlite, tmp_path):
    await (await sqlite.room()).fill(1)
    await sqlite.command("export", file := tmp_path / "backup")
    await sqlite.command("purge", "--application=chat")
    (other := tmp_path / "backup.earlier").write_text("notes")
    assert await sqlite.command("export", file) == {"exported": 0}
    assert other.read_text() == "notes"
    assert await sqlite.command("import", f"{other}.earlier") == {"imported": 1}
