"""History in the real processes: crashes, status, conditions and metrics."""

import signal

import aiohttp
import pytest

from srpnode.config.load import load
from srpnode.history.engines import database_path
from tests.daemon.command import srpnode
from tests.history.client import Client
from tests.history.stage import refusal, staged, until
from tests.service.site import Site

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
