"""A device that runs only for a moment, with each client and today's server."""

import subprocess

import pytest

from srpnode import create_secret
from tests.compat.stored.stage import run_command
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.site import Site
from tools.node import node

pytestmark = pytest.mark.full

# With `start`, the device only checks for commands. Otherwise it listens for them, sends a reading,
# and stops long before the server would report its position for another reason.
PYTHON = """
import asyncio, sys, srpnode
async def main(url, secret, state, step):
    async with await srpnode.join(url, "chat", secret, state=state) as room:
        await room.consume("command", print, until="end")
        if step != "start":
            consuming = asyncio.create_task(room.consume("command", print))
            await asyncio.sleep(1)
            await room.send("reading")
            await asyncio.sleep(1)
asyncio.run(main(*sys.argv[1:]))
"""
NODEJS = """
import { setTimeout as sleep } from 'node:timers/promises'
const [library, url, secret, state, step] = process.argv.slice(1)
const room = await (await import(library)).join(url, 'chat', secret, { state })
await room.consume('command', console.log, { until: 'end' })
if (step !== 'start') {
  room.consume('command', console.log)
  await sleep(1000)
  await room.send('reading')
  await sleep(1000)
}
await room.close()
"""


@pytest.mark.parametrize(
    "version", [TODAY, pytest.param(RELEASED, marks=pytest.mark.long)], ids=["today", "released"]
)
def test_a_device_starts_after_its_own_reading_has_expired(version, tmp_path):
    if version is not TODAY:
        version.require()
    secrets = {"nodejs": create_secret(), "python": create_secret()}
    commands = {
        "nodejs": [node(), "--input-type=module", "-e", NODEJS, version.web / "src/node.js"],
        "python": [*version.python, "-c", PYTHON],
    }

    def run_each(step):
        devices = {
            name: subprocess.Popen([*argv, site.url, secrets[name], tmp_path / name, step])
            for name, argv in commands.items()
        }
        return {name: device.wait(DEADLINE_S) for name, device in devices.items()}

    with Site('[[application]]\nname = "chat"\nhistory = "1d"', gateway=False) as site:
        assert run_each("send") == {"nodejs": 0, "python": 0}

        run_command(TODAY, site, "history", "purge", "--application=chat")

        assert run_each("start") == {"nodejs": 0, "python": 0}
