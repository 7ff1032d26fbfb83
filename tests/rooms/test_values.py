"""Values in virtual time, with the real log service. srpnode.js passes the same vectors."""

import asyncio
import json
from pathlib import Path
from unittest import mock

import pytest

from srpnode import (
    Encryption,
    NotAcceptedError,
    UnreadableValueError,
    create_secret,
)
from srpnode.core import logwire
from srpnode.core.logwire import Listed
from srpnode.history.engine import Append, Record, Room
from srpnode.peer import clock
from srpnode.peer.errors import HistoryError
from srpnode.peer.wire.packing import Packer
from srpnode.rooms.values import layout
from srpnode.rooms.values.register import Register
from tests.rooms.virtual import KEY, count_up, expire, join, outage, watch
from tests.support.clients.simulated import simulated

VECTORS = json.loads((Path(__file__).parents[1] / "vectors/values.json").read_bytes())
CLUSTER = Encryption.create_cluster_id("chat")


def packer_of(name):
    key = layout.value_key(KEY, name)
    return Packer(CLUSTER, key, Encryption.create_key_pair("reader"), layout.rule_of(key))


def changes(world):
    return world.service.status()["events"]["replaced"]


async def plant(world, data, age_ms=0):
    """Adds a record to the value "title", as an import or a faulty member could."""
    room = Room(CLUSTER, packer_of("title").subcluster_id)
    record_id, _ = logwire.check_record(data, *room)
    record = Record(0, record_id, clock.wall_ms() - age_ms, len(data), b"", data)
    await world.service._store.engine.append(room, [Append(record, keeps_time=True)])
    await asyncio.sleep(2)


def to_refusal(code):
    refusal = HistoryError(code, "conflict" if code == "unstored" else code)
    refusal.is_unstored = code == "unstored"
    return refusal


def record_of(payload):
    return layout.pack(packer_of("title"), "title", payload)[0]


@pytest.mark.parametrize("vector", VECTORS["rooms"])
def test_a_name_selects_its_room(vector):
    assert packer_of(vector["name"]).subcluster_id.hex() == vector["room"]


@pytest.mark.parametrize("vector", VECTORS["records"], ids=lambda each: each["why"])
def test_a_record_gives_its_version_or_an_error(vector):
    arguments = packer_of("title"), "title", bytes.fromhex(vector["record"])
    if vector.get("unreadable"):
        with pytest.raises(UnreadableValueError):
            layout.unpack(*arguments)
    elif "data" in vector:
        value = layout.unpack(*arguments)
        assert (value.data, value.author) == (vector["data"], VECTORS["author"])
    else:
        assert layout.unpack(*arguments) is None


@pytest.mark.parametrize("vector", VECTORS["current"])
def test_the_latest_commit_is_current(vector):
    records = [Listed(f"{at}-{0:016}", ms, 1, b"") for at, ms in enumerate(vector["times_ms"])]
    assert layout.find_current(records) is records[vector["index"]]


@pytest.mark.parametrize("vector", VECTORS["changes"], ids=lambda each: "-".join(each["refusals"]))
@simulated
async def test_an_update_starts_again_only_if_nothing_was_stored(world, vector):
    """No real service gives its refusals on demand."""
    room = await join(world)
    function = mock.Mock(return_value=1)
    responses = [*map(to_refusal, vector["refusals"]), None]

    with mock.patch.object(Register, "replace", mock.AsyncMock(side_effect=responses)):
        (result,) = await asyncio.gather(room.update_value("a", function), return_exceptions=True)

    assert type(result).__name__ == (vector["error"] or "Value")
    assert function.call_count == vector["runs"]


@simulated
async def test_members_see_each_version_and_the_server_keeps_only_the_last(world, caplog):
    alice, bob = await join(world), await join(world)
    seen = watch(bob, "title")
    await asyncio.sleep(1)

    largest = await alice.set_value("title", bytes(39_998))
    assert await bob.get_value("title") == largest
    await asyncio.sleep(1)
    await bob.update_value("title", len)
    await alice.delete_value("title")
    await alice.delete_value("title")

    assert await bob.get_value("title") is None
    assert largest.author == alice.client.id
    assert seen == [None, largest.data, 39_998, None]
    assert (await world.service._store.engine.usage())[CLUSTER] < 1000
    assert caplog.text == ""


@simulated
async def test_concurrent_updates_all_count_and_a_slow_listener_gets_the_last(world):
    rooms = [await join(world) for _ in range(4)]
    seen = []
    rooms[0].on_value("count", lambda value: asyncio.sleep(1, seen.append(value)))

    results = await asyncio.gather(*(room.update_value("count", count_up) for room in 3 * rooms))
    await asyncio.sleep(2)

    assert sorted(value.data for value in results) == list(range(1, 13))
    assert seen[-1].data == 12
    assert len(seen) < 4


@simulated
async def test_the_calls_of_a_client_keep_their_order(world):
    room = await join(world)
    *_, last = await asyncio.gather(
        room.set_value("list", ["old"]),
        room.delete_value("list"),
        room.update_value("list", lambda items: [*(items or []), "new"]),
        room.get_value("list"),
    )
    assert last.data == ["new"]


@simulated
async def test_a_mistake_or_equal_data_stores_nothing(world):
    room = await join(world)
    first = await room.set_value("list", [1])

    with pytest.raises(TypeError, match="return the new data"):
        await room.update_value("list", lambda items: items.append(2))
    with pytest.raises(TypeError, match="must not be async"):
        await room.update_value("list", lambda items: asyncio.sleep(0, items))
    with pytest.raises(TypeError, match="whole version"):
        await room.set_value("list", first)
    with pytest.raises(IndexError):
        await room.update_value("list", lambda items: items[5])
    with pytest.raises(NotAcceptedError, match="upload"):
        await room.set_value("list", bytes(39_999))
    with pytest.raises(TypeError, match="name of one value"):
        room.on_value(["a", "b"], print)

    assert await room.update_value("list", tuple) == first
    assert changes(world) == 1
    assert (await room.update_value("list", lambda items: items.append(2) or items)).data == [1, 2]


@simulated
async def test_reading_and_watching_renew_a_value_unnoticed(world, caplog):
    await world.configure(history="1h")
    alice, bob = await join(world), await join(world)
    written = {name: await alice.set_value(name, 1) for name in ("read", "watched", "forgotten")}
    seen = watch(bob, "watched")
    await bob.get_value("read")
    assert changes(world) == 3
    cutoff_ms = clock.wall_ms()

    await asyncio.sleep(450)
    await bob.get_value("read")
    await world.service._store.engine.trim(CLUSTER, cutoff_ms)

    assert {name: await bob.get_value(name) for name in written} == written | {"forgotten": None}
    assert (seen, changes(world)) == ([1], 5)
    assert "'forgotten' was purged, or has expired after the server's retention (1h)" in caplog.text


@simulated
async def test_each_expired_value_has_one_warning(world, caplog):
    room = await join(world)
    await asyncio.gather(room.set_value("a", 1), room.set_value("b", 1))
    await expire(world)

    assert [await room.get_value(name) for name in "abab"] == [None] * 4
    assert [record.args[0] for record in caplog.records] == ["a", "b"]


@simulated
async def test_an_expired_value_is_updated_only_on_request(world):
    room = await join(world)
    await asyncio.gather(room.set_value("count", 4711), room.set_value("deleted", 4711))
    await expire(world)
    await room.delete_value("deleted")

    with pytest.raises(NotAcceptedError, match="allow_expired=True") as raised:
        await room.update_value("count", count_up)

    assert (raised.value.code, await room.get_value("count")) == ("expired", None)
    assert (await room.update_value("count", count_up, allow_expired=True)).data == 1
    assert (await room.update_value("count", count_up)).data == 2
    assert (await room.update_value("deleted", count_up)).data == 1


@simulated
async def test_equal_updates_of_one_identity_at_one_moment_both_count(world):
    identity = create_secret()
    rooms = [await join(world, identity_secret=identity) for _ in range(2)]
    await asyncio.gather(*(room.update_value("count", count_up) for room in rooms))
    assert (await rooms[0].get_value("count")).data == 2


@simulated
async def test_a_quota_refuses_a_change_but_no_read(world, caplog):
    await world.configure(history_source_bytes=30_000)
    room = await join(world)
    await plant(world, record_of(b"x" * 20_000), age_ms=86_400_000)
    await room.set_value("other", bytes(20_000))

    assert len((await room.get_value("title")).data) == 20_000
    assert "was not renewed" in caplog.text
    with pytest.raises(NotAcceptedError, match="history_source_bytes"):
        await room.set_value("other", bytes(20_000))


@simulated
async def test_a_listener_ignores_imported_older_versions_and_finds_a_purge(world):
    room = await join(world)
    seen = watch(room, "title")
    await room.set_value("title", "new")
    for age_ms in range(5000, 1000, -1000):  # more than a page
        await plant(world, record_of(b"x" * 40_000), 60 * age_ms)
    assert (await room.get_value("title")).data == "new"

    async with outage(world):
        await expire(world)

    assert seen == [None, "new", None]


@pytest.mark.parametrize(
    "fault",
    ["unsigned", "large", "UPDATE records SET data = zeroblob(size)", "DELETE FROM records"],
)
@simulated
async def test_an_unreadable_version_raises_until_it_is_overwritten(world, fault, caplog):
    room = await join(world)
    (unsigned,) = (each["record"] for each in VECTORS["records"] if each["why"] == "no proof")
    records = {"unsigned": bytes.fromhex(unsigned), "large": record_of(bytes(70_000))}
    await plant(world, records.get(fault) or record_of(b"1"))
    if fault not in records:
        await world.service._store.engine._database.write(lambda db: db.execute(fault).close())
    seen = watch(room, "title")

    with pytest.raises(UnreadableValueError, match="overwrite it with set_value"):
        await room.get_value("title")
    with pytest.raises(UnreadableValueError):
        await room.update_value("title", count_up)
    await room.set_value("title", "repaired")
    await asyncio.sleep(1)

    assert seen == ["repaired"]
    assert "skips a version" in caplog.text


@simulated
async def test_a_client_reads_more_values_at_once_than_it_may_open_rooms(world, monkeypatch):
    monkeypatch.setattr(logwire, "ROOMS_MAX", 40)
    room = await join(world)
    assert await asyncio.gather(*(room.get_value(f"{at}") for at in range(90))) == [None] * 90


@simulated
async def test_a_listener_beyond_the_limit_of_rooms_shows_in_the_status(world, monkeypatch):
    monkeypatch.setattr(logwire, "ROOMS_MAX", 1)
    room = await join(world)
    remove = room.on_value("first", print)
    seen = watch(room, "second")
    await asyncio.sleep(20)
    assert (room.status.code, seen) == ("quota", [])

    remove()
    await asyncio.sleep(10)

    assert (room.status.code, seen) == ("online", [None])


@pytest.mark.parametrize("outcome", [1, ValueError("sold out")], ids=["keeps", "raises"])
@simulated
async def test_without_a_rival_a_function_that_stores_nothing_runs_once(world, outcome):
    room = await join(world)
    first = await room.set_value("a", 1)
    function = mock.Mock(side_effect=[outcome])

    (result,) = await asyncio.gather(room.update_value("a", function), return_exceptions=True)

    assert result == (first if outcome == 1 else outcome)
    function.assert_called_once_with(1)
