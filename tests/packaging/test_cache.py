"""The installed node keeps its events through a reboot, and sizes its cache for its container."""

import subprocess

import pytest

from tests.packaging import overnight, server
from tests.packaging.booting import MAIN, booted
from tests.support.base.waiting import eventually
from tests.support.clients.socket_runtime import make_command
from tests.support.wire.reference import STABLE

pytestmark = pytest.mark.full


def visit(machine, action, awaited, log):
    """Runs a program in Node.js, until it has printed this text."""
    command = machine.network(*make_command(STABLE, overnight.write_program(machine, action)))
    with log.open("w") as output, subprocess.Popen(command, stdout=output) as process:
        try:
            eventually(lambda: awaited in log.read_text(), repr(awaited), nap_s=0.05)
        finally:
            process.kill()


def test_an_event_waits_through_a_reboot_for_a_program_that_opens_a_day_later(tmp_path):
    with booted(MAIN) as machine:
        server.install(machine, server.package())
        visit(machine, overnight.EMIT, "confirmed", tmp_path / "sender")

        archive = server.status_of(machine)["archive"]  # the sandbox allows all that SQLite needs
        assert (archive["is_on_disk"], archive["failure"]) == (True, "")
        assert machine.path("/var/lib/srpnode/archive.spare").stat().st_blocks

        overnight.reboot_a_day_later(machine)

        visit(machine, overnight.LISTEN, "heard good night", tmp_path / "receiver")
        server.apt(machine, "purge", "srpnode")
        assert not machine.path("/var/lib/srpnode").exists()


@pytest.mark.parametrize(("total_mb", "cache_mb"), [(512, 16), (1024, 32)])
def test_the_sandboxed_node_finds_the_limit_of_an_lxc_container(machine, total_mb, cache_mb):
    """Like lxcfs, the test mounts a file over /proc/meminfo."""
    machine.path("/root/meminfo").write_text(f"MemTotal: {1024 * total_mb} kB\n")
    machine.run("mount", "--bind", "/root/meminfo", "/proc/meminfo")
    try:
        server.systemctl(machine, "restart", "srpnode")
        status = server.status_of(machine)
    finally:
        machine.run("umount", "/proc/meminfo")
        server.systemctl(machine, "restart", "srpnode")

    sizes = [identity["gauges"]["cache_max_bytes"] for identity in status["identities"]]
    assert sizes == [cache_mb * 10**6] * 2
