"""A real node whose disk fails reads, or damages files. tests/archive has the rare cases."""

import os
import random
import shutil
import signal
import sqlite3
import time
from contextlib import closing

import pytest

from srpnode.archive import files
from tests.daemon.machine import Machine
from tests.daemon.surroundings import run_before_main
from tests.support.base import needs
from tests.support.base.c_files import built
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.servers.status import read_archive
from tests.support.wire.sending import fetch_room, is_told_of_loss, list_room, send_confirmed

pytestmark = pytest.mark.full

needs_root = needs.root("mounting")

BLOCK_BYTES = 4096
LINES = 300
DOUBT_S = 4  # a failure that has lasted for so long has caused a salvage
# Holds a salvage at its beginning while this file exists, as a large file on a slow disk would.
HELD_SALVAGE = """
import os, time
from srpnode.archive import salvage
def hold(store, path, salvage=salvage.salvage):
    while os.path.exists({hold!r}):
        time.sleep(0.05)
        yield
    yield from salvage(store, path)
salvage.salvage = hold
"""


@pytest.fixture
def node(make_node):
    node = make_node()
    node.write("[limits]", "replicated_per_minute = 0", top="private_network = true")
    node.database = node.directory / "state" / files.DATABASE
    node.failures = node.directory / "failures"
    return node


@pytest.fixture
def old(node):
    """The IDs of the events in a stopped node's archive."""
    node.start()
    sent = send_confirmed(node, LINES)
    node.end()
    return sent


def start_a_day_later(node):
    """So only the archive has the old events."""
    libraries = f"{built('skew.so')} {built('failing_reads.so')}"
    values = {"LD_PRELOAD": libraries, "SKEW_S": "86400", "FAILING_READS": str(node.failures)}
    node.start(environment=values)


def hold_salvage(node):
    """Returns the file whose deletion lets it go on."""
    (hold := node.directory / "hold").touch()
    run_before_main(node, HELD_SALVAGE.format(hold=str(hold)))
    return hold


def fail_reads(node, count):
    node.failures.write_bytes(bytes(count))


def overwrite(path, at, data):
    with path.open("r+b") as file:
        file.seek(at)
        file.write(data)


def count_salvages(node):
    return read_archive(node)["counters"]["salvages"]


def await_salvage(node):
    node.wait_for("has taken in and deleted")
    eventually(lambda: not read_archive(node)["is_importing"], "the end of the salvage")


def find_root(database, table):
    """The offset of a table's first page."""
    with closing(sqlite3.connect(f"file:{database}?immutable=1", uri=True)) as db:
        sql = (
            "SELECT (rootpage - 1) * page_size FROM sqlite_schema, pragma_page_size WHERE name = ?"
        )
        return db.execute(sql, (table,)).fetchone()[0]


@pytest.mark.parametrize(
    ("thread", "failures"), [("reader", 1), ("reader", 3), ("writer", 1), ("writer", 3)]
)
def test_a_failed_read_costs_only_a_line_in_the_journal(node, old, thread, failures):
    start_a_day_later(node)
    eventually(lambda: read_archive(node)["packets"] == LINES, "the count")
    fail_reads(node, failures)

    new = send_confirmed(node, 5) if thread == "writer" else []
    first = fetch_room(node)
    node.wait_for("a read of the archive has failed")
    time.sleep(DOUBT_S)

    assert node.failures.stat().st_size == 0
    assert fetch_room(node) == old + new
    assert first == old + new or (thread, failures) == ("reader", 3)
    assert (count_salvages(node), read_archive(node)["has_loss"]) == (0, False)


def test_readers_get_the_sound_events_during_a_salvage(node, old):
    data = node.database.read_bytes()
    at = data.index(old[LINES // 2]) // BLOCK_BYTES * BLOCK_BYTES
    overwrite(node.database, at - BLOCK_BYTES, bytes(2 * BLOCK_BYTES))
    hold = hold_salvage(node)
    start_a_day_later(node)
    read_archive(node)

    fetch_room(node)  # nobody asks again
    node.wait_for("begins a new file")
    new = send_confirmed(node, 5)
    during = fetch_room(node)
    hold.unlink()
    await_salvage(node)

    sound = [each for each in old if each in during]
    assert during == sound + new
    assert LINES - 25 < len(sound) < LINES
    assert set(during) <= set(fetch_room(node))
    assert is_told_of_loss(node, int(time.time()))
    eventually(lambda: not list_deleted_files(node), "the space of the damaged file")


def list_deleted_files(node):
    links = [each.path for each in os.scandir(f"/proc/{node.process.pid}/fd")]
    return [each for each in links if files.DAMAGED in os.path.realpath(each)]


def spoil_first_block(log):
    overwrite(log, 0, random.Random(1).randbytes(BLOCK_BYTES))


def flip_salt(log):
    overwrite(log, 20, bytes([log.read_bytes()[20] ^ 1]))


def empty(log):
    log.write_bytes(b"")


@needs_root
@pytest.mark.parametrize(
    ("spoil", "keeps_events"),
    [(spoil_first_block, True), (flip_salt, True), (os.unlink, False), (empty, False)],
)
def test_readers_and_the_operator_are_told_of_a_lost_log(node, spoil, keeps_events):
    with closing(Machine(node)) as machine:
        machine.start()
        visited_s = int(time.time())
        sent = [each[:8] for _ in range(4) for each in send_confirmed(node, 2)]
        machine.cut_power()

        spoil(files.log_of(machine.folder / files.DATABASE))
        machine.start()

        node.wait_for("its log is damaged or gone")
        await_salvage(node)
        assert is_told_of_loss(node, visited_s)
        assert read_archive(node)["has_loss"]
        assert list_room(node) == sent or not keeps_events


def test_a_backup_says_that_the_log_is_lost(node):
    node.start()
    send_confirmed(node, 3)
    node.end(signal.SIGKILL)
    files.log_of(node.database).unlink()

    done = srpnode("backup", str(node.directory / "backup"), "-c", str(node.file))

    assert done.returncode != 0
    assert "is damaged or gone" in done.stderr


def test_a_kill_after_the_log_was_emptied_is_no_loss(node):
    node.start()
    send_confirmed(node, 3, cluster_id=bytes([7]) * 32)
    sent = send_confirmed(node, 3)
    node.query("purge", cluster="07" * 32, room=None, age_s=None, bytes=0)
    eventually(lambda: not files.log_of(node.database).stat().st_size, "the empty log")

    node.end(signal.SIGKILL)
    node.start()

    assert (count_salvages(node), fetch_room(node)) == (0, sent)


def test_the_database_of_a_stopped_node_needs_no_log(node, old):
    copy = shutil.copy(node.database, node.directory)
    files.delete_all(node.database.parent)
    shutil.move(copy, node.database)

    node.start()

    assert (count_salvages(node), fetch_room(node)) == (0, old)


def spoil_header(machine):
    overwrite(machine.folder / files.DATABASE, 0, bytes(100))


def damage_and_then_fill(machine):
    machine.node.end()
    spoil_header(machine)
    hold = hold_salvage(machine.node)
    machine.start()
    send_confirmed(machine.node, 1)
    machine.fill()
    hold.unlink()


def fill_and_then_damage(machine):
    """The spare file is gone by then."""
    machine.fill()
    while (machine.folder / files.SPARE).exists():
        send_confirmed(machine.node, 100, size=1000)
    machine.cut_power()
    spoil_header(machine)
    machine.fill("filler 2nd")
    machine.start()


def fill_and_then_lose_the_log(machine):
    """So the damaged files have no unused space."""
    fill_and_then_damage(machine)
    send_confirmed(machine.node, 1)
    machine.cut_power()
    files.log_of(machine.folder / files.DATABASE).unlink()
    machine.fill("filler 3rd")
    machine.start()


@needs_root
@pytest.mark.parametrize(
    "mishap", [damage_and_then_fill, fill_and_then_damage, fill_and_then_lose_the_log]
)
def test_the_node_confirms_when_a_salvage_meets_a_full_disk_and_power_cuts(node, mishap):
    with closing(Machine(node)) as machine:
        machine.start()
        old = [each[:8] for each in send_confirmed(node, 2500, size=1000)]

        mishap(machine)

        for number in range(3):
            sent = send_confirmed(node, 200, size=1000)
            machine.cut_power()
            machine.fill(f"filler {number}")
            machine.start()
            read_archive(node)
            assert sent[-1][:8] in list_room(node)
        for filler in machine.folder.glob("filler*"):
            filler.unlink()
        eventually(lambda: not files.list_damaged(machine.folder), "the end of the salvage")
        assert len(set(old) & set(list_room(node))) > 500


def zero_purges(database):
    overwrite(database, find_root(database, "purges"), bytes(512))


def retype_purge(database):
    with closing(sqlite3.connect(database)) as db, db:
        db.execute("INSERT INTO purges VALUES (zeroblob(32), x'', 'text', 1)")


def retype_room(database):
    with closing(sqlite3.connect(database)) as db, db:
        db.execute("UPDATE rooms SET last = 'text'")


def respell(right, wrong):
    def spoil(database):
        overwrite(database, database.read_bytes().index(right), wrong)

    return spoil


@pytest.mark.parametrize(
    "spoil",
    [
        zero_purges,
        retype_purge,
        retype_room,
        pytest.param(respell(b"checksum INTEGER", b"checkrum"), id="column"),
        pytest.param(respell(b"CREATE TABLE purges", b"CREATE \xd4ABLE"), id="statement"),
    ],
)
def test_a_damaged_table_or_schema_is_salvaged(node, old, spoil):
    spoil(node.database)

    start_a_day_later(node)
    new = send_confirmed(node, 2)

    await_salvage(node)
    assert fetch_room(node) == old + new
