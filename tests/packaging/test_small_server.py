"""An operator follows the README and relay.md on a minimal Debian with one core and 512 MB.

`make small-server` has run the commands that build and install the package.
"""

import json
import os
import re
from contextlib import closing

import pytest

from srpnode.core import codec
from tests.packaging import server, small_server
from tests.packaging.booting import booted
from tests.packaging.machine import ROOT
from tests.packaging.small_server import CLONE, ONE_CORE, read_commands
from tests.support.base.waiting import eventually
from tests.support.clients.manual import blocks
from tests.support.wire import datagram, used
from tests.support.wire.raw import RawPeer

pytestmark = pytest.mark.long

PAGE = "docs/server/relay.md"
MEMORY_BYTES = 512_000_000
HOST = "203.0.113.9"  # as the page names it
EVENT_BYTES = 420  # the page's payload of 300 bytes, sealed
MEMBERS, BURSTS, BURST_EVENTS = 100, 10, 100  # each member stays within its rate limit


@pytest.fixture
def machine():
    if not small_server.IMAGE.exists():
        pytest.skip("there is no small server: make small-server")
    with booted("small", ONE_CORE, memory_bytes=MEMORY_BYTES) as machine:
        server.wait_active(machine)
        yield machine


def type_in(machine, command):
    """Runs a command in the clone, within the machine's limits. Returns its output."""
    shell = "--quiet", "--wait", "--pipe", f"--working-directory={CLONE}", "sh", "-c"
    return machine.run("systemd-run", *shell, f"exec 2>&1; {command}").stdout


def list_entries(machine):
    info = json.loads(machine.run("srpnode", "info", "--json").stdout)
    return [used.read_entry(each) for each in info]


def publish(member, entries, room):
    """Publishes a burst of events. Returns the ID of the last one."""
    fields = {"cluster_id": used.cluster_id("my chat"), "subcluster_id": room}
    fields |= {"usr1": os.urandom(32), "usr2": os.urandom(32), "sig": os.urandom(64)}
    for _ in range(BURST_EVENTS):
        message = os.urandom(EVENT_BYTES)
        packet_id = codec.sha256(message)
        packet = codec.encode(codec.PUBLISH, packet_id=packet_id, message=message, **fields)
        for entry in entries:
            member.send(packet, entry)
    for entry in entries:
        member.ping(entry)  # the node has read the burst when it answers
    return packet_id


def fill_cache(machine, entries):
    """Publishes more than the example's reservation holds. Returns the ID of the last packet."""
    for number in range(MEMBERS):
        with closing(RawPeer(f"127.50.{number}.1", make_socket=machine.make_socket)) as member:
            for entry in entries:
                member.connect(entry)
            room = os.urandom(32)
            for _ in range(BURSTS):
                packet_id = publish(member, entries, room)
    return packet_id


def fetch(machine, entry, packet_id):
    with closing(RawPeer("127.51.0.1", make_socket=machine.make_socket)) as newcomer:
        newcomer.connect(entry)
        newcomer.query(packet_id, entry)
        answer = newcomer.wait(lambda each: each.packet.type == datagram.QUERY, "the packet")
        return answer.packet.message


def test_the_installation_brings_no_compiler_and_reports_no_problem(machine):
    installed = machine.run("dpkg-query", "--show", "--showformat=${Package}\n").stdout.split()

    assert not {"gcc", "lintian"} & set(installed)
    assert not re.search(
        "Permission denied|Warning: the build|Node.js", small_server.LOG.read_text()
    )


def test_two_reference_peers_meet(machine):
    server.check_introduction(machine)


def test_the_remaining_commands_work(machine):
    editor = f"editor() {{ sed -i '1i advertise = \"{HOST}\"' $1; }}"
    remaining = read_commands("README.md")[len(read_commands(PAGE)) :]
    named = re.findall(r"`(srpnode (?:ping|info|block|backup) .*?)`", (ROOT / PAGE).read_text())
    named = [each.replace("HOST", "127.0.0.1").replace("FILE", "/root/backup") for each in named]

    type_in(machine, "\n".join(["set -e", editor, *remaining, *named]))

    assert [entry.address for entry in list_entries(machine)] == [HOST, HOST]
    assert "URL" not in type_in(machine, "srpnode status")


def test_the_full_reservation_of_the_example_survives_a_restart_and_an_upgrade(machine):
    (example,) = blocks("docs/server/retention.md", "toml")
    with machine.path(server.CONF).open("a") as settings:
        settings.write(example)
    assert "memory" not in type_in(machine, "srpnode check && srpnode reload")
    entries = list_entries(machine)
    packet_id = fill_cache(machine, entries)
    eventually(lambda: "cache_full" in server.conditions_of(machine), "the condition", nap_s=1)
    type_in(machine, "systemctl restart srpnode")  # the stop saves the last packets
    stored = server.stored_packets(machine)

    for command in ("systemctl restart srpnode", "apt reinstall ./dist/srpnode_*.deb"):
        before = server.wait_active(machine)
        type_in(machine, command)
        server.wait_active(machine, other_than=before)
        assert server.stored_packets(machine) == stored, command

    assert [codec.sha256(fetch(machine, entry, packet_id)) for entry in entries] == [packet_id] * 2
