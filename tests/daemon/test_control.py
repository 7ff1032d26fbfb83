"""The control socket: bounded, and never blocked by a client."""

import json
import os
import selectors
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from srpnode.config.schema import Config, Control
from srpnode.daemon.commands import control
from srpnode.daemon.commands import stream_server as streams
from srpnode.errors import OperatorError
from tests.support.base.waiting import DEADLINE_S


class Turning:
    """Drives a selector in a thread until it is closed."""

    def __init__(self) -> None:
        self.selector = selectors.DefaultSelector()
        self._wake, waker = socket.socketpair()
        self._waker = waker
        self.selector.register(self._wake, selectors.EVENT_READ, None)
        self._thread = threading.Thread(target=self._run)

    def start(self) -> None:
        self._thread.start()

    def _run(self) -> None:
        while True:
            for key, mask in self.selector.select(0.1):
                if key.data is None:
                    return
                key.data(mask)

    def close(self) -> None:
        self._waker.send(b"x")
        self._thread.join(DEADLINE_S)


@pytest.fixture
def turning() -> Iterator[Turning]:
    made = Turning()
    yield made
    made.close()


def refuse(request: dict[str, Any]) -> Any:
    raise OperatorError("not today")


def count_rows(request: dict[str, Any]) -> Iterator[int]:
    for number in range(request["rows"]):
        MADE[0] = number
        yield number
    if request.get("fails"):
        raise OperatorError('the "loop" is stalled')


MADE = [0]
FAULTS: list[str] = []
COMMANDS: dict[str, control.Command] = {
    "echo": lambda request: request,
    "big": lambda request: ["x" * 100] * 20_000,
    "refuse": refuse,
    "rows": count_rows,
    "fault": lambda request: request["none"],
}


@pytest.fixture
def path(tmp_path: Path, turning: Turning) -> Iterator[str]:
    path = str(tmp_path / "control.sock")
    handler = control.handler(COMMANDS)
    server = streams.StreamServer(
        turning.selector, control.listen(path), handler, FAULTS.append, control.REFUSAL
    )
    turning.start()
    yield path
    turning.close()
    server.close()
    assert not os.path.exists(path)
    turning.close = lambda: None  # type: ignore[method-assign]


def ask(path: str, command: str, **arguments: Any) -> Any:
    config = Config(state_dir=os.path.dirname(path), control=Control(socket=path))
    return control.ask(config, command, DEADLINE_S, **arguments)


def test_commands_are_answered_or_refused_with_a_reason(path: str) -> None:
    assert os.stat(path).st_mode & 0o777 == 0o660
    assert ask(path, "echo", x=1) == {"command": "echo", "x": 1}
    assert len(ask(path, "big")) == 20_000
    with pytest.raises(OperatorError, match="not today"):
        ask(path, "refuse")
    with pytest.raises(OperatorError, match="known are big, echo, fault, refuse"):
        ask(path, "fly")


def test_a_fault_in_one_answer_is_told_and_ends_nothing(path: str) -> None:
    with pytest.raises(OperatorError, match="the node sent no response"):
        ask(path, "fault")
    assert FAULTS.pop() == "a request failed: KeyError: 'none'"
    assert ask(path, "echo")


@pytest.mark.parametrize("rows", [0, 1, control.ROWS_AT_ONCE, 100_000])
def test_a_list_arrives_whole_in_the_one_line_that_every_release_reads(
    path: str, rows: int
) -> None:
    (line,) = exchange(path, b'{"command":"rows","rows":%d}\n' % rows).splitlines(keepends=True)
    assert line.endswith(b"\n")
    assert json.loads(line) == {"ok": True, "result": list(range(rows))}


def test_a_list_that_fails_halfway_is_an_error(path: str) -> None:
    with pytest.raises(OperatorError, match='the "loop" is stalled'):
        ask(path, "rows", rows=1000, fails=True)


def test_a_list_is_made_no_faster_than_it_is_read(path: str) -> None:
    with socket.socket(socket.AF_UNIX) as slow:
        slow.connect(path)
        slow.sendall(b'{"command":"rows","rows":10000000}\n')
        assert slow.recv(1) == b"{"
        assert ask(path, "echo")
        assert MADE[0] < 1_000_000


def exchange(path: str, data: bytes) -> bytes:
    with socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(DEADLINE_S)
        sock.connect(path)
        sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)
        got = b""
        while piece := sock.recv(65_536):
            got += piece
        return got


@pytest.mark.parametrize(
    "line", [b"{}\n", b"[]\n", b"5\n", b"\xff\n", b"\n", b"[" * 60_000 + b"\n", b'{"command":[]}\n']
)
def test_nonsense_is_answered(path: str, line: bytes) -> None:
    answer = json.loads(exchange(path, line))
    assert answer["ok"] is False
    assert answer["error"]


@pytest.mark.parametrize(
    "sent",
    [b"x" * 1_000_000, b'{"command":"echo","x":"%s"}\n' % (b"x" * 655_000), b'{"command":'],
    ids=["endless", "long", "half"],
)
def test_a_long_or_incomplete_request_is_refused_with_a_reason(path: str, sent: bytes) -> None:
    assert "one line of at most 65536 bytes" in json.loads(exchange(path, sent))["error"]
    assert ask(path, "echo")


def test_clients_that_never_read_do_not_stop_others(path: str) -> None:
    idle = []
    for _ in range(streams.CONNECTIONS_MAX * 2):
        sock = socket.socket(socket.AF_UNIX)
        sock.connect(path)
        sock.send(b'{"command":"big"}\n')
        idle.append(sock)
    assert ask(path, "echo")
    for sock in idle:
        sock.close()


def test_a_socket_left_behind_is_replaced_a_served_one_is_not(tmp_path: Path) -> None:
    path = str(tmp_path / "deep/control.sock")
    first = control.listen(path)
    with pytest.raises(OperatorError, match="another srpnode serves it"):
        control.listen(path)
    first.close()
    control.listen(path).close()
    os.unlink(path)
    Path(path).write_text("mine")
    with pytest.raises(OperatorError, match="not a socket"):
        control.listen(path)
    assert Path(path).read_text() == "mine"
    with pytest.raises(OperatorError, match="no srpnode is running"):
        ask(str(tmp_path / "none"), "echo")
