"""A real node on a real file system that is full, read-only or stalled."""

import os
import random
import shutil
import signal
import subprocess
import time
from contextlib import closing
from pathlib import Path

import pytest

from srpnode.daemon.node.archive_keeper import PAUSE_S
from tests.daemon.surroundings import run_before_main
from tests.support.base import needs
from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.command import srpnode
from tests.support.servers.status import first_entry, read_archive
from tests.support.wire.raw import RawPeer
from tests.support.wire.sending import CLUSTER, ROOM, WITHHELD, connect, list_room, send_confirmed

pytestmark = pytest.mark.full

needs_root = needs.root("mounting")

WEEK_S = 7 * 86_400
# The file system thaws and goes when the test closes the pipe, however the test ends.
MOUNT = 'mount -o loop "$0" "$1"; echo mounted; cat; fsfreeze --unfreeze "$1" 2>/dev/null'
NO_TIMER = "from srpnode.archive import writer; writer.STEP_MS = 3_600_000"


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

    def await_packets(self, count):
        eventually(lambda: read_archive(self.node)["packets"] == count, f"{count} packets")

    def read_conditions(self):
        return {each["name"]: each["text"] for each in self.node.query("status")["conditions"]}


@pytest.fixture
def node(make_node):
    node = make_node()
    node.write("[limits]", "replicated_per_minute = 0", top="private_network = true")
    return node


@pytest.fixture
def machine(node):
    """Its node runs, and has confirmed ten events."""
    with closing(Machine(node)) as machine:
        machine.start()
        send_confirmed(node, 10)
        yield machine


@needs_root
def test_on_a_full_disk_the_node_keeps_its_events_and_confirms_from_the_disk(machine):
    machine.fill()

    sent = send_confirmed(machine.node, 400)
    machine.fill()  # others take whatever the archive has left
    sent += send_confirmed(machine.node, 5)
    eventually(lambda: "disk_full" in machine.read_conditions(), "the condition", nap_s=0.5)
    machine.cut_power()
    machine.fill()
    machine.start(days_later=1)

    sent += send_confirmed(machine.node, 5)
    machine.await_packets(10 + len(sent))
    assert read_archive(machine.node)["reach_s"] == WEEK_S


@needs_root
def test_on_a_full_disk_new_events_evict_old_ones(machine):
    machine.fill()

    for _ in range(12):
        send_confirmed(machine.node, 250, size=1000)

    archive = read_archive(machine.node)
    assert (archive["failure"], archive["is_disk_tight"]) == ("", True)
    assert archive["counters"]["evicted"] > 0
    assert archive["packets"] > 500


@needs_root
@pytest.mark.parametrize(
    "fault", [("mount", "-o", "remount,abort"), ("fsfreeze", "--freeze")], ids=["ro", "stalled"]
)
def test_a_disk_that_takes_no_write_gets_no_confirmation_while_the_node_serves(machine, fault):
    node = machine.node
    node.end()
    machine.start(days_later=1)  # so only the archive has the old events
    old = send_confirmed(node, 1)
    eventually(lambda: len(list_room(node)) == 11, "the old events")
    machine.run(*fault)

    with connect(node) as sender, closing(RawPeer("127.0.0.1")) as listener:
        listener.connect(first_entry(node), cluster_id=CLUSTER)
        listener.join_cluster(first_entry(node), CLUSTER, ROOM)
        packet_id = sender.publish()
        listener.wait(lambda each: each.packet.packet_id == packet_id, "the live event")
        assert "cannot be saved" in srpnode("block", "192.0.2.1", "-c", str(node.file)).stderr
        text = eventually(lambda: machine.read_conditions().get("cache_unsaved"), "the condition")
        assert "senders get no confirmation" in text
        assert sender.ask(packet_id) == WITHHELD
        assert set(list_room(node)[10:]) == {old[0][:8], packet_id[:8]}

    machine.cut_power()
    machine.start(days_later=1)
    machine.await_packets(11)
    assert read_archive(node)["reach_s"] == WEEK_S


@needs_root
def test_confirmations_resume_when_a_stalled_disk_does(machine):
    machine.run("fsfreeze", "--freeze")

    with connect(machine.node) as sender:
        packet_id = sender.publish()
        eventually(lambda: "cache_unsaved" in machine.read_conditions(), "the condition")
        machine.run("fsfreeze", "--unfreeze")
        sender.await_confirmation(packet_id)

    machine.cut_power()
    machine.start()
    machine.await_packets(11)


@needs_root
@pytest.mark.parametrize("rounds", [4, pytest.param(100, marks=pytest.mark.long)])
def test_kills_and_power_cuts_under_load_lose_no_confirmed_event(machine, rounds):
    draw, confirmed = random.Random(rounds), []

    for number in range(rounds):
        with connect(machine.node) as sender:
            sent = [sender.publish(200) for _ in range(draw.randint(5, 40))]
            sender.await_confirmation(sent[-1])
            confirmed += sent
            for _ in range(draw.randint(5, 40)):  # so that a commit is under way
                sender.ask(sender.publish(200))
        machine.cut_power() if number % 2 else machine.node.end(signal.SIGKILL)
        machine.start()

    read_archive(machine.node)
    assert {each[:8] for each in confirmed} <= set(list_room(machine.node))
    assert read_archive(machine.node)["reach_s"] == WEEK_S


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
def test_a_small_event_writes_a_few_blocks(machine):
    before = machine.count_written_bytes()

    with connect(machine.node) as sender:
        for _ in range(40):
            sender.await_confirmation(sender.publish())

    # A new log grows, so each sync also writes the journal of the file system.
    assert (machine.count_written_bytes() - before) / 40 < 48_000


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
        sender.await_confirmation(sender.publish())

    assert not list(node.directory.glob("state/archive*"))
