"""A server knows which history is its own, and an export never costs the last good one."""

import asyncio
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from srpnode.history.backup.backups import KEPT_MAX
from srpnode.history.backup.export import Export
from srpnode.history.engines import location
from tests.history.machines import Machine, machine, new_machine
from tests.history.moving import move_and_link, move_to_another_disk
from tests.history.requests import retry
from tests.support.servers.cluster import Cluster
from tests.support.servers.stage import refusal, staged, until

__all__ = ["machine", "new_machine"]


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch):
    monkeypatch.setattr("srpnode.history.serving.service.CHECK_S", 0.2)
    monkeypatch.setattr("srpnode.history.engines.database.SETTLE_S", 0)


async def have_history(machine, count=3):
    """Writes records, and lets the node see that."""
    records, _ = await (await machine.join()).fill(count)

    def is_measured():
        return any(each["bytes"] for each in machine.service.status()["applications"].values())

    await until(is_measured)  # on NATS, the service's next check of its usage
    assert not machine.conditions()
    return records


async def have_released_history(machine, file):
    """The store, and its export in `file`, began as those of 0.4.0."""
    records = await have_history(machine)
    await machine.command("export", file)
    strip_identities(file)
    await machine.aclose()
    Path(machine.config.state_dir, "histories.json").unlink()
    machine.change_store()
    await machine.command("import", file)
    await have_history(machine, count=0)
    return records


async def lose_the_volume(machine):
    """Restarts on an empty store. Returns a function that brings the old one back."""
    await machine.aclose()
    undo = machine.change_store()
    await machine.join()
    await until(lambda: machine.service.status()["ready"])
    return undo


def strip_identities(file):
    """Makes an export that is as 0.4.0 wrote it, if it has neither holes nor tombstones."""
    data = file.read_bytes()
    start = data.rindex(b'{"records":')
    count = int(data[start + len(b'{"records":') :].split(b",")[0])
    with file.open("wb") as stripped:
        export = Export(stripped)
        stripped.write(data[stripped.tell() : start - 14])
        export._written = count
        export.finish(is_whole=True)


@staged
async def test_an_empty_store_raises_a_condition_and_still_confirms(machine):
    await have_history(machine)
    old = location(machine.config)

    await lose_the_volume(machine)
    records, _ = await machine.opened.fill(2)

    text = f"{location(machine.config)} lacks the history that this server had in {old}"
    assert machine.conditions() == {"history_missing": text}
    assert await (await machine.restart()).read_all() == records
    assert machine.conditions() == {"history_missing": text}


@staged
async def test_a_store_that_never_had_an_event_is_not_missed(machine):
    await have_history(machine)
    bring_back = await lose_the_volume(machine)
    assert "history_missing" in machine.conditions()

    bring_back()
    await machine.restart()

    assert not machine.conditions()


@staged
async def test_events_that_went_into_the_wrong_store_are_missed_until_imported(machine, tmp_path):
    records = await have_history(machine)
    bring_back = await lose_the_volume(machine)
    meanwhile, _ = await machine.opened.fill(2)
    machine.conditions()
    await machine.command("export", file := tmp_path / "meanwhile")

    bring_back()
    room = await machine.restart()
    assert "history_missing" in machine.conditions()
    await machine.command("import", file)

    await until(lambda: not machine.conditions())
    assert await room.read_all() == records + meanwhile


@pytest.mark.parametrize("is_released", [False, True], ids=["today's export", "released export"])
@staged
async def test_a_restore_settles_it_also_the_second_time(machine, tmp_path, is_released):
    file = tmp_path / "backup"
    if is_released:
        records = await have_released_history(machine, file)
    else:
        records = await have_history(machine)
        await machine.command("export", file)

    for _ in range(2):
        await machine.aclose()
        machine.change_store()
        assert await machine.command("import", file) == {"imported": 3}
        assert await (await machine.join()).read_all() == records
        assert not machine.conditions()


@pytest.mark.parametrize("difference", ["release", "application"])
@staged
async def test_a_released_export_of_another_history_settles_nothing(tmp_path, difference):
    file = tmp_path / "foreign"
    name = "notes" if difference == "application" else "chat"
    async with Machine(tmp_path / "other", name=name) as other:
        await have_history(other)
        await other.command("export", file)
        strip_identities(file)
    async with Machine(tmp_path / "machine") as machine:
        if difference == "application":
            await have_released_history(machine, tmp_path / "backup")
        else:
            await have_history(machine)
        await lose_the_volume(machine)

        assert await machine.command("import", file) == {"imported": 3}
        await machine.restart()

        assert "history_missing" in machine.conditions()


@staged
async def test_importing_one_room_of_several_settles_nothing(machine, tmp_path):
    await have_history(machine)
    await (await machine.opened.client.open("other")).fill(1)
    await machine.command("export", file := tmp_path / "backup")
    await lose_the_volume(machine)

    await machine.command("import", file, "--room", machine.opened.id.hex())
    await machine.restart()

    assert "history_missing" in machine.conditions()


@staged
async def test_an_export_of_one_application_of_several_is_not_the_history(tmp_path):
    async with Machine(tmp_path / "machine", name="notes") as machine:
        await have_history(machine)
        await machine.aclose()
        machine.name = "chat"
        machine.configure()
        await have_history(machine)
        file = tmp_path / "backup"
        assert await machine.command("export", file) == {"exported": 6}
        good = file.read_bytes()

        for _ in range(3):
            assert await machine.command("export", "--application=chat", file) == {"exported": 3}
        await lose_the_volume(machine)
        assert await machine.command("import", file) == {"imported": 3}
        await machine.restart()

        assert "history_missing" in machine.conditions()
        assert (tmp_path / "backup.earlier").read_bytes() == good


@staged
async def test_a_deliberate_new_start_takes_one_command(machine, tmp_path):
    await have_history(machine)
    await lose_the_volume(machine)
    await machine.opened.fill(1)
    assert "srpnode history accept" in await machine.command("export", tmp_path / "backup")

    assert await machine.command("accept") == {"given_up": 1}

    await until(lambda: not machine.conditions())
    assert await machine.command("accept") == {"given_up": 0}
    assert await machine.command("export", tmp_path / "backup") == {"exported": 1}


@pytest.mark.parametrize("is_released", [False, True], ids=["today's export", "released export"])
@staged
async def test_nightly_exports_of_the_wrong_store_keep_the_good_one(machine, tmp_path, is_released):
    await have_history(machine)
    (folder := tmp_path / "backups").mkdir()
    await machine.command("export", file := folder / "backup")
    if is_released:
        strip_identities(file)
    good = file.read_bytes()
    await lose_the_volume(machine)

    assert "nothing to export" in await machine.command("export", file)
    assert file.read_bytes() == good
    for _ in range(5):
        await machine.opened.fill(1)
        said = await machine.command("export", file)
        assert "lacks the history" in said
        assert said.endswith(f"the earlier export is in {folder}/backup.earlier\n")

    assert (folder / "backup.earlier").read_bytes() == good
    assert len(list(folder.iterdir())) == 3


@staged
async def test_a_new_wrong_store_every_night_adds_no_files_without_bound(tmp_path):
    """The good export is not the first that was kept, because the file had another use before."""
    (folder := tmp_path / "backups").mkdir()
    file = folder / "backup"
    async with Machine(tmp_path / "other") as other:
        await have_history(other)
        await other.command("export", file)
    async with Machine(tmp_path / "machine") as machine:
        await have_history(machine)
        await machine.command("export", file)
        good = file.read_bytes()

        for _ in range(KEPT_MAX + 1):
            await lose_the_volume(machine)
            await machine.opened.fill(1)
            said = await machine.command("export", file)

    assert f"is in {folder}/backup.earlier.earlier; at most {KEPT_MAX}" in said
    assert (folder / "backup.earlier.earlier").read_bytes() == good
    assert len(list(folder.iterdir())) == 1 + KEPT_MAX


@staged
async def test_each_export_keeps_the_previous_one_and_no_more(machine, tmp_path):
    await have_history(machine)
    (folder := tmp_path / "backups").mkdir()
    exports = []
    for _ in range(3):
        await machine.opened.fill(1)
        await machine.command("export", folder / "backup")
        exports.append((folder / "backup").read_bytes())

    kept = {path.name: path.read_bytes() for path in folder.iterdir()}
    assert kept == {"backup": exports[2], "backup.earlier": exports[1]}


@pytest.mark.full
@staged
async def test_a_change_of_the_engine_is_a_missing_history_until_the_import(tmp_path):
    async with Machine(tmp_path / "machine") as machine:
        records = await have_history(machine)
        await machine.command("export", file := tmp_path / "backup")
        await machine.aclose()
        with Cluster(1) as nats:
            machine.history |= {"engine": nats.url, "replicas": 1}
            machine.configure()
            assert "check history.engine" in await machine.command("export", file)
            room = await machine.join()
            assert "history_missing" in machine.conditions()
            assert "lacks the history" in await machine.command("export", file)

            assert await machine.command("import", file) == {"imported": 3}

            await until(lambda: not machine.conditions())
            assert await room.read_all() == records
            await machine.aclose()


@pytest.mark.parametrize("has_expired", [False, True])
@staged
async def test_a_released_store_gets_an_identity_and_continues_its_exports(tmp_path, has_expired):
    async with Machine(tmp_path / "machine") as machine:
        records, _ = await (await machine.join()).fill(3)
        await machine.aclose()
        with closing(sqlite3.connect(machine.directory / "history.sqlite")) as database:
            for table in "identities", "tombstones", "stamps":
                database.execute(f"DROP TABLE {table}")
        await machine.command("export", file := tmp_path / "backup")
        if has_expired:
            await machine.command("purge", "--application=chat")
            records = []

        assert await (await machine.join()).read_all() == records
        for _ in range(2):
            assert await machine.command("export", file) == {"exported": len(records)}

        assert len(machine.service.status()["identities"]) == 1
        # The good export stays while the later ones are empty.
        assert len(list(tmp_path.glob("backup*"))) == (3 if has_expired else 2)


@pytest.mark.parametrize("move", [shutil.move, move_to_another_disk])
@staged
async def test_a_folder_that_moves_under_the_service_gets_every_confirmed_event(tmp_path, move):
    async with Machine(tmp_path / "machine") as machine:
        records, room = await have_history(machine), machine.opened
        cursor = (await room.page())["cursor"]
        waiting = asyncio.create_task(retry(room.wait, after=cursor))

        move_and_link(machine.directory, tmp_path / "volume", move)
        await retry(room.append, later := room.make())

        assert (await waiting)["data"] == [later]
        assert await (await machine.restart()).read_all() == [*records, later]
        assert not machine.conditions()


@staged
async def test_nothing_is_confirmed_while_the_path_names_another_file(tmp_path, monkeypatch):
    async with Machine(tmp_path / "machine") as machine:
        await have_history(machine)
        monkeypatch.setattr("srpnode.history.engines.database.SETTLE_S", 3_600)

        move_and_link(machine.directory, tmp_path / "volume", move_to_another_disk)

        assert await refusal(machine.opened.fill(1)) == "unavailable"
        assert "was moved or replaced" in machine.conditions()["history_down"]


@staged
async def test_an_event_that_the_copy_lacks_is_a_gap_and_a_condition(tmp_path):
    async with Machine(tmp_path / "machine") as machine:
        await have_history(machine)
        room = machine.opened
        subprocess.run(["cp", "-a", machine.directory, tmp_path / "volume"], check=True)
        cursor = await room.append(room.make())

        move_and_link(machine.directory, tmp_path / "volume", lambda old, _: shutil.rmtree(old))

        await until(lambda: "history_lost" in machine.conditions())
        assert (await room.page(after=cursor))["gap"]


@staged
async def test_a_file_that_is_taken_away_keeps_its_events_and_is_missed(tmp_path):
    async with Machine(tmp_path / "machine") as machine:
        await have_history(machine)
        room = machine.opened

        (machine.directory / "history.sqlite").rename(taken := tmp_path / "taken.sqlite")
        await retry(room.append, later := room.make())

        await until(lambda: "history_missing" in machine.conditions())
        assert await room.read_all() == [later]
        with closing(sqlite3.connect(taken)) as database:
            assert database.execute("SELECT count(*) FROM records").fetchone() == (3,)
