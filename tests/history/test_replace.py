"""`replace` swaps a room's content only if that is as expected, on SQLite and on NATS."""

import asyncio

import pytest
from nats.aio.client import Client as NatsClient
from nats.errors import TimeoutError as NatsTimeoutError

from srpnode.core.logwire import LogError, check_record
from srpnode.history.engine import START
from srpnode.history.tombstones import CHUNK_BYTES, TOMBSTONE
from tests.history.replacing import enter, interrupt, make_version, replace
from tests.support.servers.stage import Stage, next_ms, refusal, staged

CHUNK = CHUNK_BYTES // TOMBSTONE.size


async def change(room):
    """Returns the new record, and its cursor."""
    page = await room.page("back")
    record = room.make()
    return record, await replace(room, record, page["cursor"], empty=not page["data"])


@staged
async def test_one_rival_wins_and_only_the_current_record_is_confirmed_again(stage):
    one, two = await enter(stage), await enter(stage)
    first = await replace(one, old := one.make(), START, empty=True)
    assert await replace(two, old, START, empty=True) == first

    rivals = {room.make(): room for room in (one, one, two, two)}
    requests = (replace(room, record, first) for record, room in rivals.items())
    results = await asyncio.gather(*requests, return_exceptions=True)

    codes = [getattr(each, "code", "won") for each in results]
    assert sorted(codes) == ["conflict", "conflict", "conflict", "won"]
    assert await refusal(replace(one, old, START, empty=True)) == "conflict"
    assert await two.read_all() == [list(rivals)[codes.index("won")]]


@staged
async def test_a_renewal_stores_the_same_record_unless_it_was_removed(stage):
    room = await enter(stage)
    first = await replace(room, record := room.make(), START, empty=True)
    between_ms = await next_ms()
    renewed = await replace(room, record, first)
    await stage.trim(room, between_ms)
    assert await room.read_all() == [record]
    assert await refusal(replace(room, room.make(), renewed, empty=True)) == "conflict"

    await stage.trim(room, await next_ms())

    assert await refusal(replace(room, record, renewed)) == "conflict"
    await replace(room, new := room.make(), renewed, empty=True)
    assert await room.read_all() == [new]


async def repeat(room, record, cursor):
    """The cursor of the original, "unstored", or the error code. A mere conflict proves nothing."""
    try:
        return await replace(room, record, cursor, empty=cursor == START, repeat=True)
    except LogError as error:
        return "unstored" if error.header.get("unstored") else error.code


async def replace_often(room, cursor, count):
    for _ in range(count):
        cursor = await replace(room, room.make(), cursor, empty=cursor == START)
    return cursor


@pytest.mark.parametrize(
    ("earlier", "later"),
    [(0, 0), (0, 2), (1, 0), (2, 3), pytest.param(CHUNK - 1, 3, marks=pytest.mark.full)],
)
@staged
async def test_a_repeat_learns_whether_it_was_stored(stage, earlier, later):
    one, two = await enter(stage), await enter(stage)
    old = await replace_often(one, START, earlier)
    cursor = await replace(one, record := one.make(), old, empty=old == START)
    head = await replace_often(one, cursor, later)

    assert await repeat(two, record, old) == cursor
    assert await repeat(two, two.make(), old) == "unstored"
    assert (await two.page("back"))["cursor"] == head


@staged
async def test_a_repeat_sees_through_renewals_and_a_purge(stage):
    room = await enter(stage)
    first, old = await change(room)
    record, cursor = await change(room)
    await next_ms()
    await replace(room, record, cursor)
    await stage.command("purge", "--application=chat", "--room", room.id.hex())
    await change(room)

    assert await repeat(room, record, old) == cursor
    assert await repeat(room, first, old) == "conflict"  # its earlier copy proves nothing


@staged
async def test_a_repeat_is_confirmed_after_a_move(stage, tmp_path):
    """An export sorts tombstones by name, which here reverses the order of the versions."""
    async with Stage(tmp_path / "source") as source:
        source.room_name = stage.room_name
        room = await enter(source)
        records = [room.make() for _ in range(4)]
        records.sort(
            key=lambda each: check_record(each, room.client.cluster, room.id), reverse=True
        )
        cursors = [START]
        for record in records:
            await next_ms()
            cursors.append(await replace(room, record, cursors[-1], empty=cursors[-1] == START))
        await source.command("export", tmp_path / "export")
    room = await enter(stage)
    await stage.command("import", tmp_path / "export")

    assert await repeat(room, records[2], cursors[2]) == cursors[3]
    assert await repeat(room, room.make(), cursors[2]) == "unstored"


@staged
async def test_a_repeat_finds_its_record_before_an_imported_one(stage, tmp_path, monkeypatch):
    """The engine for NATS recognises only the repeats of the last minutes by itself."""
    monkeypatch.setattr("srpnode.history.engines.nats.jetstream.REPEAT_MS", 0)
    room = await enter(stage)
    cursor = await replace(room, record := make_version(room), START, empty=True)
    async with Stage(tmp_path / "source") as source:
        source.room_name = stage.room_name
        there = await enter(source)
        await next_ms()
        replaced = await replace(there, make_version(there), START, empty=True)
        await replace(there, make_version(there), replaced)
        await source.command("export", tmp_path / "export")
    assert (await stage.command("import", tmp_path / "export"))["diverged"] == 1

    assert await repeat(await enter(stage), record, START) == cursor


@staged
async def test_a_repeat_of_an_expired_version_stays_unknown(stage):
    room = await enter(stage)
    _, old = await change(room)
    record, _ = await change(room)
    await stage.trim(room, await next_ms())
    await change(room)

    assert await repeat(room, record, old) == "conflict"


@pytest.mark.full
@staged
async def test_a_repeat_from_before_the_recent_tombstones_stays_unknown(sqlite):
    room = await enter(sqlite)
    record, cursor = await change(room)
    await replace_often(room, cursor, 2 * CHUNK + 1)

    assert await repeat(room, record, START) == "conflict"


@staged
async def test_neither_replaced_versions_nor_their_rivals_fill_the_application(stage, monkeypatch):
    """The service would measure the store again in a moment, which hides a wrong count."""
    monkeypatch.setattr("srpnode.history.serving.service.CHECK_S", 3600)
    stage.name = stage.room_name
    stage.configure(history_bytes=200_000)
    room = await enter(stage)
    events = await room.client.open()
    cursor = await replace(room, room.make(30_000), START, empty=True)

    for _ in range(10):
        cursor = await replace(room, room.make(30_000), cursor)
    rivals = (replace(room, room.make(30_000), cursor) for _ in range(10))
    results = await asyncio.gather(*rivals, events.fill(1), return_exceptions=True)

    codes = [getattr(each, "code", "stored") for each in results]
    assert codes == ["stored", *["conflict"] * 9, "stored"]
    size = sum(map(len, await room.read_all() + await events.read_all()))
    assert stage.service.status()["applications"][stage.name]["bytes"] == size
    assert await refusal(events.append(events.make(200_000 - size))) == "quota"


@staged
async def test_only_an_owner_replaces(sqlite):
    sqlite.configure(history_snapshots=True)
    follower = await enter(sqlite, signer=None)
    ordinary = await follower.client.open()
    assert await refusal(replace(follower, follower.make(), START, empty=True)) == "denied"
    assert await refusal(replace(ordinary, ordinary.make(), START, empty=True)) == "denied"


@pytest.mark.full
@pytest.mark.xdist_group("nats")
@staged
async def test_a_stored_record_whose_confirmation_nats_lost_is_no_conflict(jetstream, monkeypatch):
    one, two = await enter(jetstream), await enter(jetstream)
    request = NatsClient.request

    async def lose_confirmation(client, subject, *rest, **options):
        reply = await request(client, subject, *rest, **options)
        if subject.startswith("srp.") and subject.endswith(".batch"):
            monkeypatch.undo()
            await replace(two, two.make(), (await two.page("back"))["cursor"])
            raise NatsTimeoutError
        return reply

    monkeypatch.setattr(NatsClient, "request", lose_confirmation)
    assert await refusal(replace(one, one.make(), START, empty=True)) == "unavailable"


@pytest.mark.full
@pytest.mark.xdist_group("nats")
@staged
async def test_a_room_never_looks_empty_while_its_record_is_replaced(jetstream, monkeypatch):
    reader, writer = await enter(jetstream), await enter(jetstream)
    cursors = [await replace(writer, writer.make(), START, empty=True)]
    request = NatsClient.request
    writing = asyncio.Lock()

    async def replace_before_each_floor(client, subject, data=b"", *rest, **options):
        if data.endswith(b'.floor"}') and not writing.locked():
            async with writing:
                cursors.append(await replace(writer, writer.make(), cursors[-1]))
        return await request(client, subject, data, *rest, **options)

    monkeypatch.setattr(NatsClient, "request", replace_before_each_floor)
    assert len((await reader.page("back"))["data"]) == 1
    assert len(cursors) > 1


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
@staged
async def test_imports_in_any_order_leave_the_renewed_record(stage, order, tmp_path):
    """A renewal leaves a tombstone with the ID of a live record."""
    async with Stage(tmp_path / "source") as source:
        source.room_name = stage.room_name
        room = await enter(source)
        first = await replace(room, record := room.make(), START, empty=True)
        await source.command("export", tmp_path / "0")
        renewed = await replace(room, record, first)
        await source.command("export", tmp_path / "1")
    room = await enter(stage)

    for index in order:
        await stage.command("import", tmp_path / str(index))

    page = await room.page("back")
    assert (page["data"], page["cursor"]) == ([record], renewed)


async def fall_behind(stage, folder, changes):
    """Imports a first version. Returns the room, and the version in the later export "new"."""
    async with Stage(folder / "source") as source:
        source.room_name = stage.room_name
        room = await enter(source)
        await change(room)
        await source.command("export", folder / "old")
        versions = [await change(room) for _ in range(changes)]
        await source.command("export", folder / "new")
    await stage.command("import", folder / "old")
    return await enter(stage), versions[-1]


@pytest.mark.parametrize("changes", [1, 3])
@staged
async def test_a_room_is_never_empty_during_an_import(stage, changes, tmp_path, monkeypatch):
    room, (record, cursor) = await fall_behind(stage, tmp_path, changes)
    counts = set()

    async def look():
        counts.add(len((await room.page("back"))["data"]))

    for method in "append", "drop", "start_at", "bounds":
        interrupt(monkeypatch, stage, room, method, look)
    await stage.command("import", tmp_path / "new")

    page = await room.page("back")
    assert (counts, page["data"], page["cursor"]) == ({1}, [record], cursor)
    later, _ = await change(room)
    assert await room.read_all() == [later]


@pytest.mark.parametrize("changes", [1, 2])
@staged
async def test_a_change_during_an_import_stays_the_newest(stage, changes, tmp_path, monkeypatch):
    room, (imported, _) = await fall_behind(stage, tmp_path, 3)
    records = []

    async def come_first():
        while len(records) < changes:
            records.append((await change(room))[0])

    interrupt(monkeypatch, stage, room, "append", come_first)
    await stage.command("import", tmp_path / "new")

    assert await room.read_all() == [imported, records[-1]]


@staged
async def test_an_export_ends_although_the_record_keeps_changing(stage, tmp_path, monkeypatch):
    """Reading many tombstones takes longer than the pause between two changes."""
    room = await enter(stage)
    versions = [await change(room)]

    async def overtake():
        assert len(versions) < 5, "the export starts again and again"
        versions.append(await change(room))

    interrupt(monkeypatch, stage, room, "tombstones", overtake)
    await stage.command("export", tmp_path / "file")
    monkeypatch.undo()

    async with Stage(tmp_path / "target") as target:
        target.room_name = stage.room_name
        await target.command("import", tmp_path / "file", "--room", room.id.hex())
        page = await (await enter(target)).page("back")
    assert len(versions) > 1
    assert (*page["data"], page["cursor"]) in versions
