"""The installed node keeps its cache through a reboot, and sizes it for its container."""

import contextlib
import json
import shutil
import subprocess

import pytest

from tests.packaging import server
from tests.packaging.booting import MAIN, booted
from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.manual import substitute
from tests.support.clients.socket_runtime import fill_in_sample, make_command
from tests.support.wire.reference import STABLE

pytestmark = pytest.mark.full

DAY_S = 86_400
EMIT = "peer.on('#ready', () => room.emit('said', 'hello from JavaScript'))"
EMIT_AND_QUIT = """
peer.once('#ready', async () => {
  await room.emit('said', 'good night')
  await (await import('./socket-relay.js')).sent(peer)
  process.exit()
})
"""


@contextlib.contextmanager
def listening(machine, source, log):
    command = machine.network(*make_command(STABLE, source))
    with log.open("w") as output, subprocess.Popen(command, stdout=output) as process:
        try:
            yield
        finally:
            process.kill()


def test_an_event_waits_through_a_reboot_for_a_program_that_opens_a_day_later(tmp_path):
    with booted(MAIN) as machine:
        server.install(machine, server.package())
        sample = fill_in_sample(json.loads(machine.run("srpnode", "info", "--json").stdout))
        sender = make_command(STABLE, substitute(sample, {EMIT: EMIT_AND_QUIT}))
        subprocess.run(machine.network(*sender), check=True, timeout=DEADLINE_S)
        shutil.copy(built("skew.so"), machine.path("/usr/lib/skew.so"))
        clock = f"Environment=LD_PRELOAD=/usr/lib/skew.so SKEW_S={DAY_S}"
        server.override(machine, "srpnode", clock)

        machine.cut_power_and_boot()

        server.wait_active(machine)
        with listening(machine, substitute(sample, {EMIT: ""}), log := tmp_path / "log"):
            eventually(lambda: "good night" in log.read_text(), "the event", nap_s=0.5)
        identities = server.status_of(machine)["identities"]
        assert max(each["counters"]["cache_retained"] for each in identities) == 1
        server.apt(machine, "purge", "srpnode")
        assert server.left_behind(machine) == []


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
