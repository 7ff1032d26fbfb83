"""An import merges a value that two stores hold. A renewal never beats a change."""

from contextlib import asynccontextmanager
from unittest import mock

import pytest

from srpnode.core.logwire import VALUE_EVENT
from srpnode.history.backup import renewals
from srpnode.history.backup.merge import RoomImport
from srpnode.history.engine import EngineError
from srpnode.peer.wire.packing import hash_name
from tests.history.replacing import enter, interrupt, replace
from tests.support.servers.stage import Stage, next_ms, staged

pytestmark = pytest.mark.full

ON_NATS = pytest.param("jetstream", marks=[pytest.mark.long, pytest.mark.xdist_group("nats")])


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
    return await target.command("import", file)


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


# The table at the head of renewals.py. Both stores start with version "a". A step acts "here" or
# "there", and each change makes the next letter. "import" takes a new export from there, "crash" is
# such an import that stops before it adds a record, and "send" is an import in the other direction.
# "restore" imports the last "backup" of here. The last step gives the report.
CASES = [
    # The case, its steps, the versions here with the current one last, and the loss reported.
    ("same", "renew here, renew there, import", "a", None),
    ("same", "renew there, purge there, import", "a", None),
    ("replaced", "change there, renew here, import", "b", None),
    ("replaced", "change here, renew there, renew there, import", "b", None),
    ("replaced", "change there, renew here, send, renew here, import", "b", None),
    ("replaced", "renew there, change here, backup, purge here, import, restore", "b", None),
    ("interrupted", "change there, renew there, renew here, crash, import", "b", None),
    ("both changed", "change here, change there, import", "bc", "diverged"),
    ("both changed", "change there, change here, import", "bc", "diverged"),
    ("both changed", "change here, change there, renew there, crash, import", "bc", "diverged"),
    ("both changed", "change there, change here, renew there, crash, import", "cb", "diverged"),
    ("put back", "change here, backup, revert here, restore", "a", None),
    ("purged", "change here, renew there, backup, purge here, import, restore", "ba", "diverged"),
    ("purged", "change here, renew there, backup, purge here, restore, import", "ba", "diverged"),
    (
        "purged",
        "change here, renew there, renew there, backup, purge here, import, restore",
        "a",
        "diverged",
    ),
    ("purged renewal", "backup, renew here, purge here, restore", "a", None),
    ("purged successor", "backup, change here, purge here, restore", "", "emptied"),
    ("purged successor", "change there, purge there, import", "", "emptied"),
]


class TwoStores:
    """Takes the steps of CASES."""

    def __init__(self, stages, rooms, file):
        self.stages, self.rooms, self.file = stages, rooms, file
        self.versions, self.report = [], None

    async def take(self, step, place="here"):
        here, there = self.stages.values()
        room = self.rooms[place]
        backup = self.file.with_name("backup")
        match step:
            case "change":
                self.versions.append(await change(room))
            case "renew":
                await renew(room)
            case "revert":
                await store(room, self.versions[0])
            case "purge":
                await purge(self.stages[place], room)
            case "backup":
                await here.command("export", backup)
            case "restore":
                self.report = await here.command("import", backup, "--room", room.id.hex())
            case "import":
                self.report = await merge(there, here, self.file)
            case "send":
                await here.command("export", backup)
                await there.command("import", backup, "--room", room.id.hex())
            case "crash":
                await there.command("export", self.file)
                await crash(here, self.file, "_add")
            case _:
                raise ValueError(step)


@pytest.mark.parametrize("stage", ["sqlite", ON_NATS], indirect=True)
@pytest.mark.parametrize(("case", "steps", "kept", "loss"), CASES, ids=[each[1] for each in CASES])
@staged
async def test_each_case_ends_as_the_table_says(stage, file, case, steps, kept, loss):
    assert f"\n    {case}  " in renewals.__doc__
    async with Stage(file.with_name("source")) as source:
        source.room_name = stage.room_name
        rooms = {"here": await enter(stage), "there": await enter(source)}
        stores = TwoStores({"here": stage, "there": source}, rooms, file)

        for step in f"change there, import, {steps}".split(", "):
            await stores.take(*step.split())

    names = dict(zip(stores.versions, "abc", strict=False))
    assert "".join(names[each] for each in await rooms["here"].read_all()) == kept
    assert stores.report.keys() & {"diverged", "emptied"} == {loss} - {None}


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

    counts = set()

    async def look():
        counts.add(len(await here.read_all()))

    interrupt(monkeypatch, stage, here, "bounds", look)
    assert await stage.command("import", file) == {"imported": 1 - is_changed_here, "erased": 1}
    assert await here.read_all() == [new]
    assert (await stage.command("import", file))["imported"] == 0
    assert await here.read_all() == [new]
    assert counts == {1}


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
async def test_an_expired_change_erases_nothing(sqlite, file):
    async with diverge(sqlite, file) as (here, there):
        await change(there)
    cutoff_ms = await next_ms()
    live = await renew(here)

    with (
        mock.patch("srpnode.recovery.store.retention_s", return_value=1),
        mock.patch("srpnode.recovery.store.time", time=lambda: cutoff_ms / 1000 + 1),
    ):
        assert await sqlite.command("import", file) == {"imported": 0, "expired": 1}
    assert await here.read_all() == [live]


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
    old = await here.read_all()
    renewed = []

    async def come_first():
        monkeypatch.undo()
        renewed.append(await renew(here))

    interrupt(monkeypatch, stage, here, "append", come_first)
    await stage.command("import", file)
    assert renewed == old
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
async def test_a_value_that_was_set_after_a_purge_is_reported(sqlite, file):
    room = await enter(sqlite)
    await change(room)
    await renew(room)
    await sqlite.command("export", file)
    await purge(sqlite, room)
    new = await change(room)

    assert (await sqlite.command("import", file))["diverged"] == 1
    assert await room.read_all() == [new]
