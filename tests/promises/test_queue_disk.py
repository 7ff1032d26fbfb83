"""An event for which queue() has returned is on disk, and so is the start of consume()."""

import subprocess
import sys

import pytest

from srpnode.sync import create_secret, join
from tests.support.base.waiting import DEADLINE_S
from tools.node import node, web_dir

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("promises")]

# Each program queues events, or else flushes, and then ends without closing.
PYTHON = """
import os, sys
from srpnode.sync import join
url, secret, state, count = sys.argv[1:]
room = join(url, "chat", secret, state=state)
for number in range(int(count)):
    room.queue("reading", number)
if not int(count):
    room.flush(None)
os._exit(0)
"""
NODEJS = """
import { join } from 'srpnode'
const [url, secret, state, count] = process.argv.slice(1)
const room = await join(url, 'chat', secret, { state })
for (let number = 0; number < count; number++) await room.queue('reading', number)
if (!Number(count)) await room.flush({ timeoutMs: '1h' })
process.kill(process.pid, 'SIGKILL')
"""
WORKER = """
import os, sys
from srpnode.sync import join
url, secret, state = sys.argv[1:]
join(url, "chat", secret, state=state).consume("job", print, after="now", until="end")
os._exit(0)
"""


def test_queued_events_survive_a_power_failure(server, language, disk, state, tmp_path):
    secret = create_secret()
    programs = {
        "python": [sys.executable, "-c", PYTHON],
        "nodejs": [node(), "--input-type=module", "-e", NODEJS],
    }

    def run(url, folder, count):
        command = [*disk.prefix, *programs[language], url, secret, folder, str(count)]
        subprocess.run(command, cwd=web_dir(), timeout=DEADLINE_S)

    run(f"{server.url}/absent", state, 10)
    run(server.url, disk.after_power_failure(state, tmp_path / "rebooted"), 0)

    with join(server.url, "chat", secret) as room:
        assert [event.data for event in room.latest("reading", 20)] == list(range(10))


def test_a_power_failure_does_not_move_the_start_of_a_worker(server, disk, state, tmp_path):
    secret = create_secret()
    command = [*disk.prefix, sys.executable, "-c", WORKER, server.url, secret, state]
    subprocess.run(command, check=True, timeout=DEADLINE_S)
    rebooted = disk.after_power_failure(state, tmp_path / "rebooted")
    handled = []

    with join(server.url, "chat", secret, state=rebooted) as room:
        sent = room.send("job")
        room.consume("job", handled.append, after="now", until="end")

    assert handled == [sent]
