"""The installed server reports a crash or a hang in the journal, and the manual resolves it."""

import re
import shutil
import subprocess

import pytest

from tests.packaging.machine import ROOT
from tests.packaging.server import (
    NAP_S,
    missing,
    override,
    package,
    systemctl,
    wait_active,
    wait_logged,
)
from tests.support.base.c_files import built
from tests.support.base.waiting import eventually
from tests.support.clients.manual import blocks

pytestmark = pytest.mark.full

SAVE, RESOLVE = blocks("docs/reference/deployment.md", "sh", "When a process fails")


def start_with_planted_faults(machine, unit, *settings):
    """Returns the node's process ID."""
    shutil.copy(built("planted.so"), machine.path("/usr/lib"))
    preload = f"Environment=LD_PRELOAD=/usr/lib/planted.so PLANTED=/run/{unit}/fault"
    override(machine, unit, preload, *settings)
    return str(systemctl(machine, "restart", "srpnode")[0])


def plant_in_loop(machine, fault):
    machine.run("sh", "-c", f"printf '{fault}' >/run/srpnode/fault.pong")
    machine.run("srpnode", "ping", "-n", "1", "127.0.0.1:3512", check=False)


def resolve(machine, folder):
    """Follows the manual: saves the journal on the server, and resolves it in the clone."""

    def save():
        machine.run("sh", "-ec", f"cd /root; {SAVE}")
        return "Extension modules" in machine.path("/root/crash.txt").read_text()

    eventually(save, "the end of the report", nap_s=NAP_S)
    shutil.copy(machine.path("/root/crash.txt"), folder)
    (folder / "packaging").symlink_to(ROOT / "packaging")
    text = subprocess.check_output(RESOLVE, shell=True, cwd=folder, text=True)
    print(text)
    return text


def place_of(file, code):
    """How the resolved report names the line that has this code."""
    lines = (ROOT / "srpnode" / file).read_text().splitlines()
    (number,) = (number for number, line in enumerate(lines, 1) if code in line)
    return f"{file.rpartition('/')[2]}:{number}"


@pytest.mark.parametrize(
    ("fault", "heading"),
    [
        ("null", "SIGSEGV in the thread srp-b"),
        ("endless loop", "SIGABRT in the stuck thread srp-b"),
    ],
)
def test_the_frames_of_a_loop_lead_to_its_source_lines(machine, tmp_path, fault, heading):
    pid = start_with_planted_faults(machine, "srpnode", "WatchdogSec=10s")

    plant_in_loop(machine, fault)

    wait_logged(machine, heading)
    wait_active(machine, other_than=pid)
    assert heading in machine.run("journalctl", "--priority=err").stdout
    report = resolve(machine, tmp_path)
    places = re.findall(r"^ +(\w+\.pxd:\d+) in (\S+)$", report, re.M)
    copy = place_of("core/contact/pong_form.pxd", "srp.memcpy(at, f.data")
    caller = place_of("core/contact/ping.pxd", "size = pong_form.write_pong(s, pong, at)")
    assert places[:2] == [
        (copy, "srpnode.core.contact.pong_form.write_pong"),
        (caller, "srpnode.core.contact.ping.send_pong"),
    ]
    assert place_of("net/loop.pyx", "self.node.receive_batch(self.batch, count") in report


def test_the_frames_of_the_gateway_lead_to_its_source_lines(machine, tmp_path):
    start_with_planted_faults(machine, "srpnode-web")

    machine.run("sh", "-c", "printf null >/run/srpnode-web/fault.wait")

    report = resolve(machine, tmp_path)
    assert "crash: the gateway of srpnode" in report
    assert f" {place_of('gateway/loop.c', '= epoll_wait(')} in " in report


def test_the_debug_files_of_another_build_resolve_nothing():
    if reason := missing():
        pytest.skip(reason)
    command = [ROOT / "packaging/resolve-crash", package("srpnode-dbgsym")]
    frame = "  #0 node.abi3.so+0x20000 (build 00000000)\n"

    done = subprocess.run(command, input=frame, capture_output=True, text=True, check=False)

    assert (done.returncode, done.stdout) == (1, frame)
    assert "name the -dbgsym packages of the crashed build" in done.stderr
