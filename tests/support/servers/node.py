"""A running node for tests: the real command on loopback, with its own configuration and state."""

import contextlib
import http.client
import json
import queue
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from srpnode.cli.reload import await_parts
from srpnode.config.load import load
from srpnode.peer.transport.probe import Ping
from tests.support.base import replay, waiting
from tests.support.base.ports import free_ports
from tests.support.servers.command import EXECUTABLE, clean_environment, query, srpnode

DEADLINE_S = waiting.DEADLINE_S
RESEND_S = 2.0


class Node:
    """`srpnode run -c FILE`; close() ends it, whatever state it is in."""

    def __init__(self) -> None:
        self.directory = Path(
            tempfile.mkdtemp(prefix="srpnode-")
        )  # short: a control socket's path is limited
        self.ports = free_ports(5)
        self.file = self.directory / "srpnode.toml"
        self.process: subprocess.Popen[str] | None = None
        self.lines: list[str] = []
        self._said: queue.SimpleQueue[str | None] = queue.SimpleQueue()

    def write(self, *extra: str, top: str = "", log: str = "") -> None:
        """Writes the configuration: two identities on loopback, `extra` lines behind it."""
        a, b, a_probe, b_probe, page = self.ports
        text = [f'state_dir = "{self.directory}/state"', top]
        for port, probe in ((a, a_probe), (b, b_probe)):
            text += [
                "[[listen]]",
                'address = "127.0.0.1"',
                f"port = {port}",
                f"probe_port = {probe}",
            ]
        text += [
            "[metrics]",
            f'listen = "127.0.0.1:{page}"',
            "[control]",
            f'socket = "{self.directory}/control.sock"',
        ]
        self.file.write_text("\n".join([*text, *extra]) + "\n")

    def command(self, *words: str) -> list[str]:
        """The command line of srpnode."""
        return [EXECUTABLE, *words]

    def start(
        self,
        *,
        inside: str = "",
        through: Sequence[str] = (),
        fds: Sequence[int] = (),
        environment: Mapping[str, str] | None = None,
        web: bool = False,
    ) -> None:
        """Starts the process; returns when it says that it serves.

        inside: a network namespace. through: words before the command. fds: descriptors that stay
        open in it. web: also runs the gateway and the HTTP service, as children of the node.
        """
        prefix = ["ip", "netns", "exec", inside] if inside else [*through]
        options = ["--web"] if web else []
        self.process = subprocess.Popen(
            [*prefix, *self.command("run", "-c", str(self.file), *options)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            pass_fds=fds,
            env={**clean_environment(), **(environment or {})},
        )
        self._said = queue.SimpleQueue()  # a process that was killed may still be read from
        threading.Thread(target=self._read, args=(self.process, self._said), daemon=True).start()
        # The children log that they are ready too, before or after the node.
        self.wait_for(" listens at UDP " if web else " ready: ")

    @staticmethod
    def _read(process: "subprocess.Popen[str]", said: "queue.SimpleQueue[str | None]") -> None:
        assert process.stdout is not None
        for line in process.stdout:
            replay.lines.append(line.rstrip("\n"))
            said.put(line.rstrip("\n"))
        said.put(None)

    def wait_for(self, part: str) -> str:
        """The next line that has this part."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                line = self._said.get(timeout=max(deadline - time.monotonic(), 0.01))
            except queue.Empty:
                raise AssertionError(f"no {part!r} in time; it said {self.lines}") from None
            if line is None:
                raise AssertionError(f"the node ended before {part!r}; it said {self.lines}")
            self.lines.append(line)
            if part in line:
                return line

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Sends the signal and waits; the exit status."""
        assert self.process is not None
        self.process.send_signal(number)
        status = self.process.wait(DEADLINE_S)
        self.process = None
        while (line := self._said.get(timeout=DEADLINE_S)) is not None:
            self.lines.append(line)
        return status

    def ask(self, command: str) -> Any:
        """The JSON that `srpnode COMMAND --json` prints.

        To save the start of Python, the command runs only without a node, where `info` still works.
        """
        if self.process is not None and self.process.poll() is None:
            response = self.query(command)
            if command == "reload":
                await_parts(load(str(self.file)).config)
            return response
        done = srpnode(command, "--json", "-c", str(self.file))
        assert done.returncode == 0, (command, done.stderr, self.lines)
        return json.loads(done.stdout)

    def query(self, command: str, **arguments: Any) -> Any:
        """The response on the control socket."""
        return query(self.file, command, **arguments)

    def ping(self, identity: int = 0) -> None:
        """Returns when the identity has answered, and so has handled all earlier datagrams."""
        ping = Ping("127.0.0.1", self.ports[identity])
        with socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.connect((ping.address, ping.port))
            sock.settimeout(RESEND_S)

            def is_answered() -> bool:
                sock.send(ping.datagram)
                try:
                    while not (pong := ping.match(sock.recv(2048))):
                        pass
                except TimeoutError:
                    return False
                return not pong.is_at_quota

            waiting.eventually(is_answered, f"a pong from port {ping.port}")

    def http(self, path: str, method: str = "GET") -> tuple[int, str]:
        """Status and body of a page of the node."""
        client = http.client.HTTPConnection("127.0.0.1", self.ports[4], timeout=DEADLINE_S)
        with contextlib.closing(client):
            client.request(method, path)
            answer = client.getresponse()
            return answer.status, answer.read().decode()

    def close(self) -> None:
        """Ends the process and removes its files."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)
