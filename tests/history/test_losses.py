"""A service tells its operator when confirmations may not hold, or did not."""

import asyncio
import gc
import sqlite3
from contextlib import closing

import pytest

from srpnode.daemon.health.history import conditions
from srpnode.history.engine import EngineError, Room
from srpnode.history.engines.nats.broker import Broker
from srpnode.history.engines.nats.jetstream import JetStreamEngine
from srpnode.history.engines.nats.streams import stream_of, subject_of
from srpnode.history.engines.sqlite import SqliteEngine
from srpnode.history.serving.room import RoomLog
from tests.support.servers.stage import next_ms, staged, until

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    for engine in SqliteEngine, JetStreamEngine:
        monkeypatch.setattr(engine, "poll_s", 0.1)


def active(stage):
    return dict(conditions({"http": {"history": stage.service.status()}}))


async def lose_all(stage, room):
    """Removes a room behind the service's back, as an engine that forgets would."""
    if not stage.history:
        with closing(sqlite3.connect(stage.directory / "history.sqlite")) as database:
            database.executescript("DELETE FROM records; DELETE FROM rooms")
        return
    broker, key = Broker(stage.config.history), Room(room.client.cluster, room.id)
    stage.push_async_callback(broker.close)
    await broker.connect()
    await broker.call(f"PURGE.{stream_of(key)}", {"filter": subject_of(key, ">")})


@pytest.mark.parametrize("is_reopened", [False, True], ids=["reading", "reopened"])
@staged
async def test_a_log_that_goes_backwards_raises_a_condition(stage, is_reopened):
    room = await stage.room()
    _, cursors = await room.fill(3)
    if is_reopened:
        await room.ask("close")
        await lose_all(stage, room)
        await room.client.open(stage.room_name)
    else:
        waiting = asyncio.create_task(room.wait(after=cursors[-1]))
        await room.page()
        await lose_all(stage, room)
        assert (await waiting)["gap"]
    await until(lambda: "history_lost" in active(stage))
    assert f"{room.id.hex()} went backwards and lost event 3" in active(stage)["history_lost"]


@staged
async def test_a_slow_check_does_not_forget_what_was_appended_meanwhile(stage, monkeypatch):
    is_checked, is_filled, verify = asyncio.Event(), asyncio.Event(), RoomLog.verify

    async def verify_slowly(log, cursor):
        result = await verify(log, cursor)
        is_checked.set()
        await is_filled.wait()
        return result

    monkeypatch.setattr(RoomLog, "verify", verify_slowly)
    room = await stage.room()
    await is_checked.wait()
    await room.fill(3)
    await lose_all(stage, room)
    is_filled.set()

    await until(lambda: "history_lost" in active(stage))
    assert "lost event 3" in active(stage)["history_lost"]


@staged
async def test_a_loss_that_only_a_reader_runs_into_raises_it_too(stage):
    room = await stage.room()
    _, cursors = await room.fill(3)
    (log,) = stage.service._store.rooms.values()
    await until(lambda: not log.witness.has_doubt)
    await lose_all(stage, room)

    assert (await room.page(after=cursors[-1]))["gap"]

    await until(lambda: "history_lost" in active(stage))


@staged
async def test_a_log_that_regrows_after_a_loss_raises_it_too(sqlite):
    room = await sqlite.room()
    await room.fill(3)
    await lose_all(sqlite, room)
    await room.fill(5)
    await until(lambda: "history_lost" in active(sqlite))


@staged
async def test_an_engine_that_fails_after_its_readers_have_left_logs_no_traceback():
    """Only a substitute for the engine can fail at that moment."""
    is_asked, has_left, logged = asyncio.Event(), asyncio.Event(), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: logged.append(context))

    class Unreachable:
        async def bounds(self, room):
            is_asked.set()
            await has_left.wait()
            raise EngineError("not connected")

    reader = asyncio.create_task(RoomLog(Unreachable(), Room(b"", b""), print).read_news(None, 1))
    await is_asked.wait()
    reader.cancel()
    await asyncio.wait([reader])
    has_left.set()
    await until(lambda: len(asyncio.all_tasks()) == 1)
    del reader
    gc.collect()

    assert logged == []


@staged
async def test_trimming_purging_and_unknown_cursors_are_no_loss(stage):
    """Only the room's witness shows that the service has looked."""
    room = await stage.room()
    await room.fill(3)
    await room.ask("close")
    await stage.trim(room, await next_ms())
    await room.client.open(stage.room_name)
    await room.fill(2)
    await stage.command("purge", "--application=chat", "--room", room.id.hex())
    await room.page(after="9-0123456789abcdef")
    (log,) = stage.service._store.rooms.values()
    log.notify()
    await until(lambda: log.witness.cursor.startswith("0-"))
    assert not stage.service.status()["events"]["rewound"]


@pytest.mark.xdist_group("nats")
@staged
async def test_an_old_version_of_nats_raises_a_condition(jetstream, monkeypatch):
    await jetstream.serve()
    assert "history_unsound" not in active(jetstream)
    monkeypatch.setattr("srpnode.history.engines.nats.jetstream.SOUND_VERSION", (99,))
    await jetstream.serve()
    assert active(jetstream)["history_unsound"].startswith("NATS 2.")


@pytest.mark.xdist_group("nats")
@staged
async def test_a_request_that_is_cancelled_as_nats_responds_ends(jetstream):
    """Otherwise a waiting read outlives its connection, whose end then waits for it forever.

    Only the client's table of responses shows the moment.
    """
    broker = Broker(jetstream.config.history)
    jetstream.push_async_callback(broker.close)
    await broker.connect()

    class Responses(dict):
        def __setitem__(self, token, future):
            future.add_done_callback(lambda _: request.cancel())
            super().__setitem__(token, future)

    await broker.call("NAMES", {})
    broker._client._resp_map = Responses()
    request = asyncio.create_task(broker.call("NAMES", {}))
    await asyncio.wait([request])
    assert request.cancelled()
