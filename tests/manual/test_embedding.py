"""The recipes for web servers, synchronous code and pytest."""

import asyncio
import signal
import sys

import aiohttp
import pytest

from srpnode import Encryption
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.manual import blocks

pytestmark = pytest.mark.full

HELLO, LOBBY = Encryption.create_cluster_id("hello"), Encryption.create_shared_key("lobby")


@pytest.fixture(autouse=True)
def room_key(monkeypatch):
    monkeypatch.setenv("ROOM_KEY", "lobby")


def save(number, node, path):
    code = blocks("docs/guide/embedding.md", "python")[number]
    path.write_text(code.replace('["http://127.0.0.1:3516"]', repr(node.peers)))


def python(*words, **options):
    return asyncio.create_subprocess_exec(sys.executable, *words, **options)


@asynchronous
async def test_two_fastapi_workers_publish_from_folders_of_their_own(tmp_path):
    async with private_node() as node:
        room = await (await node.network(cluster_id=HELLO)).subcluster(LOBBY)
        said = room.events("said")
        save(0, node, tmp_path / "app.py")
        words = ("app:app", "--workers=2", "--uds=socket", "--timeout-worker-healthcheck=60")
        server = await python("-m", "uvicorn", *words, cwd=tmp_path)
        try:
            await eventually(lambda: len(room.peers) == 2, "both workers")
            connector = aiohttp.UnixConnector(str(tmp_path / "socket"))
            async with aiohttp.ClientSession(connector=connector) as session:
                await session.post("http://app/notes?text=hello", raise_for_status=True)
            assert await anext(said) == b"hello"
        finally:
            server.send_signal(signal.SIGTERM)
            await server.wait()
    assert {path.parent.name for path in tmp_path.glob("state/*/*")} == {"0", "1"}


@asynchronous
async def test_synchronous_code_publishes(tmp_path):
    async with private_node() as node:
        said = (await (await node.network(cluster_id=HELLO)).subcluster(LOBBY)).events("said")
        save(1, node, tmp_path / "script.py")
        script = await python(tmp_path / "script.py", stderr=asyncio.subprocess.PIPE)

        assert (await script.communicate(), script.returncode) == ((None, b""), 0)
        assert await anext(said) == b"from a script"


@asynchronous
async def test_tests_share_a_fixture_under_pytest_asyncio(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_news.py").write_text(blocks("docs/guide/testing.md", "python")[1])
    words = ("-m", "pytest", "-p", "pytest_asyncio.plugin")
    tests = await python(*words, cwd=tmp_path, stdout=asyncio.subprocess.PIPE)

    assert b" 2 passed" in (await tests.communicate())[0]
