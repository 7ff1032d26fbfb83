"""Applications test themselves with srpnode.testing."""

import asyncio
import os
import re
import signal
import subprocess
import sys

import pytest

from srpnode import NetworkError, StillQueuedError, create_secret, sync
from srpnode.testing import private_node, private_server
from tests.support.base import waiting
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async as eventually

pytestmark = pytest.mark.full

KEY = b"k" * 32
LAST_EPHEMERAL_PORT = 60_999  # the default of Linux
KILLED = """
import asyncio, os
from srpnode.testing import private_node

async def main():
    async with private_node():
        os.kill(os.getpid(), 9)

asyncio.run(main())
"""


def test_a_server_without_asyncio_stops_and_starts():
    with private_server() as server, sync.join(server.url, "test", create_secret()) as room:
        server.stop()
        with pytest.raises(StillQueuedError):
            room.send("news", "late", timeout_s=0.1)
        server.start()
        room.flush(waiting.DEADLINE_S)
        assert room.latest("news")[0].data == "late"
    assert not server.config_file.parent.exists()


@asynchronous
async def test_neither_a_client_nor_another_node_can_get_the_ports_of_a_stopped_node(monkeypatch):
    async with private_node() as first:
        await first.stop()
        ports = [
            int(port) for port in re.findall(r"(?:port = |:)(\d+)", first.config_file.read_text())
        ]
        assert len(set(ports)) == 5
        assert min(ports) > LAST_EPHEMERAL_PORT

        monkeypatch.setattr("srpnode.testing.PORTS", ports)
        with pytest.raises(NetworkError, match="end some private nodes"):
            async with private_node():
                pass

        await first.start()


@asynchronous
async def test_a_server_has_its_url_without_history_and_beside_an_event_loop():
    with private_server("") as server, sync.join(server.url, "test", create_secret()) as room:
        assert room.status.ok


@asynchronous
async def test_an_event_from_an_outage_arrives_and_no_file_is_left():
    async with private_node() as node:
        writer = await (await node.network(keep_alive_s=1)).subcluster(KEY)
        await node.stop()
        await writer.emit("news", "late")
        await node.start()
        reader = await (await node.network()).subcluster(KEY)
        assert await anext(reader.events("news")) == b"late"
    assert not node.config_file.parent.exists()


@asynchronous
async def test_history_outlasts_a_restart():
    async with private_node('[[application]]\nname = "test"\nhistory = "1d"') as node:
        async with await node.network() as writer:
            await (await writer.subcluster(KEY)).emit("news", "kept")
        await node.stop()
        await node.start()
        room = await (await node.network()).subcluster(KEY)
        assert (await anext(room.events("news")), room.has_history) == (b"kept", True)


@asynchronous
async def test_a_wrong_configuration_is_named():
    with pytest.raises(NetworkError, match=r"config\.toml:2: cache\.tll"):
        async with private_node("[cache]\ntll = 5"):
            await asyncio.sleep(0)


def test_the_node_ends_when_its_test_is_killed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("k")  # the path of a control socket is limited
    done = subprocess.run([sys.executable, "-c", KILLED], env=os.environ | {"TMPDIR": str(folder)})
    assert done.returncode == -signal.SIGKILL
    (log,) = folder.glob("*/log")
    waiting.eventually(lambda: "SIGTERM" in log.read_text(), "the end of the node")


@asynchronous
async def test_a_client_warns_once_when_it_cannot_list_all_members(caplog):
    async with private_node() as node:
        small = await (await node.network(max_peers=1)).subcluster(KEY)
        for _ in range(3):
            await (await node.network()).subcluster(KEY)
        await eventually(lambda: "raise max_peers" in caplog.text, "a warning")
        assert (len(small.peers), caplog.text.count("raise max_peers")) == (1, 1)
