"""A real node on a real file system that is full, read-only or stalled."""

import random
import signal
import subprocess
import time
from contextlib import closing

import pytest

from srpnode.archive import files
from srpnode.daemon.node.archive_keeper import PAUSE_S
from tests.daemon.machine import Machine
from tests.daemon.surroundings import run_before_main
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.release import RELEASED
from tests.support.servers.command import srpnode
from tests.support.servers.status import first_entry, read_archive
from tests.support.wire.raw import RawPeer
from tests.support.wire.sending import CLUSTER, ROOM, WITHHELD, connect, list_room, send_confirmed

pytestmark = pytest.mark.full

needs_root = needs.root("mounting")

WEEK_S = 7 * 86_400
NO_TIMER = "from srpnode.archive import writer; writer.STEP_MS = 3_600_000"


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


def begin_with_old_file(machine):
    """Returns the IDs that the last release has confirmed before its power was cut."""
    RELEASED.require()
    node = machine.node
    node.end()
    files.delete_all(machine.folder)
    node.command = lambda *words: [*RELEASED.srpnode, *words]
    machine.start()
    sent = send_confirmed(node, 100)
    machine.cut_power()
    del node.command
    machine.start()
    return sent


@needs_root
@pytest.mark.parametrize("rounds", [4, pytest.param(100, marks=pytest.mark.long)])
@pytest.mark.parametrize("is_old", [False, True], ids=["new file", "file of the last release"])
def test_kills_and_power_cuts_under_load_lose_no_confirmed_event(machine, rounds, is_old):
    draw, confirmed = random.Random(rounds), begin_with_old_file(machine) if is_old else []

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
    assert (machine.count_written_bytes() - before) / 40 < 72_000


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
