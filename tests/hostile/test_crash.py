"""A process that crashes or hangs says where, and then ends."""

import re
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from srpnode import __version__
from srpnode.peer.transport.probe import Ping
from tests.support.base import needs
from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S
from tests.support.servers.command import EXECUTABLE
from tests.support.servers.node import Node
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

AS_PID_1 = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
# Another thread may be inside an __init__, where Python 3.15 cuts its traceback short.
OWN_PYTHON_FRAME = re.compile(r'Current thread .*\n +File ".*/threading\.py", line \d+ in run\n')


@pytest.fixture
def node():
    with closing(Node()) as node:
        node.write()
        yield node


def start(process, **options):
    environment = {"LD_PRELOAD": str(built("planted.so")), "PLANTED": f"{process.directory}/fault"}
    process.start(environment={**environment, "WATCHDOG_USEC": "3000000"}, **options)


def plant_in_loop(node, fault):
    (node.directory / "fault.pong").write_text(fault)
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.sendto(Ping("127.0.0.1", node.ports[1]).datagram, ("127.0.0.1", node.ports[1]))


def await_end(process):
    """The exit status, and the output from the report's heading on."""
    process.process.wait(DEADLINE_S)
    status = process.end()
    return status, "\n".join(process.lines).partition("crash: ")[2]


def files_of(report):
    return re.findall(r"^  #\d+ (\S+)\+0x[0-9a-f]+ \(build [0-9a-f]{8}\)", report, re.M)


@pytest.mark.parametrize(
    ("fault", "name"), [("null", "SIGSEGV"), ("null function", "SIGSEGV"), ("abort", "SIGABRT")]
)
def test_a_crash_in_a_loop_is_reported_with_its_frames(node, fault, name):
    start(node)

    plant_in_loop(node, fault)

    status, report = await_end(node)
    assert status == -signal.Signals[name]
    assert report.startswith(f"the node of srpnode {__version__} got {name} in the thread srp-b\n")
    assert files_of(report)[0] == ("libc.so.6" if fault == "abort" else "planted.so")
    assert {"node.abi3.so", "loop.abi3.so"} <= set(files_of(report))
    assert OWN_PYTHON_FRAME.search(report)
    assert "127.0.0.1" not in report


@pytest.mark.parametrize("fault", ["stack overflow", "corrupt stack"])
def test_a_broken_stack_is_reported_as_far_as_it_goes(node, fault):
    start(node)

    plant_in_loop(node, fault)

    status, report = await_end(node)
    assert status == -signal.SIGSEGV
    assert set(files_of(report)) == {"planted.so"}
    assert "5ec7e75ec7" not in report
    assert OWN_PYTHON_FRAME.search(report)


BUSY = """
import ctypes, os, resource, threading
from srpnode.process import crash
crash.install("the program")
def call(depth, function):
    return call(depth - 1, function) if depth else function()
for _ in range(50):
    threading.Thread(target=call, args=(90, threading.Event().wait)).start()
resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
threading.Timer(0.01, ctypes.CDLL(None).abort).start()
while True:
    os.write(2, b"~")
"""


def test_no_thread_changes_its_frames_while_they_are_reported():
    """The other threads make the report long. A write that has begun may still end."""
    command = [sys.executable, "-c", BUSY]

    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=DEADLINE_S)

    _, frames = done.stderr.split("Fatal Python error")
    assert done.returncode == -signal.SIGABRT
    assert frames.count("~") <= 1
    assert "in <module>" in frames


def test_a_blocked_journal_does_not_keep_a_crashed_node_alive(node):
    start(node)

    plant_in_loop(node, "blocked journal")

    assert await_end(node) == (-signal.SIGSEGV, "")


@needs.root("a PID namespace")
@pytest.mark.parametrize("fault", ["null", "abort", "blocked journal"])
def test_a_node_that_is_pid_1_ends_too(node, fault):
    start(node, through=AS_PID_1)

    plant_in_loop(node, fault)

    status, report = await_end(node)
    assert status == 128 + (signal.SIGABRT if fault == "abort" else signal.SIGSEGV)
    assert ("node.abi3.so" in report) == (fault != "blocked journal")


def test_sigabrt_shows_where_a_loop_is_stuck(node):
    start(node)
    plant_in_loop(node, "endless loop")
    node.wait_for("its I/O loop is stuck")

    node.process.send_signal(signal.SIGABRT)

    status, report = await_end(node)
    assert status == -signal.SIGABRT
    assert "got SIGABRT in the stuck thread srp-b\n" in report
    assert files_of(report)[0] == "planted.so"
    assert "node.abi3.so" in files_of(report)
    assert not [line for line in node.lines if "firewall" in line]


def passes_the_health_check(node):
    """Runs the command of the container image, with this node's port and configuration."""
    image = (needs.ROOT / "packaging/Containerfile").read_text()
    (command,) = re.findall(r"^HEALTHCHECK CMD (.*)", image, re.M)
    command = command.replace("3511", str(node.ports[0]))
    command = command.replace("status", f"status -c {node.file}").replace("srpnode ", '"$0" ')
    return subprocess.run(["sh", "-c", command, EXECUTABLE], check=False).returncode == 0


def test_a_container_is_unhealthy_while_its_second_identity_is_stuck(node):
    start(node)
    assert passes_the_health_check(node)

    plant_in_loop(node, "endless loop")

    node.wait_for("its I/O loop is stuck")
    node.ping(0)
    assert not passes_the_health_check(node)


def test_a_container_with_one_identity_is_healthy_until_the_node_ends(node):
    second = r"\[\[listen]][^[]*(?=\[metrics])"
    node.file.write_text(re.sub(second, "", node.file.read_text()))
    node.start()

    assert len(node.ask("info")) == 1
    assert passes_the_health_check(node)
    node.end()
    assert not passes_the_health_check(node)


def resolve(text, tmp_path):
    """Runs a copy of the script in a clone that has built no packages."""
    (tmp_path / "srpnode").symlink_to(needs.ROOT / "srpnode")
    (tmp_path / "packaging").mkdir()
    script = shutil.copy(needs.ROOT / "packaging/resolve-crash", tmp_path / "packaging")
    return subprocess.run([script], input=text, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("text", "status", "advice"),
    [
        ("crash: the node\n  #0 libc.so.6+0x108f26 (build 93ac61ec)\n", 0, "send the report as"),
        ("crash: the node\n  #0 _sodium.abi3.so+0x2f26 (build 93ac61ec)\n", 0, "send the report"),
        ("crash: the node\n  #0 node.abi3.so+0x49a5e (build 6c715e02)\n", 1, "name the -dbgsym"),
        ("-- No entries --\n", 1, "no crash report"),
    ],
)
def test_resolve_crash_asks_for_packages_only_for_our_frames(tmp_path, text, status, advice):
    done = resolve(text, tmp_path)

    assert (done.returncode, done.stdout) == (status, text)
    assert advice in done.stderr


@needs.root("a firewall")
def test_a_firewall_is_suspected_if_the_loop_still_turns(node):
    start(node, through=["unshare", "--net", "sh", "-ec", 'ip link set lo up; exec "$@"', "sh"])
    rules = "table ip t { chain c { type filter hook input priority 0; policy drop; }; }"

    subprocess.run(["nsenter", f"--target={node.process.pid}", "--net", "nft", rules], check=True)

    assert "is stuck" not in node.wait_for("does a firewall drop loopback traffic?")
    node.process.send_signal(signal.SIGABRT)
    assert "got SIGABRT in the main thread" in await_end(node)[1]


@pytest.mark.parametrize(
    ("part", "name", "fault", "place"),
    [
        ("gateway", "the gateway", "null", "gateway.abi3.so+0x"),
        ("gateway", "the gateway", "stack overflow", 'gateway/service.py", line'),
        ("service", "the HTTP service", "null", 'service/process.py", line'),
    ],
)
def test_the_other_processes_report_a_crash(part, name, fault, place):
    with closing(Site()) as site:
        process = getattr(site, part)
        start(process)

        (process.directory / "fault.wait").write_text(fault)

        status, report = await_end(process)
    assert status == -signal.SIGSEGV
    assert report.startswith(f"{name} of srpnode {__version__} got SIGSEGV in the main thread")
    assert files_of(report)[0] == "planted.so"
    assert place in report


def test_the_loops_stop_cleanly_under_addresssanitizer(node):
    """The sanitizer unmaps the signal stack of each thread that ends."""
    runtime = subprocess.check_output(["gcc", "-print-file-name=libasan.so"], text=True).strip()
    node.start(environment={"LD_PRELOAD": runtime, "ASAN_OPTIONS": "detect_leaks=0"})

    assert node.end() == 0
    assert not [line for line in node.lines if "AddressSanitizer" in line]


CAPTURING = """
import contextlib, io
from srpnode.cli.main import main
with contextlib.redirect_stderr(io.StringIO()) as captured:
    print(main(), captured.getvalue())
"""


def test_a_program_that_runs_the_command_can_capture_its_errors(tmp_path):
    command = [sys.executable, "-c", CAPTURING, "run", "-c", tmp_path / "missing.toml"]

    assert subprocess.check_output(command, text=True).startswith(f"1 {tmp_path}/missing.toml")


def signals_of(status, field):
    mask = int(re.search(rf"{field}:\s(\w+)", status)[1], 16)
    return {number for number in signal.valid_signals() if mask >> (number - 1) & 1}


CLIENT = """
import asyncio, srpnode, sys
async def main():
    async with await srpnode.network(cluster_id=b"c" * 32, peers=[sys.argv[1]]):
        print("connected", flush=True)
        sys.stdin.read()
asyncio.run(main())
"""


def test_a_program_gets_no_handler_and_its_loop_blocks_no_fatal_signal(node):
    node.start()
    command = [sys.executable, "-c", CLIENT, f"127.0.0.1:{node.ports[0]}"]

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout.readline() == b"connected\n"
        threads = [file.read_text() for file in Path(f"/proc/{program.pid}/task").glob("*/status")]

    (loop,) = (status for status in threads if "srp-peer" in status)
    assert signal.SIGTERM in signals_of(loop, "SigBlk")
    assert signals_of(loop, "SigBlk").isdisjoint({signal.SIGSEGV, signal.SIGABRT})
    assert signals_of(loop, "SigCgt").isdisjoint({signal.SIGSEGV, signal.SIGABRT})
