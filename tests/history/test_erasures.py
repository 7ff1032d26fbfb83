"""What users removed stays removed through imports, repairs and moves. A purge can be undone."""

import asyncio
import fcntl
import os
import subprocess
import sys
import time

import pytest

from srpnode.core import codec
from srpnode.core.logwire import READER, START, position, split_record
from srpnode.history import tombstones
from srpnode.history.engine import FLOOR_S, EngineError, Room
from srpnode.history.engines import create_engine
from srpnode.history.engines.nats.broker import Broker
from srpnode.history.engines.nats.streams import FLOORS, Streams, name_of
from srpnode.history.purge import UNCHECKED_NOTES
from srpnode.peer.crypto import Encryption
from tests.history.machines import Machine, machine, new_machine
from tests.support.base import needs
from tests.support.servers.stage import next_ms, refusal, staged, until

__all__ = ["machine", "new_machine"]

OWNER = Encryption.create_key_pair("owner")
PAGE_BYTES = 4_096
only_nats = pytest.mark.parametrize(
    "new_machine", [pytest.param("nats", marks=pytest.mark.full)], indirect=True
)
only_sqlite = pytest.mark.parametrize("new_machine", ["sqlite"], indirect=True)


async def open_inbox(machine):
    machine.configure(history_snapshots=True)
    client = (await machine.join()).client
    return await client.open_owned(READER, OWNER.public_key, signer=OWNER)


async def erase(room, cursor):
    await room.ask("erase", cursor=cursor)
    return []


async def replace(room, cursor):
    """Returns the records that it adds."""
    await room.ask("snapshot", snapshot := room.make(), replaces=cursor)
    return [snapshot]


removals = pytest.mark.parametrize("remove", [erase, replace])


@removals
@staged
async def test_an_older_export_revives_nothing(machine, tmp_path, remove):
    room, file = await open_inbox(machine), tmp_path / "backup"
    records, cursors = await room.fill(600)
    await machine.command("export", file)
    added = await remove(room, cursors[499])

    assert await machine.command("import", file) == {"imported": 0, "erased": 500}
    assert await machine.command("import", file, "--room", room.id.hex()) == {
        "imported": 0,
        "erased": 500,
    }
    assert await room.read_all(cursors[499]) == records[500:] + added


@removals
@pytest.mark.parametrize("order", [1, -1], ids=["backup first", "backup last"])
@staged
async def test_a_repair_revives_nothing_and_keeps_cursors(
    machine, new_machine, tmp_path, remove, order
):
    room, files = await open_inbox(machine), [tmp_path / "backup", tmp_path / "rescued"]
    await room.fill(10)
    await machine.command("export", files[0])
    records, cursors = await room.fill(8)
    added = await remove(room, cursors[4])
    await machine.command("export", files[1])

    async with new_machine() as new:
        for file in files[::order]:
            await new.command("import", file)
        repaired = await open_inbox(new)

        assert await repaired.read_all() == records[5:] + added
        assert await repaired.read_all(cursors[4]) == records[5:] + added
        assert await repaired.read_all(cursors[6]) == records[7:] + added


@removals
@pytest.mark.parametrize("where", ["old", "new"])
@staged
async def test_a_move_revives_nothing_and_spares_live_records_at_the_same_positions(
    machine, new_machine, tmp_path, remove, where
):
    rooms, file = {"old": await open_inbox(machine)}, tmp_path / "backup"
    await rooms["old"].fill(3)
    await machine.command("export", file)
    async with new_machine() as new:
        await new.command("import", file)
        rooms["new"] = await open_inbox(new)
        written = {name: await room.fill(2) for name, room in rooms.items()}
        _, cursors = written.pop(where)
        added = await remove(rooms[where], cursors[-1])

        await machine.command("export", file)
        await new.command("import", file)

        ((live, _),) = written.values()
        assert sorted(await rooms["new"].read_all()) == sorted(live + added)


@staged
async def test_erased_records_leave_the_middle_of_a_room(machine, new_machine, tmp_path):
    old, file = await open_inbox(machine), tmp_path / "backup"
    _, cursors = await old.fill(3)
    await machine.command("export", file)
    async with new_machine() as new:
        room = await open_inbox(new)
        await new.command("import", file)
        before, _ = await room.fill(300)
        await room.append(large := room.make(100_000))
        _, cursors = await old.fill(2)
        await machine.command("export", file)
        await new.command("import", file)
        after, _ = await room.fill(2)
        await erase(old, cursors[-1])
        await machine.command("export", file)

        assert await new.command("import", file) == {"imported": 0, "erased": 5, "renumbered": 1}

        assert await room.read_all() == [*before, large, *after]
        await new.command("export", file)
        await new.command("purge", "--application=chat")
        assert await new.command("import", file) == {"imported": 303}


@removals
@staged
async def test_a_purge_is_undone_but_not_what_users_removed(machine, tmp_path, remove):
    room, file = await open_inbox(machine), tmp_path / "backup"
    _, cursors = await room.fill(3)
    kept, _ = await room.fill(3)
    await machine.command("export", file)
    await remove(room, cursors[-1])
    await machine.command("purge", "--application=chat")

    assert await machine.command("import", file) == {"imported": 3, "erased": 3}
    assert await room.read_all() == kept


@pytest.mark.parametrize(
    ("remove", "last"), [(erase, 1), (erase, 4), (erase, 5), (replace, 4), (replace, 5)]
)
@staged
async def test_undoing_a_purge_revives_nothing_that_users_removed_after_it(
    machine, new_machine, tmp_path, remove, last
):
    """The backup has the first three records, and the purge takes five."""
    room, backup, later = await open_inbox(machine), tmp_path / "backup", tmp_path / "later"
    records, cursors = await room.fill(3)
    await machine.command("export", backup)
    cursors += (await room.fill(2))[1]
    await machine.command("purge", "--application=chat")
    await next_ms()
    live, newer = await room.fill(2)
    added = await remove(room, (cursors + newer)[last])
    await machine.command("export", later)
    expected = records[last + 1 :] + live[last == 5 :] + added

    await machine.command("import", backup)
    assert await room.read_all() == expected
    async with new_machine() as new:
        await new.command("import", backup)
        await new.command("import", later)
        assert await (await open_inbox(new)).read_all() == expected


@staged
async def test_a_purge_and_an_erase_spare_the_records_of_another_store(
    machine, new_machine, tmp_path
):
    room, file = await open_inbox(machine), tmp_path / "backup"
    records, _ = await room.fill(3)
    async with new_machine() as other:
        same = await open_inbox(other)
        await same.fill(5)
        await other.command("purge", "--application=chat")
        await next_ms()
        await erase(same, await same.append(same.make()))
        await other.command("export", file)

    assert await machine.command("import", file) == {"imported": 0}
    assert await room.read_all() == records


async def tombstone_bytes(machine):
    return (await machine.command())[0]["tombstone_bytes"]


@staged
async def test_an_erase_with_nothing_to_do_searches_no_tombstones(machine, monkeypatch):
    """Reading a million would take seconds, so this looks inside."""
    room = await open_inbox(machine)
    _, cursors = await room.fill(300)
    await erase(room, cursors[-1])
    monkeypatch.setattr(machine.service._engine, "tombstones", None)

    for cursor in START, cursors[-1], cursors[-1]:
        await erase(room, cursor)
    assert await tombstone_bytes(machine) == 16 * 300
    for cursor in cursors[:20]:
        await erase(room, cursor)
    assert await tombstone_bytes(machine) == 16 * (300 + UNCHECKED_NOTES)


@staged
async def test_unknown_cursors_neither_pile_up_nor_hide_an_erase(machine, tmp_path):
    room, file = await open_inbox(machine), tmp_path / "backup"
    records, cursors = await room.fill(3)
    await machine.command("export", file)
    await machine.command("purge", "--application=chat")

    for number in range(20):
        await erase(room, f"1-{number:016x}")
    await erase(room, cursors[1])

    assert await tombstone_bytes(machine) == 16 * (3 + UNCHECKED_NOTES + 1)
    assert await machine.command("import", file) == {"imported": 1, "erased": 2}
    assert await room.read_all() == records[2:]


@only_sqlite
@staged
async def test_a_full_store_fails_only_an_erase_that_has_something_to_do(machine, monkeypatch):
    room = await open_inbox(machine)
    _, cursors = await room.fill(300)
    await erase(room, cursors[-2])
    await machine.command("purge", "--application=chat")

    async def refuse(*_):
        raise EngineError("the disk is full")

    monkeypatch.setattr(machine.service._engine, "add_tombstones", refuse)

    await erase(room, cursors[0])
    assert await refusal(erase(room, cursors[-1])) == "unavailable"


@pytest.mark.full
@needs.root("a mount namespace")
@pytest.mark.parametrize(("options", "user"), [("size=4k", 0), ("size=1g,mode=700", 65_534)])
def test_tombstones_need_no_temporary_space(tmp_path, options, user):
    """With a small cache, a few tombstones stand in for millions."""
    program = f"""
import os
from srpnode.history.backup import tombstone_sets as module
from srpnode.history import tombstones
module.SCHEMA = module.SCHEMA.replace(str(module.CACHE_KIB), "50")
os.seteuid({user})
with module.open_sets() as sets, sets.new() as removed:
    removed.add(b"".join(tombstones.encode(os.urandom(8), 1) for _ in range(20_000)))
    print(sum(map(len, removed.encode())))
"""
    script = f'mount -t tmpfs -o {options} none "$0" && TMPDIR="$0" "$@"'
    command = ["unshare", "--mount", "sh", "-c", script, tmp_path, sys.executable, "-c", program]

    assert int(subprocess.check_output(command)) == 16 * 20_000


def peak_bytes(machine, *words):
    """Of `srpnode history`. The kernel's ru_maxrss would include the memory of this process."""
    program = "import sys; from srpnode.cli.main import main; assert not main(sys.argv[1:]);"
    program += "print(open('/proc/self/status').read())"
    command = [sys.executable, "-c", program, "history", *words, "-c", machine.file]
    status = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return 1024 * int(status.partition("VmHWM:")[2].split()[0])


@pytest.mark.parametrize(
    ("new_machine", "count"),
    [
        pytest.param("sqlite", 250_000, marks=pytest.mark.full),
        pytest.param("sqlite", 1_000_000, marks=pytest.mark.long),
        pytest.param("nats", 1_000_000, marks=pytest.mark.long),
    ],
    indirect=["new_machine"],
)
@staged
async def test_many_tombstones_move_in_less_than_100_mb(machine, new_machine, tmp_path, count):
    """Erasing so many events would take too long, so the engine gets the tombstones directly."""
    room, file, new = await open_inbox(machine), tmp_path / "backup", new_machine()
    data = b"".join(tombstones.encode(os.urandom(8), 10**12 + at) for at in range(count))
    await (await open_engine(machine)).add_tombstones(key_of(room), data)
    await machine.aclose()

    assert peak_bytes(machine, "export", file) < 100_000_000
    assert peak_bytes(new, "import", file) < 100_000_000
    assert await tombstone_bytes(new) == len(data)


@staged
async def test_a_purge_forgets_no_tombstone(machine, tmp_path, monkeypatch):
    room, file = await open_inbox(machine), tmp_path / "backup"
    cursor = await room.append(room.make())
    await machine.command("export", file)
    await erase(room, cursor)

    later_s = time.time() + 3 * FLOOR_S
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: later_s)
        await machine.command("purge", "--application=chat")

    assert await machine.command("import", file) == {"imported": 0, "erased": 1}


@staged
async def test_an_event_that_is_appended_again_after_its_erasure_is_live(
    machine, new_machine, tmp_path
):
    room, file = await open_inbox(machine), tmp_path / "backup"
    await erase(room, await room.append(record := room.make()))
    await next_ms()
    await room.append(record)
    await machine.command("export", file)
    async with new_machine() as new:
        assert await new.command("import", file) == {"imported": 1}


@only_nats
@staged
async def test_a_snapshot_that_fails_removes_nothing_from_a_backup(
    machine, new_machine, tmp_path, monkeypatch
):
    """It fails between its tombstones and its commit, which only a wrapper can arrange."""
    room, file, publish = await open_inbox(machine), tmp_path / "backup", Broker.publish
    _, cursors = await room.fill(3)

    async def refuse_batches(broker, subject, *arguments):
        if subject.endswith(".batch"):
            raise EngineError("crashed")
        return await publish(broker, subject, *arguments)

    with monkeypatch.context() as patch:
        patch.setattr(Broker, "publish", refuse_batches)
        assert await refusal(replace(room, cursors[-1])) == "unavailable"
    await machine.command("export", file)

    async with new_machine() as new:
        assert await new.command("import", file) == {"imported": 3}


@only_sqlite
@staged
async def test_a_rescue_knows_the_erasures_of_an_empty_room(machine, new_machine, tmp_path):
    room, backup, rescued = await open_inbox(machine), tmp_path / "backup", tmp_path / "rescued"
    _, cursors = await room.fill(10)
    await machine.command("export", backup)
    await erase(room, cursors[-1])
    await machine.aclose()
    path = machine.directory / "history.sqlite"
    path.write_bytes(bytes(PAGE_BYTES) + path.read_bytes()[PAGE_BYTES:])

    assert "is damaged" in await machine.command("export", rescued)
    async with new_machine() as new:
        await new.command("import", backup)
        assert await new.command("import", rescued) == {"imported": 0, "erased": 10}
        assert await (await open_inbox(new)).read_all(cursors[-1]) == []


def key_of(room):
    return Room(room.client.cluster, room.id)


async def open_engine(machine):
    engine = create_engine(machine.config)
    machine.push_async_callback(engine.close)
    await engine.prepare([])
    return engine


@staged
async def test_tombstones_outlast_the_retention_by_a_year(machine, monkeypatch):
    room = await open_inbox(machine)
    await erase(room, await room.append(room.make()))
    engine, now_s = await open_engine(machine), time.time()
    monkeypatch.setattr(time, "time", lambda: now_s + 3 * FLOOR_S)

    await engine.trim(room.client.cluster, 0)  # forever
    await engine.trim(room.client.cluster, int(1000 * (now_s + FLOOR_S - 60)))
    assert await engine.newest_tombstones(key_of(room))
    await engine.trim(room.client.cluster, int(1000 * (now_s + FLOOR_S + 60)))

    assert not await engine.newest_tombstones(key_of(room))
    assert [each async for each in engine.rooms(room.client.cluster)] == []
    assert await engine.identities()


@only_nats
@staged
async def test_the_floors_of_a_released_nats_stop_expiring(machine):
    """Otherwise the erased part of a batch returns after a year."""
    cluster, broker = Encryption.create_cluster_id("chat"), Broker(machine.config.history)
    machine.push_async_callback(broker.close)
    await broker.connect()
    await Streams(broker, 1).create(cluster)
    stream = name_of(cluster, FLOORS)
    config = (await broker.call(f"INFO.{stream}", {}))["config"]
    await broker.call(f"UPDATE.{stream}", config | {"max_age": FLOOR_S * 10**9})

    await machine.join()

    assert (await broker.call(f"INFO.{stream}", {}))["config"]["max_age"] == 0


@removals
@staged
async def test_removed_records_leave_the_files_of_sqlite(tmp_path, monkeypatch, remove):
    monkeypatch.setattr("srpnode.history.engines.sqlite.SCRUB_S", 0)
    monkeypatch.setattr("srpnode.history.serving.service.CHECK_S", 0.1)
    async with Machine(tmp_path / "machine") as machine:
        room, other, removed = await open_inbox(machine), machine.opened, []
        for size in [*range(40, 3_000, 20), 100_000]:
            cursor = await room.append(record := room.make(size))
            removed += (codec.decode(each)["message"][:16] for each in split_record(record))
            await other.append(other.make(size // 2))

        def count_left():
            # Another process reads the files, because closing them would release SQLite's locks.
            files = machine.directory.glob("history.sqlite*")
            data = subprocess.run(["cat", *files], capture_output=True, check=True).stdout
            return sum(each in data for each in removed)

        assert count_left()
        await remove(room, cursor)
        await until(lambda: not count_left(), count_left)


@staged
async def test_a_commit_waits_for_the_checkpoint_of_another_process(tmp_path, monkeypatch):
    """SQLite's race is too rare to provoke, so this holds the lock as that process would."""
    monkeypatch.setattr("srpnode.history.engines.database.BUSY_S", 0.05)
    async with Machine(tmp_path / "machine") as machine:
        room = await machine.join()
        directory = os.open(machine.directory, os.O_RDONLY)
        await asyncio.to_thread(fcntl.flock, directory, fcntl.LOCK_EX)
        assert await refusal(room.fill(1)) == "unavailable"
        os.close(directory)
        assert position(await room.append(room.make())) == 1
