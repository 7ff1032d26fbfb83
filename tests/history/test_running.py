"""History in the real processes: crashes, status, conditions and metrics."""

import shutil
import signal

import aiohttp
import pytest

from srpnode.config.load import load
from srpnode.daemon.state.histories import KnownHistories
from srpnode.history.engines import database_path
from srpnode.process.journal import Journal
from tests.support.clients.members import Room, start_driver
from tests.support.servers.command import srpnode
from tests.support.servers.site import Site
from tests.support.servers.stage import refusal, staged, until
from tests.support.wire.log_client import Client

pytestmark = pytest.mark.full

APPLICATION = "[[application]]", 'name = "chat"', 'history = "7d"', 'history_bytes = "20kB"'


async def open_room(session, site):
    await until(lambda: site.status()["history"]["ready"])
    return await (await Client.connect(session, site.url, "chat")).open()


async def wait_for_condition(site, name):
    await until(lambda: name in [each["name"] for each in site.node.query("status")["conditions"]])


@staged
async def test_records_survive_a_kill_and_the_node_reports_usage_and_damage():
    with Site(*APPLICATION, gateway=False) as site:
        async with aiohttp.ClientSession() as session:
            records, _ = await (await open_room(session, site)).fill(25)
            site.service.end(signal.SIGKILL)
            site.service.start()
            room = await open_room(session, site)
            assert await room.read_all() == records

            await wait_for_condition(site, "history_low")
            sample = f'srpnode_history_bytes{{application="chat"}} {sum(map(len, records))}\n'
            assert sample in site.node.http("/metrics")[1]
            assert "history  sqlite" in srpnode("status", "-c", str(site.node.file)).stdout
            assert await refusal(room.fill(10)) == "quota"
            await wait_for_condition(site, "history_full")
            site.service.end(signal.SIGTERM)

        database_path(load(str(site.node.file)).config).write_text("damaged" * 1000)
        site.service.start()
        await wait_for_condition(site, "history_down")
        assert "srpnode_history_up 0\n" in site.node.http("/metrics")[1]
        assert site.node.http("/readyz")[0] == site.get("/srp/peers").status == 200


@staged
async def test_the_node_misses_a_history_whose_volume_is_gone(tmp_path):
    with Site(*APPLICATION, gateway=False) as site:
        options, state = ("-c", str(site.node.file)), site.node.directory / "state"
        async with aiohttp.ClientSession() as session:
            await (await open_room(session, site)).fill(3)
            await until((state / "histories.json").exists)
            srpnode("history", "export", str(tmp_path / "backup"), *options)
            for process in site.service, site.node:
                process.end(signal.SIGTERM)
            shutil.rmtree(state / "http")
            for process in site.node, site.service:
                process.start()
            await (await open_room(session, site)).fill(1)

        await wait_for_condition(site, "history_missing")
        status = " ".join(srpnode("status", *options).stdout.split())
        assert "history.sqlite lacks the history that this server had there" in status
        assert srpnode("history", "export", str(tmp_path / "backup"), *options).returncode == 1
        imported = srpnode("history", "import", str(tmp_path / "backup.earlier"), *options)
        assert "imported 3 records" in imported.stdout
        await until(lambda: "history_missing" not in str(site.node.query("status")["conditions"]))


@staged
async def test_the_node_notices_an_old_copy_of_the_store(tmp_path):
    with Site(*APPLICATION, gateway=False) as site:
        options, state = ("-c", str(site.node.file)), site.node.directory / "state"
        async with aiohttp.ClientSession() as session:
            room = await open_room(session, site)
            shutil.copytree(
                state / "http", tmp_path / "copy", ignore=shutil.ignore_patterns("*.new")
            )
            await room.fill(3)
        await until(lambda: KnownHistories(str(state), Journal()).newest_stamps)
        for process in site.service, site.node:
            process.end(signal.SIGKILL)
        shutil.rmtree(state / "http")
        shutil.copytree(tmp_path / "copy", state / "http")
        for process in site.node, site.service:
            process.start()

        await wait_for_condition(site, "history_missing")
        assert "is an old copy" in " ".join(srpnode("status", *options).stdout.split())
        srpnode("history", "accept", *options)
        await until(lambda: "history_missing" not in str(site.node.query("status")["conditions"]))


@pytest.mark.parametrize("kind", ["python", pytest.param("node", marks=pytest.mark.long)])
def test_after_the_repair_of_a_bad_page_a_reader_gets_the_rest_and_a_gap(kind, tmp_path):
    site = Site("[[application]]", 'name = "chat"', 'history = "7d"', gateway=False)
    with site, start_driver(kind) as driver, Room(site, driver) as room:
        options, texts = ("-c", str(site.node.file)), [f"line {n}" for n in range(40)]
        events = [room.pack(text) for text in texts]
        room.append(*events)
        site.service.end(signal.SIGTERM)
        path = database_path(load(str(site.node.file)).config)
        with path.open("r+b") as file:
            file.seek(file.read().index(events[20][0]["message"]) // 4_096 * 4_096)
            file.write(bytes(4_096))

        assert srpnode("history", "export", str(tmp_path / "rescued"), *options).returncode == 1
        for file in path.parent.glob("history.sqlite*"):
            file.unlink()
        imported = srpnode("history", "import", str(tmp_path / "rescued"), *options).stdout
        site.service.start()
        heard = room.join().hear()

        lost = [text for text in texts if text not in heard]
        assert "line 20" in lost
        assert f"{len(lost)} records had been lost" in imported
        assert "#gap" in heard
        assert "history_" not in str(site.node.query("status")["conditions"])
