"""The sample of the manual in the real Socket runtime, behind a NAT.

The runtime knows public bootstrap nodes, so it and its compiler run only in the laboratory.
"""

import asyncio
import json
import secrets
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from srpnode import Encryption, network
from tests.platforms.desktop import ENVIRONMENT, Desktop
from tests.platforms.wine import require
from tests.support.base.needs import ROOT
from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.clients.internet import Internet
from tests.support.clients.manual import blocks, substitute
from tests.support.lab.fixtures import laboratory

__all__ = ["laboratory"]
pytestmark = pytest.mark.long

PAGE = "docs/guide/socket-runtime.md"
PACKAGES = ROOT / "build/socket/node_modules/@socketsupply"
IDENTIFIER = f"org.example.hello{secrets.token_hex(4)}"
SETTINGS = f"""[build]
name = "hello"
copy = "src"
output = "build"
[meta]
bundle_identifier = "{IDENTIFIER}"
application_protocol = "hello"
version = 1.0.0
"""
HTML = '<!doctype html><html><head><script type="module" src="index.js"></script></head></html>'


@pytest.fixture(autouse=True)
def instance_lock():
    """A killed application leaves this file, and none with its identifier would start again."""
    yield
    Path(f"/tmp/{IDENTIFIER}.lock").unlink(missing_ok=True)


def build(namespace, folder, source):
    """Returns the executable. The wrapper of ssc would first run its installer."""
    (folder / "socket.ini").write_text(SETTINGS)
    (folder / "src").mkdir()
    (folder / "src/index.html").write_text(HTML)
    (folder / "src/index.js").write_text(source)
    (native,) = PACKAGES.glob("socket-linux-*")
    variables = {
        "CXX": "g++",
        "HOME": folder,
        "SOCKET_HOME": f"{native}/",
        "SOCKET_HOME_API": PACKAGES / "socket",
    }
    command = namespace.enter([native / "bin/ssc", "build"])
    subprocess.run(command, cwd=folder, env=ENVIRONMENT | variables, timeout=DEADLINE_S, check=True)
    (executable,) = folder.glob("build/linux/*/opt/*/hello-dev")
    return executable


async def talk(entries, application):
    settings = {"cluster_id": Encryption.create_cluster_id("hello"), "timeout_s": DEADLINE_S}
    async with asyncio.timeout(DEADLINE_S), await network(**settings, peers=entries) as net:
        room = await net.subcluster(Encryption.create_shared_key("lobby"))
        assert (await anext(room.events("said"))).decode() == "hello from JavaScript"
        await room.emit("said", "hello from Python")
        await eventually_async(lambda: "hello from Python" in application.output, "the reply")


def test_the_sample_of_the_manual_talks_with_a_python_client(laboratory, tmp_path):
    require(PACKAGES)
    with Internet(link=None) as internet:  # the runtime does not retransmit
        entries = internet.server.entries
        blanks = {
            "[/* the output of `srpnode info --json` */]": json.dumps(entries),
            "/* the room's secret, as a string */": "'lobby'",
        }
        home = internet.home("runtime").namespace
        executable = build(home, tmp_path, substitute(blocks(PAGE, "js")[0], blanks))

        with closing(Desktop(home, tmp_path, [executable])) as application:
            internet.home("python").namespace.call(asyncio.run, talk(entries, application))
