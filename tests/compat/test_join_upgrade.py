"""A server is upgraded while released programs of join() queue and consume events."""

import contextlib
import subprocess

import pytest

from srpnode.sync import create_secret, join
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.site import Site
from tools.node import node

pytestmark = pytest.mark.full

# Each program queues the lines of its input, and prints the events that it consumes.
PYTHON = """
import sys, threading
from srpnode.sync import join
url, secret, state = sys.argv[1:]
with join(url, "chat", secret, state=state) as room:
    show = lambda event: print(event.data, flush=True)
    threading.Thread(target=room.consume, args=("command", show), daemon=True).start()
    for line in sys.stdin:
        room.queue("report", line.strip())
        print("queued", flush=True)
"""
NODEJS = """
import { createInterface } from 'node:readline'
const [library, url, secret, state] = process.argv.slice(1)
const room = await (await import(library)).join(url, 'chat', secret, { state })
room.consume('command', event => console.log(event.data))
for await (const line of createInterface(process.stdin)) {
  await room.queue('report', line)
  console.log('queued')
}
await room.close()
"""
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}


def queue_in_each(programs, stage):
    for name, program in programs.items():
        print(name, stage, file=program.stdin)
    assert read_each(programs) == ["queued", "queued"]


def read_each(programs):
    return [program.stdout.readline().strip() for program in programs.values()]


def test_released_programs_lose_and_repeat_nothing_during_an_upgrade(tmp_path):
    RELEASED.require()
    secret = create_secret()
    site = RELEASED.runs(Site('[[application]]\nname = "chat"\nhistory = "1d"', gateway=False))
    commands = {
        "nodejs": [node(), "--input-type=module", "-e", NODEJS, RELEASED.web / "src/node.js"],
        "python": [*RELEASED.python, "-c", PYTHON],
    }
    with site, join(site.url, "chat", secret) as room, contextlib.ExitStack() as stack:
        programs = {
            name: stack.enter_context(
                subprocess.Popen([*argv, site.url, secret, tmp_path / name], **PIPES)
            )
            for name, argv in commands.items()
        }
        queue_in_each(programs, "before")
        room.send("command", "first")
        assert read_each(programs) == ["first", "first"]

        assert [site.service.end(), site.node.end()] == [0, 0]
        queue_in_each(programs, "during")
        TODAY.runs(site)
        site.node.start()
        site.service.start()
        queue_in_each(programs, "later")
        room.send("command", "second", timeout_s=DEADLINE_S)

        assert read_each(programs) == ["second", "second"]
        assert [each.communicate()[0] for each in programs.values()] == ["", ""]
        assert sorted(event.data for event in room.latest("report", 10)) == [
            f"{name} {stage}" for name in commands for stage in ("before", "during", "later")
        ]
