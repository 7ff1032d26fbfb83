"""A real node on a real file system that is full, read-only or stalled."""

import os
import shutil
import signal
import subprocess
import time
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from srpnode.daemon.node.cache_keeper import PAUSE_S
from tests.daemon.surroundings import first_entry, run_before_main
from tests.support.base import needs
from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.command import srpnode
from tests.support.wire import datagram
from tests.support.wire.raw import RawPeer

pytestmark = pytest.mark.full

needs_root = needs.root("mounting")

CLUSTER = bytes(range(32))
LIST, STATES = b"\x09", b"\x0a"  # the labels of an outbox's list
WITHHELD, CONFIRMED = 2, 3
# The file system thaws and goes when the test closes the pipe, however the test ends.
MOUNT = 'mount -o loop "$0" "$1"; echo mounted; cat; fsfreeze --unfreeze "$1" 2>/dev/null'
NO_TIMER = "from srpnode.daemon.node import cache_keeper; cache_keeper.STEP_S = 3600"


class Machine:
    """A node whose state_dir is an ext4 file system, in a mount namespace of its own."""

    def __init__(self, node):
        self.node = node
        self.state = node.directory / "state"
        self.image = node.directory / "disk"
        node.ask("info")  # makes the keys
        options = ["-q", "-b4096", "-m0", "-Elazy_itable_init=0,lazy_journal_init=0"]
        subprocess.run(["mkfs.ext4", *options, "-d", self.state, self.image, "40M"], check=True)
        self._mount()

    def _mount(self):
        command = ["unshare", "--mount", "sh", "-ec", MOUNT, self.image, self.state]
        self._holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._holder.stdout.readline() == b"mounted\n"
        self.enter = ["nsenter", f"--mount=/proc/{self._holder.pid}/ns/mnt"]
        self.folder = Path(f"/proc/{self._holder.pid}/root{self.state}")
        assert self.folder.stat().st_dev != self.state.stat().st_dev

    def close(self):
        self._holder.communicate(timeout=DEADLINE_S)

    def run(self, *words):
        subprocess.run([*self.enter, *words, self.state], check=True, timeout=DEADLINE_S)

    def start(self, days_later=0):
        clock = {"LD_PRELOAD": str(built("skew.so")), "SKEW_S": str(days_later * 86_400)}
        self.node.start(through=self.enter, environment=clock if days_later else {})

    def cut_power(self):
        """Keeps only what has reached the device."""
        device = shutil.copy(self.image, self.image.with_name("device"))
        self.node.process.kill()
        self.close()
        self.node.end(signal.SIGKILL)
        os.rename(device, self.image)
        self._mount()

    def fill(self):
        subprocess.run(["cp", "/dev/zero", self.folder / "filler"], stderr=subprocess.DEVNULL)

    def count_written_bytes(self):
        device = self.folder.stat().st_dev
        figures = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
        return 512 * int(figures.split()[6])

    def read_gauge(self, name):
        return self.node.ask("status")["identities"][0]["gauges"][name]

    def describe_unsaved(self):
        conditions = self.node.ask("status")["conditions"]
        return "\n".join(each["text"] for each in conditions if each["name"] == "cache_unsaved")


class Sender:
    def __init__(self, peer, entry):
        self._peer = peer
        self._entry = entry

    def publish(self, size=600):
        packet_id = os.urandom(32)
        fields = {"cluster_id": CLUSTER, "packet_id": packet_id, "message": bytes(size)}
        self._peer.send(datagram.Packet(datagram.PUBLISH, hops=1, **fields), self._entry)
        return packet_id

    def ask(self, packet_id):
        """What the node responds to an outbox's list."""

        def list_states():
            packets = (each.packet for each in self._peer.arrivals(datagram.SYNC))
            return [each.message[6] for each in packets if each.usr1 == STATES]

        before = len(list_states())
        fields = {"usr1": LIST, "message": packet_id[:6] + b"\0", "packet_id": os.urandom(32)}
        self._peer.send(datagram.Packet(datagram.SYNC, **fields), self._entry)
        return eventually(lambda: list_states()[before:], "the states", nap_s=0.002)[0]

    def await_confirmation(self, packet_id):
        eventually(lambda: self.ask(packet_id) == CONFIRMED, "the confirmation", nap_s=0.005)


@contextmanager
def connect(node):
    entry = first_entry(node)
    with closing(RawPeer("127.0.0.1")) as peer:
        peer.connect(entry, cluster_id=CLUSTER)
        yield Sender(peer, entry)


def send_confirmed(node, count):
    with connect(node) as sender:
        for packet_id in [sender.publish() for _ in range(count)]:
            sender.await_confirmation(packet_id)


@pytest.fixture
def node(make_node):
    node = make_node()
    node.write(top="private_network = true")
    return node


@pytest.fixture
def machine(node):
    """Its node runs, and has confirmed ten events."""
    with closing(Machine(node)) as machine:
        machine.start()
        send_confirmed(node, 10)
        yield machine


@needs_root
def test_a_full_disk_costs_no_stored_event_and_a_later_loss_is_told(machine):
    machine.fill()
    machine.cut_power()
    machine.fill()
    machine.start(days_later=1)  # the daily rewrite is due, and finds no room
    eventually(machine.describe_unsaved, "the condition")
    assert machine.read_gauge("cache_reach_s") == 7 * 86_400

    send_confirmed(machine.node, 5)
    assert "senders get confirmations from memory" in machine.describe_unsaved()
    machine.cut_power()
    (machine.folder / "filler").unlink(missing_ok=True)
    machine.start(days_later=1)

    assert machine.read_gauge("cache_packets") == 10
    assert machine.read_gauge("cache_reach_s") < DEADLINE_S
    assert any(f"{machine.state}/a.cache is incomplete" in line for line in machine.node.lines)
    assert machine.node.ask("status")["conditions"] == []


@needs_root
@pytest.mark.parametrize(
    "fault", [("mount", "-o", "remount,abort"), ("fsfreeze", "--freeze")], ids=["ro", "stalled"]
)
def test_a_disk_that_takes_no_write_gets_no_confirmation_while_the_node_serves(machine, fault):
    node = machine.node
    machine.run(*fault)

    with connect(node) as sender, closing(RawPeer("127.0.0.1")) as listener:
        listener.connect(first_entry(node), cluster_id=CLUSTER)
        listener.join_cluster(first_entry(node), CLUSTER)
        packet_id = sender.publish()
        listener.wait(lambda each: each.packet.packet_id == packet_id, "the live event")
        assert "cannot be saved" in srpnode("block", "192.0.2.1", "-c", str(node.file)).stderr
        text = eventually(machine.describe_unsaved, "the condition", nap_s=0.5)
        assert "senders get no confirmation" in text
        assert sender.ask(packet_id) == WITHHELD

    machine.cut_power()
    machine.start()
    assert machine.read_gauge("cache_packets") == 10
    assert machine.read_gauge("cache_reach_s") == 7 * 86_400


@needs_root
@pytest.mark.parametrize(
    ("options", "advice"), [("remount,ro", "is read-only"), ("remount,bind,ro", "ReadWritePaths")]
)
def test_a_start_tells_a_read_only_disk_from_a_sandbox(node, options, advice):
    with closing(Machine(node)) as machine:
        machine.run("mount", "-o", options)
        command = [*machine.enter, *node.command("run", "-c", node.file)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S)

    assert done.returncode != 0
    assert [each for each in ("is read-only", "ReadWritePaths") if each in done.stderr] == [advice]


@needs_root
def test_a_small_event_writes_about_a_page_for_each_identity(machine):
    before = machine.count_written_bytes()

    with connect(machine.node) as sender:
        for _ in range(40):
            sender.await_confirmation(sender.publish())

    assert (machine.count_written_bytes() - before) / 40 < 24_000  # with the journal: 40 000


def test_a_waiting_client_makes_the_node_save_at_once_but_not_without_pause(node):
    run_before_main(node, NO_TIMER)
    node.start()

    with connect(node) as sender:
        started_s = time.monotonic()
        for _ in range(10):
            sender.await_confirmation(sender.publish())

    assert time.monotonic() - started_s >= 9 * PAUSE_S


def test_a_node_without_files_confirms_from_memory(node):
    node.write("[cache]", "on_disk = false")
    node.start()

    with connect(node) as sender:
        assert sender.ask(sender.publish()) == CONFIRMED
