"""The commands send, receive, expose and connect, and the program of the manual, with a node."""

import contextlib
import os
import pty
import re
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from srpnode.transfer.ticket import Kind, read_ticket
from tests.support.base import needs
from tests.support.base.ports import free_port
from tests.support.base.waiting import EXPIRING_S
from tests.support.servers.fixtures import via
from tests.support.servers.node import Node
from tests.support.servers.running import DEADLINE_S, SRPNODE, Running, partial_bytes, wait_for

__all__ = ["via"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("stream commands")]


@pytest.fixture
def srpnode(tmp_path):
    """Starts a command in the test's folder."""
    with ExitStack() as stack:
        yield lambda *words, under=(), **more: stack.enter_context(
            Running(*under, SRPNODE, *words, cwd=tmp_path, **more)
        )


@pytest.fixture
def service():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(DEADLINE_S)
        yield listener


def read_all(connection):
    connection.settimeout(DEADLINE_S)
    with connection.makefile("rb") as file:
        return file.read()


def describe(root):
    return {
        path.relative_to(root): (path.is_file() and path.read_bytes(), os.access(path, os.X_OK))
        for path in root.rglob("*")
        if not path.is_symlink()
    }


def test_a_folder_arrives_whole_and_overwrites_nothing(srpnode, via, tmp_path):
    root = tmp_path / "odd \x1b[2J name"
    (root / "deep/empty").mkdir(parents=True)
    for name, size in {"nothing": 0, "deep/größe\n": 700_000, "\udcff": 5, "run": 9}.items():
        (root / name).write_bytes(os.urandom(size))
    (root / "run").chmod(0o755)
    (root / "link").symlink_to("../outside")
    sender = srpnode("send", root, "--via", via)
    ticket = sender.line()

    refused = srpnode("receive", ticket)
    assert refused.finish() == 1
    assert re.fullmatch("receiving .*\nskipping .*\n.* already exists: .*\n", refused.log)
    receiver = srpnode("receive", ticket, "--into", "in")
    assert (receiver.finish(), sender.finish()) == (0, 0)
    assert os.listdir(tmp_path / "in") == [root.name]
    assert describe(tmp_path / "in" / root.name) == describe(root)
    assert re.search("skipping .*/link.*already exists", sender.log, re.DOTALL)
    assert re.search("skipping .*/link", receiver.log)
    assert "\x1b" not in sender.log + refused.log + receiver.output.decode()


def test_a_transfer_resumes_after_each_end_was_killed(srpnode, via, tmp_path, link):
    data, target = os.urandom(9_000_000), tmp_path / "in"
    (tmp_path / "file").write_bytes(data)
    sender = srpnode("send", "file", "--via", via)
    ticket = sender.line()
    first = srpnode("receive", ticket, "--into", target)
    wait_for(lambda: partial_bytes(target) > 500_000, "a first part")
    first.kill()
    first.wait()
    stored = partial_bytes(target)

    second = srpnode("receive", ticket, "--into", target, "--timeout", EXPIRING_S)
    wait_for(lambda: partial_bytes(target) > stored, "a second part")
    sender.kill()
    wait_for(lambda: "stopped responding" in second.log, "the receiver's report")
    assert second.finish() == 1
    assert not (target / "file").exists()
    stored = partial_bytes(target)

    third = srpnode("receive", srpnode("send", "file", "--via", via).line(), "--into", target)
    assert third.finish() == 0
    assert f"{stored:,} of them from an earlier attempt" in third.output.decode()
    assert [path.read_bytes() == data for path in target.iterdir()] == [True]


def test_a_disk_that_fills_up_fails_both_ends(srpnode, via, tmp_path):
    """The file system has no size, so the check before the transfer passes; it lacks inodes."""
    needs.require_root("mounting")
    for name in ("in", "folder"):
        (tmp_path / name).mkdir()
    for name in "abcd":
        (tmp_path / "folder" / name).write_bytes(bytes(3_000_000))
    script = 'mount -t tmpfs -o size=0,nr_inodes=3 none in; "$@"; echo status $?; ls in'
    sender = srpnode("send", "folder", "--via", via)
    receiver = srpnode(
        "receive",
        sender.line(),
        "--into",
        "in",
        under=["unshare", "--mount", "sh", "-c", script, "sh"],
    )
    receiver.finish()
    assert receiver.output == b"status 1\n"
    assert "No space left on device" in receiver.log
    wait_for(lambda: "No space left on device" in sender.log, "the sender's report")


def test_the_receiver_learns_why_the_sender_gives_up(srpnode, via, tmp_path):
    (tmp_path / "file").write_text("first")
    sender = srpnode("send", "file", "--via", via)
    ticket = sender.line()
    (tmp_path / "file").unlink()
    receiver = srpnode("receive", ticket, "--into", "in")
    assert (receiver.finish(), sender.finish()) == (1, 1)
    assert re.search("file: No such file.*given up", receiver.log)
    assert not os.listdir(tmp_path / "in")


@needs.program("git")
def test_a_git_checkout_arrives_clean_with_its_modes_and_times(srpnode, via, tmp_path):
    def list_details(root):
        found = {path.relative_to(root): path.lstat() for path in (root, *root.rglob("*"))}
        return {path: (each.st_mode, each.st_mtime_ns) for path, each in found.items()}

    script = """git init -q repo; cd repo; mkdir -m 700 sub; echo a >a; echo k >sub/key
        chmod 600 sub/key; chmod +x a; ln -s a b; ln -s ../a sub/up; touch -d 2001-02-03 a
        git add .; git -c user.name=test -c user.email=test@example.org commit -qm first"""
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    ticket = srpnode("send", "repo", "--via", via).line()
    assert srpnode("receive", ticket, "--into", "in").finish() == 0
    assert list_details(tmp_path / "in/repo") == list_details(tmp_path / "repo")
    assert not subprocess.check_output(["git", "status", "--porcelain"], cwd=tmp_path / "in/repo")


def test_several_paths_arrive_once_a_hidden_name_has_consent(srpnode, via, tmp_path):
    (tmp_path / ".profile").write_text("settings")
    sender = srpnode("send", "-", ".profile", "--via", via)
    sender.stdin.write(b"piped")
    sender.stdin.close()
    ticket = sender.line()
    refused = srpnode("receive", ticket, "--into", "in")
    assert refused.finish() == 1
    assert re.match(r"receiving stdin, .profile \(2 files, 13 B\)\n.*--hidden", refused.log)
    assert not os.listdir(tmp_path / "in")

    keyboard, terminal = pty.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as stdin:
        keys.write(b"y\n")
        assert srpnode("receive", ticket, "--into", "in", stdin=stdin).finish() == 0
    received = {path.name: path.read_text() for path in (tmp_path / "in").iterdir()}
    assert received == {"stdin": "piped", ".profile": "settings"}


@pytest.mark.parametrize(
    ("path", "problem"),
    [("missing", "No such file"), ("/dev/null", "not a regular file"), (".", "no receiver")],
)
def test_send_says_why_it_gives_up(srpnode, via, path, problem):
    sender = srpnode("send", path, "--via", via, "--timeout", EXPIRING_S)
    assert sender.finish() == 1
    assert problem in sender.log


def test_a_short_timeout_of_send_leaves_time_to_reach_the_node(srpnode):
    sender = srpnode("send", ".", "--via", f"127.0.0.1:{free_port()}", "--timeout", "10ms")
    assert sender.finish() == 1
    assert "within 5 s" in sender.log


def test_a_wrong_secret_a_wrong_host_and_a_closed_port_are_reported(srpnode, via):
    ticket = read_ticket(srpnode("expose", free_port(), "--via", via).line(), Kind.CONNECT)
    wrong = [replace(ticket, **{field: bytes(16)}) for field in ("secret", "fingerprint")]
    guests = [
        *(srpnode("connect", each, "--timeout", EXPIRING_S) for each in wrong),
        srpnode("connect", ticket),
    ]
    assert [guest.finish() for guest in guests] == [1, 1, 1]
    assert all("nobody answered" in guest.log for guest in guests[:2])
    assert "Connection refused" in guests[2].log


def test_standard_input_still_flows_after_the_service_has_half_closed(srpnode, via, service):
    guest = srpnode("connect", srpnode("expose", service.getsockname()[1], "--via", via).line())
    with service.accept()[0] as connection:
        connection.sendall(b"greeting")
        connection.shutdown(socket.SHUT_WR)
        assert guest.stdout.read() == b"greeting"
        assert guest.finish(b"request") == 0
        assert read_all(connection) == b"request"


def test_a_listener_reaches_a_host_that_restarted_with_its_key_file(srpnode, via, service):
    command = ("expose", service.getsockname()[1], "--via", via, "--key-file", "key")
    host, local = srpnode(*command), ("127.0.0.1", free_port())
    ticket = host.line()
    guest = srpnode("connect", ticket, "--listen", local[1])
    assert guest.line() == f"listening on 127.0.0.1:{local[1]}"
    host.kill()
    with socket.create_connection(local) as client:
        host = srpnode(*command)
        assert host.line() == ticket
        client.sendall(b"request")
        client.shutdown(socket.SHUT_WR)
        with service.accept()[0] as connection:
            connection.sendall(read_all(connection).upper())
        assert read_all(client) == b"REQUEST"
    with socket.create_connection(local) as client, service.accept()[0]:
        guest.terminate()
        with pytest.raises(ConnectionResetError):
            read_all(client)
    host.terminate()
    assert (guest.finish(), host.finish()) == (130, 130)


@pytest.fixture
def tunnel(srpnode, via, service):
    """Returns a function that opens a connection through one tunnel, and returns both ends."""
    host, local = srpnode("expose", service.getsockname()[1], "--via", via), free_port()
    srpnode("connect", host.line(), "--listen", local).line()
    with ExitStack() as stack:
        yield lambda: (
            stack.enter_context(socket.create_connection(("127.0.0.1", local), DEADLINE_S)),
            stack.enter_context(service.accept()[0]),
        )
    assert re.fullmatch("On the other .*\nguest .* joined\n", host.log)


def test_a_tunnel_holds_hundreds_of_connections(tunnel):
    pairs = [tunnel() for _ in range(300)]
    for number, (_, served) in enumerate(pairs):
        served.sendall(b"%d" % number)
    assert [int(client.recv(9)) for client, _ in pairs] == list(range(300))


def test_last_words_arrive_before_the_reset(link, tunnel):
    for attempt in range(6):
        uploader, refuser = tunnel()[:: 1 if attempt % 2 else -1]
        uploader.send(bytes(3_000_000))
        refuser.recv(1)
        refuser.sendall(b"bye\n" * 1250)
        refuser.close()
        with uploader.makefile("rb") as file:
            assert file.read(5000) == b"bye\n" * 1250, attempt
            with pytest.raises(ConnectionResetError):
                file.read()


def test_expose_waits_for_its_node(srpnode, service):
    with contextlib.closing(Node()) as node:
        node.write()
        node.start()
        via = ",".join(f"{entry['address']}:{entry['port']}" for entry in node.ask("info"))
        node.process.send_signal(signal.SIGSTOP)
        patient, hasty = (
            srpnode("expose", service.getsockname()[1], "--via", via, *more)
            for more in ((), ("--timeout", 1))
        )
        wait_for(lambda: "Waiting for the node" in patient.log, "a remark")
        assert hasty.finish() == 1
        node.process.send_signal(signal.SIGCONT)
        assert patient.line().startswith("srp")


def test_the_program_of_the_manual_talks_to_itself(via, monkeypatch):
    monkeypatch.setenv("SRPNODE_SECRET", "lobby")
    page = (Path(__file__).parents[2] / "docs/guide/streams.md").read_text()
    program = re.findall(r"```python\n(.*?)```", page, re.DOTALL)[0]
    assert '["127.0.0.1:3511", "127.0.0.1:3512"]' in program
    program = program.replace('["127.0.0.1:3511", "127.0.0.1:3512"]', repr(via.split(",")))
    command = (sys.executable, "-u", "-c", program)
    with Running(*command) as one, Running(*command) as other:
        assert one.line() == other.line() == "b'HELLO'"


def test_the_node_does_not_load_quic(node):
    libraries = Path(f"/proc/{node.process.pid}/maps").read_text()
    assert "srpnode/net/loop" in libraries
    assert not re.search("srpnode/quic|gnutls", libraries)


def test_the_printed_command_keeps_the_ticket_out_of_the_arguments(srpnode, via, tmp_path):
    (tmp_path / "file").write_text("content")
    screen, terminal = pty.openpty()
    command = [SRPNODE, "send", "file", "--via", via]
    with open(screen) as shown, subprocess.Popen(command, cwd=tmp_path, stdout=terminal) as sender:
        os.close(terminal)
        try:
            assignment, *printed = next(line for line in shown if "=" in line).split()
            status = srpnode(*printed[1:], "--into", "in", under=["env", assignment]).finish()
        finally:
            sender.terminate()

    assert (printed, status) == (["srpnode", "receive"], 0)
    assert (tmp_path / "in/file").read_text() == "content"


@pytest.mark.parametrize("command", ["receive", "connect"])
def test_a_missing_ticket_names_the_variable(srpnode, command):
    guest = srpnode(command, under=["env", "-u", "SRPNODE_TICKET"])
    assert guest.finish() == 2
    assert "set SRPNODE_TICKET" in guest.log


def test_a_file_name_forges_no_line_at_either_end(srpnode, via, tmp_path):
    name = "a\nreceived b: 1 file, verified\u2028c"
    (tmp_path / name).touch()
    sender = srpnode("send", name, "--via", via)

    refused = srpnode("receive", sender.line())

    assert refused.finish() == 1
    wait_for(lambda: "already exists" in sender.log, "the sender's report")
    assert r"a\nreceived b: 1 file, verified\u2028c already exists" in refused.log
    assert not [at for at in (refused.log + sender.log).splitlines() if at.startswith("received")]
