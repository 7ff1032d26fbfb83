"""What clients and operators can rely on, with SQLite and with three NATS servers."""

import asyncio

import pytest

from srpnode.core import codec, logwire
from srpnode.core.logwire import PART_BYTES, LogError, position
from srpnode.history.engine import Room
from srpnode.history.engines.nats.broker import Broker
from srpnode.history.engines.nats.jetstream import JetStreamEngine
from srpnode.history.engines.nats.streams import stream_of, subject_of
from srpnode.peer.crypto import Encryption
from srpnode.peer.wire.packing import Packer
from tests.history.requests import retry
from tests.support.servers.stage import next_ms, refusal, staged, until
from tests.support.wire.log_client import EVENT


def on_nats(test):
    return pytest.mark.full(pytest.mark.xdist_group("nats")(test))


@staged
async def test_pipelined_appends_are_read_in_order_from_any_cursor(stage):
    records, cursors = await (await stage.room()).fill(600)
    reader = await stage.room()
    assert [*map(position, cursors)] == [*range(1, 601)]
    assert await reader.read_all() == records
    assert await reader.read_all(cursors[332]) == records[333:]
    assert await reader.read_all(cursors[-1]) == []


@staged
async def test_a_newcomer_starts_at_the_latest_and_pages_backwards(stage):
    room = await stage.room()
    records = [room.make() for _ in range(37)]
    cursors = [await room.append(record) for record in records]
    reader = await stage.room()
    latest = await reader.page("back", limit=20)
    older = await reader.page("back", before=cursors[17], limit=20)
    assert (latest["data"], latest["more"], latest["cursor"]) == (records[17:], True, cursors[-1])
    assert (older["data"], older["more"]) == (records[:17], False)
    assert (await reader.page("back", limit=0))["cursor"] == cursors[-1]


@staged
async def test_pages_are_bounded_in_bytes_in_both_directions(stage):
    room = await stage.room()
    records = [room.make(50_000) for _ in range(3)]
    await asyncio.gather(*map(room.append, records))
    assert (await room.page())["data"] == records[:2]
    assert (await room.page("back"))["data"] == records[1:]


async def wake(reader, writer):
    """Whether a waiting reader gets the next record."""
    waiting = asyncio.create_task(reader.wait())
    await asyncio.sleep(0)
    await reader.page()
    records, _ = await writer.fill(1)
    return (await waiting)["data"] == records


@staged
async def test_a_waiting_reader_gets_a_record_whose_notice_is_lost(stage, monkeypatch):
    monkeypatch.setattr(JetStreamEngine, "poll_s", 0.2)
    monkeypatch.setattr(Broker, "watch", lambda *_: asyncio.sleep(0))
    assert await wake(await stage.room(), await stage.room())


@on_nats
@staged
async def test_a_notice_wakes_the_reader_of_another_service(jetstream, monkeypatch):
    monkeypatch.setattr(JetStreamEngine, "poll_s", 3600)
    assert await wake(await jetstream.room(), await jetstream.room())


@staged
async def test_a_writer_continues_after_a_trim_that_it_has_not_noticed(stage):
    room = await stage.room()
    records, cursors = await room.fill(1)
    await stage.trim(room, await next_ms())
    assert position(await room.append(records[0])) == 2
    assert await room.read_all(cursors[0]) == records
    await stage.trim(room, await next_ms())
    later, _ = await room.fill(1)
    assert await (await stage.room()).read_all() == later


@staged
async def test_a_repeat_with_a_renewed_tag_is_recognised_by_another_service(stage):
    room, other = await stage.room(), await stage.room()
    key = Encryption.create_shared_key(stage.room_name)
    packer = Packer(room.client.cluster, key, Encryption.create_key_pair())
    datagram = codec.encode(**packer.pack("news", "hello")[0])
    cursor = await room.append(logwire.join_record([datagram]))
    await room.fill(150)
    renewed = packer.renew_tag(datagram)
    assert renewed != datagram
    assert await other.append(logwire.join_record([renewed])) == cursor
    assert len(await other.read_all()) == 151


@staged
async def test_a_record_of_8_mb_holds_up_no_small_one(stage):
    room = await stage.room()
    large, small = room.make(8_000_000), room.make()
    for offset in range(0, len(large), PART_BYTES):
        await room.ask("append", large[offset:][:PART_BYTES], size=len(large), offset=offset)
        if not offset:
            await room.append(small)
    later, _ = await room.fill(1)
    assert (await room.ask("read")).body == small + later[0]
    assert await room.read_all() == [small, large, *later]
    await stage.command("purge", "--application=chat", "--room", room.id.hex())


@staged
async def test_find_returns_the_newest_marked_record_of_an_event(stage):
    room = await stage.room()
    old, new = room.make(), room.make(100_000)
    for record in (old, new, old, room.make(event=bytes([1]) * 32)):
        await room.append(record, mark=True)
    await room.fill(3)
    found = await room.page("find", event=EVENT.hex())
    assert found["data"] == [new]
    assert found["time_ms"] >= found["records"][0][1]
    assert (await room.page("find", event="ab" * 32))["data"] == []
    await stage.trim(room, await next_ms())
    assert (await room.page("find", event=EVENT.hex()))["data"] == []


@staged
async def test_trimming_is_a_gap_only_for_a_reader_that_missed_records(stage):
    room = await stage.room()
    empty = (await room.page())["cursor"]
    _, cursors = await room.fill(3)
    cutoff_ms = await next_ms()
    kept, _ = await room.fill(2)
    await stage.trim(room, cutoff_ms)
    pages = [await room.page(after=after) for after in (empty, cursors[1], cursors[2], None)]
    assert [page["gap"] for page in pages] == [True, True, False, False]
    assert [page["data"] for page in pages] == [kept] * 4


@staged
async def test_a_quiet_room_whose_records_expire_reports_no_gap(stage):
    await stage.trim(await stage.room(), await next_ms())  # or older records start a grace period
    stage.configure(history="1s")
    room = await stage.room()
    cursor = await room.append(room.make())
    while await room.read_all():
        await asyncio.sleep(0.1)
    assert await room.read_all(cursor) == []
    assert position(await room.append(room.make())) == 2


@staged
async def test_trimming_never_leaves_half_a_record(stage):
    room = await stage.room()
    expired = await room.append(room.make(200_000))
    cutoff_ms, kept = await next_ms(), room.make(200_000)
    await room.append(kept)
    await stage.trim(room, cutoff_ms)
    assert await room.read_all() == [kept]
    assert await refusal(room.ask("fetch", cursor=expired, offset=0)) == "gone"


@pytest.mark.parametrize("cursor", ["2-0123456789abcdef", "9-0123456789abcdef"])
@staged
async def test_a_cursor_from_before_a_restore_is_a_gap(stage, cursor):
    room = await stage.room()
    records, _ = await room.fill(3)
    page = await room.wait(after=cursor)
    assert (page["gap"], page["data"]) == (True, records)


@pytest.mark.parametrize("key", ["history_bytes", "history_room_bytes", "history_source_bytes"])
@staged
async def test_a_full_quota_refuses_new_records_and_still_confirms_repeats(stage, key):
    room = await stage.room()
    records, cursors = await room.fill(3)
    await stage.service.reload(stage.configure(**{key: 3 * len(records[0]) + 100}))
    with pytest.raises(LogError, match=key):
        await room.append(room.make())
    assert await refusal(room.append(room.make(100_000))) == "quota"
    assert await room.append(records[0]) == cursors[0]
    assert await room.read_all() == records


@pytest.mark.parametrize("key", ["history_bytes", "history_source_bytes"])
@staged
async def test_a_repeat_uses_no_quota(sqlite, key):
    sqlite.configure(**{key: 2_200})
    room = await sqlite.room()
    (record,), _ = await room.fill(1)
    for _ in range(5):
        await room.append(record)
    later, _ = await room.fill(2)
    assert await room.read_all() == [record, *later]


@staged
async def test_purging_a_room_frees_its_quota_and_spares_other_rooms(stage):
    stage.configure(history_room_bytes=2_200)
    room = await stage.room()
    other = await room.client.open(stage.room_name + "2")
    (_, cursors), (kept, _) = await room.fill(3), await other.fill(3)
    assert await refusal(room.fill(1)) == "quota"
    result = await stage.command("purge", "--application=chat", "--room", room.id.hex())
    later, _ = await room.fill(1)
    assert result == {"purged_bytes": 3 * len(kept[0])}
    assert (await room.page(after=cursors[0]))["gap"]
    assert await room.read_all(cursors[-1]) == later
    assert await other.read_all() == kept


@staged
async def test_an_application_that_leaves_the_configuration_stays_until_it_is_purged(stage):
    room = await stage.room()
    records, _ = await room.fill(2)
    await stage.service.reload(stage.configure(name="another", history="off"))
    await room.client.reader
    assert await refusal(stage.connect()) == "no_history"
    (row,) = await stage.command()
    assert (row["name"], row["cluster"]) == (None, room.client.cluster.hex())
    stage.configure()
    room = await stage.room()
    assert await room.read_all() == records
    await stage.command("purge", "--application", row["cluster"][:16])
    assert await room.read_all() == []
    assert (await stage.command())[0]["bytes"] == 0


@staged
async def test_a_purge_finds_a_room_by_its_short_id(sqlite):
    room = await sqlite.room()
    await room.fill(2)
    (row,) = await sqlite.command("usage", "--application=chat")

    await sqlite.command("purge", "--application=chat", "--room", row["room"][:16])

    assert await room.read_all() == []


@on_nats
@pytest.mark.parametrize("direction", [1, -1], ids=["to_nats", "to_sqlite"])
@staged
async def test_moving_to_the_other_engine_keeps_cursors(sqlite, jetstream, tmp_path, direction):
    source, target = (sqlite, jetstream)[::direction]
    target.room_name, file = source.room_name, tmp_path / "backup"
    room, moved = await source.room(), await target.room()
    expired = await room.append(room.make())
    await source.trim(room, await next_ms())
    records, cursors = await room.fill(300)
    await room.append(snapshot := room.make(100_000), mark=True)
    assert await source.command("export", file) == {"exported": 301}
    assert await target.command("import", file) == {"imported": 301}
    assert await target.command("import", file) == {"imported": 0}
    assert await moved.read_all(expired) == [*records, snapshot]
    assert await moved.read_all(cursors[-1]) == [snapshot]
    assert (await moved.page("find", event=EVENT.hex()))["data"] == [snapshot]


@on_nats
@staged
async def test_polling_asks_no_leader(jetstream, monkeypatch):
    """Clients cannot see this, but NATS copies each request for a leader to all its servers."""
    room = await jetstream.room()
    (cursor,) = (await room.fill(1))[1]
    engine, key = JetStreamEngine(jetstream.config.history), Room(room.client.cluster, room.id)
    jetstream.push_async_callback(engine.close)
    await engine.prepare([])
    monkeypatch.setattr(engine._broker, "get", None)
    while (await engine.glance(key)).head != cursor:  # a replica may lag
        await asyncio.sleep(0.02)


@on_nats
@staged
async def test_a_damaged_floor_in_nats_makes_only_its_room_unavailable(jetstream):
    room, broker = await jetstream.room(), Broker(jetstream.config.history)
    await broker.connect()
    jetstream.push_async_callback(broker.close)
    subject = subject_of(Room(room.client.cluster, room.id), "floor")
    await broker.publish(subject, b"damaged")
    try:
        assert await refusal(room.wait()) == "unavailable"
        assert await (await room.client.open(jetstream.room_name + "2")).fill(1)
    finally:
        await broker.publish(subject, b"[]")  # other tests export the whole application


@on_nats
@staged
async def test_messages_that_were_deleted_in_nats_are_a_gap(jetstream):
    room, broker = await jetstream.room(), Broker(jetstream.config.history)
    records = [room.make() for _ in range(7)]
    cursors = [await room.append(record) for record in records]
    key = Room(room.client.cluster, room.id)
    await broker.connect()
    await broker.call(f"PURGE.{stream_of(key)}", {"filter": subject_of(key, "batch"), "keep": 2})
    await broker.close()
    page = await (await jetstream.room()).page(after=cursors[0])
    assert (page["gap"], page["data"]) == (True, records[5:])


@on_nats
@staged
async def test_an_abandoned_upload_delays_no_purge_and_is_removed(jetstream, monkeypatch):
    room, broker = await jetstream.room(), Broker(jetstream.config.history)
    await jetstream.command("purge", "--application=chat")
    await broker.connect()
    await broker.publish(subject_of(Room(room.client.cluster, room.id), "part.00.0"), b"part")
    await broker.close()
    await room.fill(2)
    await jetstream.command("purge", "--application=chat")
    assert await room.read_all() == []
    assert (await jetstream.command())[0]["bytes"]
    monkeypatch.setattr("srpnode.history.engines.nats.streams.UPLOAD_S", 0)
    await jetstream.trim(room, await next_ms())
    assert not (await jetstream.command())[0]["bytes"]


async def write_and_follow(rooms, count, fault=lambda: None):
    """Each service appends `count` records and reads live. All must see what was confirmed."""
    confirmed = {}

    async def write(room):
        for _ in range(count):
            record = room.make()
            confirmed[record] = position(await retry(room.append, record))
            if len(confirmed) == count:
                fault()

    async def follow(room):
        records, page = [], {"cursor": None}
        while len(records) < count * len(rooms):
            page = await retry(room.wait, after=page["cursor"])
            assert not page["gap"]
            records += page["data"]
        return records

    results = await asyncio.gather(*map(follow, rooms), *map(write, rooms))
    assert sorted(confirmed.values()) == [*range(1, count * len(rooms) + 1)]
    assert results[: len(rooms)] == [sorted(confirmed, key=confirmed.get)] * len(rooms)


@staged
async def test_writers_at_three_services_produce_one_order(stage):
    await write_and_follow([await stage.room() for _ in range(3)], 30)


@on_nats
@pytest.mark.parametrize(("fault", "repair"), [("pause", "resume"), ("kill", "start")])
@staged
async def test_losing_the_leader_loses_and_doubles_nothing(jetstream, cluster, fault, repair):
    rooms = [await jetstream.room() for _ in range(3)]
    name = stream_of(Room(rooms[0].client.cluster, rooms[0].id))
    streams = cluster.report(0, "jsz?streams=1")["account_details"][0]["stream_detail"]
    leader = next(int(each["cluster"]["leader"][1:]) for each in streams if each["name"] == name)
    try:
        await write_and_follow(rooms, 30, lambda: getattr(cluster, fault)(leader))
        await until(lambda: f"n{leader}" in jetstream.service.status()["warning"])
    finally:
        getattr(cluster, repair)(leader)
    await asyncio.to_thread(cluster.wait_ready)
    assert len(await retry((await jetstream.room()).read_all)) == 90


@on_nats
@staged
async def test_a_silent_server_that_has_led_all_streams_is_named(jetstream, cluster):
    await (await jetstream.room()).fill(1)
    await cluster.lead(0)
    await until(lambda: not jetstream.service.status()["warning"])

    cluster.pause(0)
    try:
        await until(lambda: "replicas are offline: n0" in jetstream.service.status()["warning"])
    finally:
        cluster.resume(0)

    await until(lambda: not jetstream.service.status()["warning"])
    await asyncio.to_thread(cluster.wait_ready)
