"""Any exception that stops history raises history_down. Only a patch can plant such a defect."""

import asyncio
import sqlite3
from unittest import mock

import pytest

from srpnode.daemon.health.history import conditions
from srpnode.history.engines.nats.jetstream import JetStreamEngine
from srpnode.history.engines.sqlite import SqliteEngine
from srpnode.history.serving import service
from srpnode.history.serving.witness import Witness
from srpnode.service.websocket import DirectWebSocket
from tests.support.servers.stage import refusal, staged, until


@pytest.fixture(autouse=True)
def quick_upkeep(monkeypatch):
    monkeypatch.setattr(service, "CHECK_S", 0.02)
    monkeypatch.setattr(service, "TRIM_S", 0.02)
    monkeypatch.setattr(SqliteEngine, "poll_s", 0.02)


def broken(owner, name):
    return mock.patch.object(owner, name, side_effect=TypeError("planted"))


def why_down(stage):
    return dict(conditions({"http": {"history": stage.service.status()}})).get("history_down", "")


@staged
async def test_sqlite_gets_its_options_by_keyword_as_python_3_15_demands(sqlite):
    with mock.patch.object(sqlite3, "connect", wraps=sqlite3.connect) as connect:
        await sqlite.serve()
    assert {len(call.args) for call in connect.call_args_list} == {1}


@staged
async def test_an_engine_that_cannot_start_is_down_until_it_can(sqlite, monkeypatch, caplog):
    monkeypatch.setattr(service, "WRITE_ERROR_S", 0)
    with broken(sqlite3, "connect") as connect:
        await sqlite.serve(ready=False)
        await until(lambda: connect.call_count > 2)
        assert "TypeError('planted')" in why_down(sqlite)
    await until(lambda: not why_down(sqlite))
    assert caplog.text.count("history has failed") == 1


@pytest.mark.parametrize(
    ("method", "ask"),
    [
        ("append", lambda room: room.fill(1)),
        ("read", lambda room: room.page()),
        ("read", lambda room: room.wait()),
        ("watch", lambda room: room.client.open("other")),
    ],
    ids=["append", "read", "follow", "open"],
)
@staged
async def test_a_request_that_hits_a_defect_is_answered_and_reported(sqlite, method, ask):
    room = await sqlite.room()
    await room.fill(1)
    with broken(SqliteEngine, method):
        assert await refusal(ask(room)) == "unavailable"
    assert "planted" in why_down(sqlite)
    assert sqlite.service.status()["open_rooms"] == 1
    await ask(room)


@staged
async def test_a_defect_that_ends_each_connection_is_reported(sqlite):
    await sqlite.serve()
    with broken(DirectWebSocket, "__anext__"), pytest.raises(ConnectionError):
        await sqlite.connect()
    assert "planted" in why_down(sqlite)


@staged
async def test_a_defect_that_keeps_a_response_back_is_reported(sqlite):
    room = await sqlite.room()
    with broken(DirectWebSocket, "send_now"):
        await room.client.send("append", room=room.id.hex())
        await until(lambda: "planted" in why_down(sqlite))


@staged
async def test_a_client_whose_link_times_out_is_no_defect(sqlite):
    room = await sqlite.room()
    with mock.patch.object(DirectWebSocket, "send_bytes", side_effect=TimeoutError) as send:
        await room.client.send("read", room=room.id.hex())
        await until(lambda: send.called)
    assert not why_down(sqlite)


@pytest.mark.parametrize("method", ["trim", "glance", "usage"])
@staged
async def test_upkeep_that_hits_a_defect_is_reported_and_runs_again(sqlite, method):
    await (await sqlite.room()).follow()
    with broken(SqliteEngine, method) as planted:
        await until(lambda: planted.call_count > 1)
        assert "planted" in why_down(sqlite)


@pytest.mark.full
@pytest.mark.xdist_group("nats")
@staged
async def test_a_defect_in_a_notice_is_reported_and_delivery_goes_on(jetstream, monkeypatch):
    monkeypatch.setattr(JetStreamEngine, "poll_s", 3600)
    writer, reader = await jetstream.room(), await jetstream.room()
    waiting = asyncio.create_task(reader.wait())
    await reader.page()
    (log,) = jetstream.service._store.rooms.values()  # the reader's

    def fail_on_growth(witness, growth):
        if growth and witness is log.witness:
            raise TypeError("planted")

    monkeypatch.setattr(Witness, "note", fail_on_growth)
    await writer.append(record := writer.make())

    await until(lambda: "planted" in why_down(jetstream))
    assert (await waiting)["data"] == [record]
