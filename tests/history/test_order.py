"""A writer's order survives failed appends and failover. Only a commit or "off" ends its wait."""

import asyncio
import random

import pytest

from srpnode.config.load import load
from srpnode.core.logwire import LogError, position
from srpnode.daemon.health import history
from srpnode.history.engine import EngineError
from tests.history.requests import send
from tests.support.servers.stage import refusal, staged


async def write(room, records, dice):
    """Appends as a client does, repeating from the oldest failure."""
    while records:
        follows, tasks = None, []
        for record in records:
            follows, task = await send(room, record, follows)
            tasks.append(task)
            await asyncio.sleep(dice.choice([0, 0, 0.002]))
        results = await asyncio.gather(*tasks)
        failed = [at for at, result in enumerate(results) if result in ("busy", "unavailable")]
        records = records[failed[0] :] if failed else []


def disturb(service, choose_fault):
    """No real fault can be timed to one commit, so this wraps the service's engine."""
    engine = service._store.engine
    commit = engine.append

    async def append(room, appends):
        if (fault := choose_fault()) == "before":
            raise EngineError("refused")
        results = await commit(room, appends)
        if fault == "after":
            raise EngineError("the response was lost")
        return results

    engine.append = append


@pytest.mark.parametrize("size", [500, 100_000], ids=["small", "large"])
@staged
async def test_an_append_that_follows_a_failure_is_not_stored(stage, size):
    room, faults = await stage.room(), ["before"]
    disturb(stage.service, lambda: faults and faults.pop())
    first_id, first = await send(room, room.make(size))
    second_id, second = await send(room, room.make(), first_id)
    await asyncio.wait([first, second])
    _, third = await send(room, room.make(), second_id)
    assert (await first, await third) == ("unavailable", "busy")
    assert await room.read_all() == []


@staged
async def test_large_appends_that_wait_share_a_commit_in_their_order(sqlite):
    room, engine = await sqlite.room(), sqlite.service._store.engine
    records = [room.make(50_000) for _ in range(12)]
    commit, sizes = engine.append, []

    async def append(room, appends):
        await may_commit.wait()
        sizes.append(len(appends))
        return await commit(room, appends)

    engine.append, may_commit = append, asyncio.Event()
    responses = [(await send(room, record))[1] for record in records]
    await room.read_all()  # the service has taken all earlier requests
    may_commit.set()
    await asyncio.wait(responses)

    assert (sizes, await room.read_all()) == ([1, 11], records)


@staged
async def test_an_append_may_follow_one_that_exceeded_the_quota(stage):
    stage.configure(history_room_bytes=2_000)
    room = await stage.room()
    first_id, first = await send(room, room.make(5_000))
    _, second = await send(room, small := room.make(), first_id)
    await second
    assert (await first, await room.read_all()) == ("quota", [small])


@pytest.mark.parametrize("is_answered", [False, True])
@pytest.mark.parametrize("key", ["history_room_bytes", "history_bytes"])
@staged
async def test_a_raised_quota_lets_no_append_pass_a_refused_one(sqlite, key, is_answered):
    sqlite.configure(**{key: 2_000})
    room, engine = await sqlite.room(), sqlite.service._store.engine
    commit, arrived, may_commit = engine.append, asyncio.Event(), asyncio.Event()

    async def commit_late(*arguments):
        arrived.set()
        await may_commit.wait()
        return await commit(*arguments)

    engine.append = commit_late
    records = [room.make(5_000) for _ in range(3)]
    first_id, first = await send(room, records[0])
    await arrived.wait()
    if is_answered:
        may_commit.set()
        await first

    await sqlite.service.reload(sqlite.configure())
    second_id, second = await send(room, records[1], first_id)
    _, third = await send(room, records[2], second_id)
    await room.ask("ping")
    may_commit.set()

    assert await asyncio.gather(first, second, third) == ["quota", "busy", "busy"]
    await write(room, records, random.Random(0))
    assert await room.read_all() == records


@staged
async def test_a_reload_during_a_burst_fails_no_append(sqlite):
    room = await sqlite.room()
    first_id, first = await send(room, room.make())
    await first

    await sqlite.service.reload(sqlite.configure(history_room_bytes=100_000))

    assert position(await room.append(room.make(), follows=first_id)) == 2


@staged
async def test_an_append_cannot_follow_a_request_that_was_never_sent(sqlite):
    room = await sqlite.room()
    assert await refusal(room.append(room.make(), follows=1_000)) == "busy"


@pytest.mark.parametrize("seed", range(3))
@staged
async def test_order_survives_ambiguous_failures_while_an_old_service_still_commits(stage, seed):
    dice, rooms = random.Random(seed), []
    for _ in range(2):
        rooms.append(await stage.room())
        disturb(stage.service, lambda: dice.choice(["before", "after", "", "", ""]))
    records = [rooms[0].make(70_000 if at % 20 == 7 else 100) for at in range(40)]
    await asyncio.gather(*(write(room, records, dice) for room in rooms))
    assert await rooms[0].read_all() == records


@pytest.mark.parametrize(
    ("application", "is_off"),
    [('name = "chat"\nhistory = "off"', True), ('name = "chat"', None), ('name = "blog"', None)],
)
@staged
async def test_only_an_explicit_off_tells_clients_to_stop_waiting(sqlite, application, is_off):
    service = await sqlite.serve()
    sqlite.file.write_text(f"[[application]]\n{application}")
    await service.reload(load(str(sqlite.file)).config)
    with pytest.raises(LogError) as caught:
        await sqlite.connect()
    assert (caught.value.code, caught.value.header.get("off")) == ("no_history", is_off)


@staged
async def test_a_member_reports_bypassed_events_to_the_operator(sqlite):
    room = await sqlite.room()
    assert await refusal(room.client.ask("ping", room="ab" * 32, bypassed=1)) == "closed"
    await room.ask("ping", bypassed=3)
    status = sqlite.service.status()
    conditions = dict(history.conditions({"http": {"history": status}}))
    assert status["events"]["bypassed"] == 3
    assert room.id.hex() in conditions["history_bypassed"]
    assert "history_uncached" not in conditions


@staged
async def test_a_member_reports_an_uncached_document_to_the_operator(sqlite):
    room = await sqlite.room()
    await room.ask("ping", uncached=True)
    conditions = dict(history.conditions({"http": {"history": sqlite.service.status()}}))
    assert room.id.hex() in conditions["history_uncached"]
    assert "history_bypassed" not in conditions
