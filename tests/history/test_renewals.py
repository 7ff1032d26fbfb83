"""An import merges a value that two stores hold. A renewal never beats a change."""

from contextlib import asynccontextmanager
from unittest import mock

import pytest

from srpnode.core.logwire import VALUE_EVENT
from srpnode.history.backup.restore import RoomImport
from srpnode.history.engine import EngineError
from srpnode.peer.wire.packing import hash_name
from tests.history.replacing import enter, interrupt, replace
from tests.support.servers.stage import Stage, next_ms, staged

pytestmark = pytest.mark.full


async def store(room, record):
    await next_ms()
    page = await room.page("back")
    await replace(room, record, page["cursor"], empty=not page["data"])
    return record


async def change(room, event=VALUE_EVENT):
    return await store(room, room.make(event=hash_name(event)))


async def renew(room):
    return await store(room, (await room.read_all())[-1])


async def merge(source, target, file):
    await source.command("export", file)
    await target.command("import", file)


async def crash(stage, file, step):
    """Only a patch stops an import at a chosen step. Returns what the command has printed."""
    with mock.patch.object(RoomImport, step, side_effect=EngineError("crashed")):
        output = await stage.command("import", file)
    assert "crashed" in output
    return output


async def purge(stage, room):
    await stage.command("purge", "--application=chat", "--room", room.id.hex())


@asynccontextmanager
async def diverge(stage, file, event=VALUE_EVENT):
    """Yields the room here and in another store, with one version. Then exports the other store."""
    async with Stage(file.with_name("source")) as source:
        source.room_name = stage.room_name
        there = await enter(source)
        await change(there, event)
        await merge(source, stage, file)
        yield await enter(stage), there
        await source.command("export", file)


@pytest.fixture
def file(tmp_path):
    return tmp_path / "export"


@pytest.mark.parametrize("rounds", [1, 2])
@pytest.mark.parametrize("is_changed_here", [False, True])
@staged
async def test_a_change_beats_a_later_renewal(stage, file, is_changed_here, rounds, monkeypatch):
    async with diverge(stage, file) as (here, there):
        writer, reader = (here, there) if is_changed_here else (there, here)
        for _ in range(rounds):
            await renew(writer)
            new = await change(writer)
        for _ in range(rounds):
            await renew(reader)

    async def look():
        assert len(await here.read_all()) == 1

    interrupt(monkeypatch, stage, here, "bounds", look)
    assert await stage.command("import", file) == {"imported": 1 - is_changed_here, "erased": 1}
    assert await here.read_all() == [new]
    assert (await stage.command("import", file))["imported"] == 0
    assert await here.read_all() == [new]


@pytest.mark.parametrize("is_emptied", [False, True])
@staged
async def test_the_tombstone_of_an_earlier_renewal_erases_nothing(stage, file, is_emptied):
    async with diverge(stage, file) as (here, there):
        await renew(there)
        if is_emptied:
            await there.ask("erase", cursor=(await there.page("back"))["cursor"])
    live = await renew(here)

    assert await stage.command("import", file) == {"imported": 0}
    assert await here.read_all() == [live]


@staged
async def test_a_version_that_was_put_back_stays(stage, file):
    room = await enter(stage)
    first = await change(room)
    await change(room)
    await stage.command("export", file)
    await store(room, first)

    await stage.command("import", file, "--room", room.id.hex())
    assert await room.read_all() == [first]


@staged
async def test_an_expired_change_erases_nothing(sqlite, file):
    async with diverge(sqlite, file) as (here, there):
        await change(there)
    cutoff_ms = await next_ms()
    live = await renew(here)

    with (
        mock.patch("srpnode.cli.history.retention_s", return_value=1),
        mock.patch("srpnode.cli.history.time", time=lambda: cutoff_ms / 1000 + 1),
    ):
        assert await sqlite.command("import", file) == {"imported": 0, "expired": 1}
    assert await here.read_all() == [live]


@pytest.mark.parametrize("order", [1, -1])
@staged
async def test_changes_in_both_stores_are_reported_and_the_later_wins(stage, file, order):
    async with diverge(stage, file) as rooms:
        versions = [await change(room) for room in rooms[::order]]

    assert (await stage.command("import", file))["diverged"] == 1
    assert await rooms[0].read_all() == versions


@staged
async def test_an_event_that_was_appended_again_is_no_renewal(sqlite, file):
    async with diverge(sqlite, file, "value") as (here, there):
        events = [await change(there, "value"), await renew(here)]

    assert await sqlite.command("import", file) == {"imported": 1, "reordered": 1}
    assert await here.read_all() == events


@staged
async def test_a_change_beats_a_renewal_during_the_import(stage, file, monkeypatch):
    async with diverge(stage, file) as (here, there):
        new = await change(there)

    async def come_first():
        monkeypatch.undo()
        await renew(here)

    interrupt(monkeypatch, stage, here, "append", come_first)
    await stage.command("import", file)
    assert await here.read_all() == [new]


@staged
async def test_an_interrupted_import_can_be_repeated(stage, file):
    """It stops where the store has tombstones for both versions."""
    async with diverge(stage, file) as (here, there):
        await change(there)
        new = await renew(there)
    await renew(here)
    await crash(stage, file, "_add")

    await stage.command("import", file)
    assert await here.read_all() == [new]


@staged
async def test_a_repeated_import_takes_no_renewal_for_a_replacement(sqlite, file):
    async with diverge(sqlite, file) as (here, there):
        versions = [await change(here), await change(there)]
        await renew(there)
    await crash(sqlite, file, "_add")

    assert await sqlite.command("import", file) == {"imported": 1, "diverged": 1}
    assert await here.read_all() == versions


@pytest.mark.parametrize("order", [1, -1])
@staged
async def test_a_later_renewal_does_not_erase_a_purged_change(sqlite, file, order):
    backup = file.with_name("backup")
    async with diverge(sqlite, file) as (here, there):
        versions = [await change(here), await renew(there)]
    await sqlite.command("export", backup)
    await purge(sqlite, here)

    reports = [await sqlite.command("import", each) for each in (file, backup)[::order]]
    assert await here.read_all() == versions
    assert reports[-1]["diverged"] == 1


@staged
async def test_a_purged_change_beats_an_earlier_renewal(sqlite, file):
    backup = file.with_name("backup")
    async with diverge(sqlite, file) as (here, there):
        await renew(there)
        new = await change(here)
    await sqlite.command("export", backup)
    await purge(sqlite, here)

    await sqlite.command("import", file)
    assert await sqlite.command("import", backup) == {"imported": 1, "erased": 1}
    assert await here.read_all() == [new]


@staged
async def test_a_change_beats_a_renewal_after_merging_both_ways(sqlite, file):
    async with Stage(file.with_name("source")) as source:
        source.room_name = sqlite.room_name
        there = await enter(source)
        await change(there)
        await merge(source, sqlite, file)
        here = await enter(sqlite)
        new = await change(there)
        await renew(here)
        await merge(sqlite, source, file)
        await renew(here)
        await merge(source, sqlite, file)

        assert await here.read_all() == await there.read_all() == [new]


@staged
async def test_a_repeated_import_keeps_a_change_that_was_renewed_last(stage, file):
    async with diverge(stage, file) as (here, there):
        renewed = await change(there)
        other = await change(here)
        await renew(there)
    await crash(stage, file, "_add")

    assert await stage.command("import", file) == {"imported": 1, "diverged": 1}
    assert await here.read_all() == [other, renewed]


@pytest.mark.parametrize("order", [1, -1])
@staged
async def test_an_interrupted_import_and_its_repeat_report_both_changes(stage, file, order):
    """The next change leaves no trace of the conflict, so the first report cannot wait."""
    async with diverge(stage, file) as rooms:
        versions = [await change(room) for room in rooms[::order]]

    assert f"room {rooms[0].id.hex()}, both stores" in await crash(stage, file, "_restore_order")
    assert (await stage.command("import", file))["diverged"] == 1
    assert await rooms[0].read_all() == versions


@staged
async def test_a_change_during_the_import_is_reported(stage, file, monkeypatch):
    async with diverge(stage, file) as (here, there):
        versions = [await change(there)]

    async def come_first():
        monkeypatch.undo()
        versions.append(await change(here))

    interrupt(monkeypatch, stage, here, "append", come_first)
    assert (await stage.command("import", file))["diverged"] == 1
    assert await here.read_all() == versions


@staged
async def test_a_second_merge_reports_that_the_other_change_now_wins(sqlite, file):
    async with Stage(file.with_name("source")) as source:
        source.room_name = sqlite.room_name
        there = await enter(source)
        here = await enter(sqlite)
        await change(there)
        own = await change(here)
        await merge(source, sqlite, file)
        last = await change(there)
        await source.command("export", file)

    assert (await sqlite.command("import", file))["diverged"] == 1
    assert await here.read_all() == [own, last]


@staged
async def test_the_export_of_a_merged_value_beats_a_renewal(sqlite, file):
    backup = file.with_name("backup")
    async with Stage(file.with_name("third")) as third:
        third.room_name = sqlite.room_name
        async with diverge(sqlite, file) as (here, there):
            await merge(sqlite, third, backup)
            versions = [await change(here), await change(there)]
        await sqlite.command("import", file)
        reader = await enter(third)
        await renew(reader)
        await merge(sqlite, third, backup)

        assert await reader.read_all() == versions


@staged
async def test_a_backup_undoes_the_purge_of_a_value_that_was_renewed_since(stage, file):
    room = await enter(stage)
    version = await change(room)
    await stage.command("export", file)
    await renew(room)
    await purge(stage, room)

    assert await stage.command("import", file) == {"imported": 1}
    assert await stage.command("import", file) == {"imported": 0}
    assert await room.read_all() == [version]


@staged
async def test_a_renewal_that_the_other_store_has_purged_erases_no_value(stage, file):
    async with Stage(file.with_name("source")) as source:
        source.room_name = stage.room_name
        there = await enter(source)
        version = await change(there)
        await merge(source, stage, file)
        await renew(there)
        await purge(source, there)
        await merge(source, stage, file)

    assert await (await enter(stage)).read_all() == [version]


@pytest.mark.parametrize("is_live", [False, True])
@staged
async def test_an_export_does_not_erase_its_own_purged_version(stage, file, is_live):
    """The export has the tombstone of a renewal that is later than its version."""
    async with Stage(file.with_name("source")) as source:
        source.room_name = stage.room_name
        there = await enter(source)
        old = await change(there)
        await merge(source, stage, file)
        here = await enter(stage)
        new = await change(there)
        await source.command("export", file)
        await renew(here)
        await merge(stage, source, file.with_name("renewed"))
        async with Stage(file.with_name("third")) as third:
            third.room_name = stage.room_name
            await third.command("import", file)
            await purge(third, here)
            if is_live:
                await third.command("import", file.with_name("renewed"))
            await source.command("export", file)
            report = await third.command("import", file)

            assert await (await enter(third)).read_all() == [new, old][: 1 + is_live]
            assert report.get("diverged", 0) == is_live


@staged
async def test_a_backup_that_cannot_undo_a_purge_says_so(stage, file):
    room = await enter(stage)
    await change(room)
    await stage.command("export", file)
    await renew(room)
    await change(room)
    await purge(stage, room)

    assert await stage.command("import", file) == {"imported": 0, "erased": 1, "emptied": 1}
    assert f"room {room.id.hex()}, a value is null" in stage.warnings


@staged
async def test_a_change_that_the_other_store_has_purged_is_reported(stage, file):
    async with Stage(file.with_name("source")) as source:
        source.room_name = stage.room_name
        there = await enter(source)
        await change(there)
        await merge(source, stage, file)
        await change(there)
        await purge(source, there)
        await source.command("export", file)

    assert await stage.command("import", file) == {"imported": 0, "erased": 1, "emptied": 1}


@staged
async def test_a_purged_change_that_loses_to_renewals_is_reported(sqlite, file):
    backup = file.with_name("backup")
    async with diverge(sqlite, file) as (here, there):
        await change(here)
        await renew(there)
        await renew(there)
    await sqlite.command("export", backup)
    await purge(sqlite, here)
    await sqlite.command("import", file)

    assert (await sqlite.command("import", backup))["diverged"] == 1


@staged
async def test_a_value_that_was_set_after_a_purge_is_reported(sqlite, file):
    room = await enter(sqlite)
    await change(room)
    await renew(room)
    await sqlite.command("export", file)
    await purge(sqlite, room)
    new = await change(room)

    assert (await sqlite.command("import", file))["diverged"] == 1
    assert await room.read_all() == [new]
