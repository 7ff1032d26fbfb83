"""The installed node relays for the real Socket runtime, behind the kernel's symmetric NATs."""

import contextlib
import json
import re
import subprocess
import time

import pytest

from tests.packaging import overnight, server
from tests.packaging.booting import MAIN, booted
from tests.support.base.waiting import eventually
from tests.support.clients.manual import substitute
from tests.support.clients.socket_runtime import (
    fill_in_sample,
    make_command,
    needs_runtime,
    running,
)
from tests.support.lab.nat import NatKind
from tests.support.lab.world import INTERNET, World
from tests.support.wire.reference import STABLE

pytestmark = [pytest.mark.long, needs_runtime]

LENGTH_S = 600
MESSAGES = 1200
SHORT_CLUSTER_ID = {"sha256('hello', { bytes: true })": "Encryption.createClusterId('TEST')"}
# Direct messages are numbered. The word "end" follows them, and is repeated in case it is lost.
DIRECT_MESSAGES = f"""
room.on('direct', value => console.log(`received ${{value}}`))
room.once('#join', member => {{
  let sent = 0
  const send = () => member.emit('direct', sent < {MESSAGES} ? String(sent++) : 'end')
  setInterval(send, {1000 * LENGTH_S / MESSAGES})
}})
"""


def attach(machine, world):
    """Gives the machine a public address in the world, and a default route."""
    lines = [
        f"link add wan type veth peer name machine netns {world.internet.keeper.pid}",
        f"address add {world.allocate()}/{INTERNET.prefixlen} dev wan",
        "link set wan up",
        "route add default dev wan",
    ]
    subprocess.run(
        machine.network("ip", "-batch", "-"), input="\n".join(lines), text=True, check=True
    )
    world.internet.ip("link set machine up master internet")


@contextlib.contextmanager
def running_in_nodejs(namespace, log, source):
    command = namespace.enter(make_command(STABLE, source, INTERNET))
    with log.open("w") as output, subprocess.Popen(command, stdout=output) as process:
        try:
            yield
        finally:
            process.kill()


def talk(world, entries, folder):
    """Runs the sample in the runtime and in Node.js. Returns the numbers that each received."""
    source = substitute(fill_in_sample(entries), SHORT_CLUSTER_ID) + DIRECT_MESSAGES
    first, second = (world.site(name, NatKind.SYMMETRIC).hosts[0].namespace for name in "ab")
    log = folder / "nodejs.log"
    with running(first, folder, source) as application, running_in_nodejs(second, log, source):

        def have_both_printed(text):
            return text in application.output and text in log.read_text()

        eventually(lambda: have_both_printed("received"), "the first messages", nap_s=1)
        time.sleep(LENGTH_S)
        eventually(lambda: have_both_printed("received end"), "the last messages", nap_s=1)
        outputs = application.output, log.read_text()
    return [sorted(map(int, re.findall(r"received (\d+)", output))) for output in outputs]


def test_the_sample_with_a_short_cluster_id_loses_nothing_in_ten_minutes(tmp_path):
    with booted(MAIN) as machine, World() as world:
        attach(machine, world)
        server.install(machine, server.package())
        entries = json.loads(machine.run("srpnode", "info", "--json").stdout)

        in_runtime, in_nodejs = talk(world, entries, tmp_path)

        status = json.loads(machine.run("srpnode", "status", "--json").stdout)
    assert in_runtime == list(range(MESSAGES))
    assert in_nodejs == list(range(MESSAGES))
    assert sum(each["counters"]["out_stream"] for each in status["identities"]) >= 2 * MESSAGES


def test_an_event_waits_through_a_reboot_for_an_application_that_opens_a_day_later(tmp_path):
    def visit(name, action, awaited):
        namespace = world.site(name, NatKind.SYMMETRIC).hosts[0].namespace
        (folder := tmp_path / name).mkdir()
        with running(namespace, folder, overnight.write_program(machine, action)) as application:
            eventually(lambda: awaited in application.output, repr(awaited), nap_s=0.2)

    with booted(MAIN) as machine, World() as world:
        attach(machine, world)
        server.install(machine, server.package())
        visit("a", overnight.EMIT, "confirmed")

        overnight.reboot_a_day_later(machine)

        visit("b", overnight.LISTEN, "heard good night")
