"""An event for which queue() has returned is on disk, and so are the start of consume() and
the local copy of a value.
"""

import itertools
import subprocess
import sys

import pytest

from srpnode.sync import create_secret, join
from tests.support.base.waiting import DEADLINE_S, eventually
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
# Each device prints the first version of its settings, and runs until its input ends.
DEVICES = {
    "python": """
import queue, sys
from srpnode.sync import join
url, secret, state = sys.argv[1:]
versions = queue.Queue()
join(url, "chat", secret, state=state, local_first=True).on_value("settings", versions.put)
print(versions.get().data, flush=True)
sys.stdin.read()
""",
    "nodejs": """
import { join } from 'srpnode'
const [url, secret, state] = process.argv.slice(1)
const room = await join(url, 'chat', secret, { state, localFirst: true })
console.log((await new Promise(resolve => room.onValue('settings', resolve))).data)
process.stdin.resume().on('end', () => room.close())
""",
}


def test_a_setting_survives_a_power_failure(server, language, disk, state, tmp_path):
    secret = create_secret()
    runtimes = {"python": [sys.executable, "-c"], "nodejs": [node(), "--input-type=module", "-e"]}
    program = [*runtimes[language], DEVICES[language]]
    options = {"cwd": web_dir(), "text": True, "stdout": subprocess.PIPE}
    numbers = itertools.count()

    def fail_with_copy():
        left = disk.after_power_failure(state, tmp_path / str(next(numbers)))
        return any(file.stat().st_size for file in left.glob("**/*copies/*")) and left

    with join(server.url, "chat", secret) as room:
        room.set_value("settings", "paused")
    command = [*disk.prefix, *program, server.url, secret, state]
    with subprocess.Popen(command, stdin=subprocess.PIPE, **options) as device:
        assert device.stdout.readline() == "paused\n"
        rebooted = eventually(fail_with_copy, "a synced copy")

    command = [*program, f"{server.url}/absent", secret, rebooted]
    assert subprocess.run(command, input="", timeout=DEADLINE_S, **options).stdout == "paused\n"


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
