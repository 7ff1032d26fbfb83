"""`srpnode publish` and `srpnode listen --raw` carry pipes of any size, or say that they failed."""

import asyncio
import json
import os
import pty
import struct
import subprocess
import tracemalloc

import pytest

from srpnode.cli import pipe
from tests.peer.commands import run
from tests.support.base.waiting import DEADLINE_S
from tests.support.servers.sut import executable


def part(number, data, last=False, pipe_id=b"12345678"):
    """As 0.1.0 wrote it."""
    return b"\0srp-train/1\0\0\0" + pipe_id + struct.pack(">IB", number, last) + data


@pytest.fixture
def where(node):
    via = [f"--via={entry.endpoint}" for entry in node.entries]
    return [
        "files",
        f"--cluster={os.urandom(8).hex()}",
        "--subcluster=a-secret-of-enough-length",
        *via,
    ]


@pytest.mark.long  # the gate sends such a pipe through history: test_history.py
def test_a_pipe_larger_than_one_event_arrives_whole(start_node, tmp_path, link):
    limits = ("address_out_bytes_per_second = 0", "sync_per_minute = 0")
    node = start_node(replicated_per_minute=1_000_000, limits=limits)
    where = [
        "files",
        "--cluster=large",
        "--subcluster=a-secret-of-enough-length",
        f"--timeout={DEADLINE_S}",
    ]
    where += [f"--via={entry.endpoint}" for entry in node.entries]
    data = os.urandom(8_200_000)
    command = [executable(), "listen", "--raw", "-n1", *where]
    with (tmp_path / "out").open("wb") as out, subprocess.Popen(command, stdout=out) as listener:
        done = run("publish", "--per-minute=0", "--json", *where, data=data)
    assert (done.returncode, listener.returncode) == (0, 0), done.stderr
    assert json.loads(done.stdout)["events"] == 126
    assert (tmp_path / "out").read_bytes() == data


@pytest.mark.full
def test_input_that_looks_like_a_part_arrives_unchanged(where):
    data = part(7, b"not a part")
    assert run("publish", *where, data=data).returncode == 0
    assert run("listen", "--raw", "-n1", *where).stdout == data
    line = json.loads(run("listen", "-n1", *where).stdout.splitlines()[-1])
    assert (len(line["train"]), line["number"], line["last"]) == (16, 0, True)


@pytest.mark.full
def test_raw_output_cannot_control_a_terminal(where):
    assert run("publish", *where, data=b"a\x1b[2J\x9bb").returncode == 0
    screen, terminal = pty.openpty()
    with open(screen, "rb", 0) as shown, open(terminal, "wb") as out:
        command = [executable(), "listen", "--raw", "-n1", *where]
        subprocess.run(command, stdout=out, check=True, timeout=DEADLINE_S)
        assert shown.read(100) == rb"a\x1b[2J\x9bb"


async def event_sizes(megabytes):
    async def chunks():
        for _ in range(20 * megabytes):
            yield bytes(50_000)

    return [size async for _, size in pipe.split(chunks())]


@pytest.mark.parametrize("megabytes", [0, 8])
def test_input_that_fits_stays_one_event(megabytes):
    assert asyncio.run(event_sizes(megabytes)) == [megabytes * 1_000_000]


def test_splitting_needs_bounded_memory():
    tracemalloc.start()
    try:
        assert sum(asyncio.run(event_sizes(300))) == 300_000_000
        assert tracemalloc.get_traced_memory()[1] < 20_000_000
    finally:
        tracemalloc.stop()


def reorder(*payloads):
    problems = []
    pipes = pipe.Reorderer(problems.append)
    written = b"".join(each.data for payload in payloads for each in pipes.add(b"key", payload))
    pipes.close(only_started=False)
    return written, "\n".join(problems)


def test_parts_are_written_once_and_in_order():
    parts = part(2, b"c", last=True), part(0, b"a"), part(0, b"a"), part(1, b"b")
    assert reorder(*parts, b"d") == (b"abcd", "")


def test_a_missing_part_is_reported():
    written, problems = reorder(part(0, b"a"), part(2, b"c", last=True))
    assert written == b"a"
    assert "part 1 of pipe 3132333435363738 did not arrive" in problems


def test_mixed_output_is_reported():
    assert "mixes" in reorder(part(0, b"a"), b"other", part(1, b"b", last=True))[1]


def test_waiting_parts_are_bounded():
    problems = []
    pipes = pipe.Reorderer(problems.append)
    for number in range(1, 1000):
        pipes.add(b"key", part(number, b""))
    assert len(problems) == 1
