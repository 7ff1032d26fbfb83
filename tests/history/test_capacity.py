"""The operator hears of a NATS that fills up, while reading and purging still work."""

import subprocess
from contextlib import suppress

import pytest

from srpnode.core.logwire import LogError
from srpnode.daemon.health.history import conditions
from srpnode.history.engines.nats import capacity
from srpnode.history.serving import service
from tests.support.base import needs
from tests.support.servers.cluster import Cluster
from tests.support.servers.stage import refusal, staged, until

pytestmark = pytest.mark.full


def active(stage):
    return dict(conditions({"http": {"history": stage.service.status()}}))


async def room_on(stage, servers, limit=None):
    """The test's room in a NATS of its own, whose servers store at most `limit` bytes."""
    nats = stage.enter_context(Cluster(servers, store_bytes=limit))
    stage.history |= {"engine": nats.url, "replicas": servers}
    stage.configure()
    return await stage.room()


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch):
    monkeypatch.setattr(service, "CHECK_S", 0.2)
    monkeypatch.setattr(capacity, "IDLE_S", 0)


async def fill_up(room):
    """Appends until the service refuses. Returns the records and the last cursor."""
    records, cursor = [], None
    with suppress(LogError):
        while True:
            cursor = await room.append(record := room.make(45_000))
            records.append(record)
    return records, cursor


@staged
async def test_a_warning_comes_while_appends_still_work(sqlite):
    room = await room_on(sqlite, 1, 2_000_000)
    for _ in range(22):  # more than half of the limit
        await room.append(room.make(45_000))
    await until(lambda: "NATS is nearly full" in active(sqlite).get("history_at_risk", ""))
    assert await room.fill(1)


@pytest.mark.parametrize("servers", [1, 3])
@staged
async def test_appends_stop_before_nats_is_full_and_a_purge_helps(sqlite, servers):
    room = await room_on(sqlite, servers, 4_000_000)
    records, _ = await fill_up(room)
    assert 1_000_000 < sum(map(len, records)) < 3_700_000
    assert "max_file_store" in active(sqlite)["history_down"]
    assert await room.read_all() == records
    assert (await sqlite.command("purge", "--application=chat"))["purged_bytes"]
    await until(lambda: not sqlite.service.status()["warning"])
    later, _ = await room.fill(1)
    assert await room.read_all() == later


@pytest.mark.parametrize("scope", ["application", "room"])
@staged
async def test_a_nats_that_is_already_full_can_be_purged(sqlite, monkeypatch, scope):
    """As after a release that did not stop in time."""
    monkeypatch.setattr(capacity, "RESERVE_BYTES", 0)
    room = await room_on(sqlite, 1, 1_000_000)
    _, cursor = await fill_up(room)
    words = ["--room", room.id.hex()] if scope == "room" else []
    assert "purged_bytes" in await sqlite.command("purge", "--application=chat", *words)
    later, _ = await room.fill(1)
    assert await room.read_all(cursor) == later


@needs.root("a small file system")
@staged
async def test_appends_stop_before_the_disk_of_a_local_nats_is_full(sqlite, tmp_path, monkeypatch):
    (disk := tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m", "none", disk], check=True)
    sqlite.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
    monkeypatch.setattr("srpnode.history.engines.nats.jetstream.LOCAL_STORE", str(disk))
    monkeypatch.setattr(capacity, "RESERVE_BYTES", 1_000_000)
    room, filler = await room_on(sqlite, 1), disk / "filler"

    filler.write_bytes(bytes(6_000_000))
    await until(lambda: str(disk) in active(sqlite).get("history_at_risk", ""))
    records, _ = await room.fill(1)
    filler.write_bytes(bytes(8_000_000))
    assert await refusal(room.fill(1)) == "unavailable"
    assert await refusal(room.ask("probe", size=2_000)) == "unavailable"
    filler.unlink()
    await room.ask("probe", size=2_000)
    later, _ = await room.fill(1)
    assert await room.read_all() == records + later
