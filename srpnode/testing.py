"""A private node on loopback for the tests of an application. It needs no root.

with private_server() as server:
    room = srpnode.sync.join(server.url, "test", secret)

async with private_node() as node:
    alice, bob = await node.network(), await node.network()
"""

import asyncio
import contextlib
import errno
import itertools
import os
import secrets
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from srpnode import parse
from srpnode.config import load, write
from srpnode.errors import OperatorError, require_linux
from srpnode.peer.crypto import Encryption
from srpnode.peer.errors import DeliveryError, NetworkError
from srpnode.peer.network import Network, network

require_linux("srpnode.testing")

LOOPBACK = "127.0.0.1"
# Above Linux's default ephemeral ports, which a client could get while the node is not running.
PORTS = range(61_000, 65_536)
CLUSTER = "test"
WITH_HISTORY = 'application = [{name = "test", history = "1d"}]'
POLL_S = 0.02
CLOSE_S = 1.0  # for a client to flush at the end of a test
READY_LINES = {"run": " ready: ", "http": " serves HTTP at "}  # by command


class PrivateNode:
    """A node in a process of its own. Made by private_node().

    If an application has history, the HTTP service runs too.

    peers        the value for the `peers` option of a client
    url          of the HTTP service, for join()
    config_file  for commands such as `srpnode status -c FILE`
    """

    def __init__(self, file: Path, config: str, timeout_s: float, has_http: bool) -> None:
        folder = file.parent
        self.config_file = file
        self._log_file = folder / "log"
        self._timeout_s = timeout_s
        self._processes: list[asyncio.subprocess.Process] = []
        self._clients: list[Network] = []
        (folder / "srpnode.toml.d").mkdir()
        (folder / "srpnode.toml.d/config.toml").write_text(config, "utf-8")
        try:
            loaded = load.load(str(self.config_file)).config
        except OperatorError as error:
            raise NetworkError(f"the private node did not start: {error}") from None
        self._commands = ["run"]
        self.peers = [f"{LOOPBACK}:{listen.port}" for listen in loaded.listen]
        self.url = f"http://{loaded.http.listen}"
        if has_http or any(application.history != "off" for application in loaded.application):
            self._commands.append("http")
            self.peers = [self.url]

    @property
    def log(self) -> str:
        """What the node has logged since its last start."""
        return self._log_file.read_text(errors="replace")

    async def network(self, **options: Any) -> Network:
        """Returns a ready client, which is closed with the node.

        It takes the options of srpnode.network(). The default cluster is that of the text "test".
        """
        defaults: dict[str, Any] = {
            "cluster_id": Encryption.create_cluster_id(CLUSTER),
            "peers": self.peers,
            "address": LOOPBACK,
            "timeout_s": self._timeout_s,
        }
        options = defaults | options
        client = await network(**options)
        self._clients.append(client)
        await client.ready(self._timeout_s)
        return client

    async def start(self) -> None:
        """Starts a stopped node with the same keys and ports. Raises NetworkError."""
        if self._processes:
            return
        self._log_file.write_bytes(b"")
        for command in self._commands:
            if not await self._launch(command):
                await self.stop()
                reason = self.log.strip() or "raise timeout_s"
                raise NetworkError(f"the private node did not start: {reason}")

    async def _launch(self, command: str) -> bool:
        """Starts a process. Returns whether it has become ready."""
        words = [sys.executable, "-m", __name__, command, "-c", str(self.config_file)]
        # Under systemd, these would send the node's log and notifications to the test's service.
        environment = os.environ | {"JOURNAL_STREAM": "", "NOTIFY_SOCKET": ""}
        with self._log_file.open("ab") as log:
            process = await asyncio.create_subprocess_exec(
                *words, stdin=asyncio.subprocess.PIPE, stdout=log, stderr=log, env=environment
            )
        self._processes.append(process)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._timeout_s):
                while process.returncode is None:
                    if READY_LINES[command] in self.log:
                        return True
                    await asyncio.sleep(POLL_S)
        return False

    async def stop(self) -> None:
        """Stops the node, to test an outage. It loses its cache, but keeps its history."""
        processes, self._processes = self._processes, []
        await asyncio.gather(*map(_end, processes))

    async def aclose(self) -> None:
        """Closes the clients, then stops the node.

        :meta private:
        """

        async def close(client: Network) -> None:
            with contextlib.suppress(DeliveryError):  # a test may end during an outage
                await client.close(CLOSE_S)

        try:
            await asyncio.gather(*map(close, self._clients))
        finally:
            await self.stop()


@contextlib.asynccontextmanager
async def private_node(
    config: str = "", *, timeout_s: float | str = 30.0
) -> AsyncIterator[PrivateNode]:
    """Runs a node on free loopback ports, and removes its files afterwards.

    `config` is TOML as in srpnode.toml. Raises NetworkError with the node's own message.
    """
    with _prepare(config, timeout_s, has_http=False) as node:
        async with contextlib.aclosing(node):
            await node.start()
            yield node


class PrivateServer:
    """A node and its HTTP service, for tests with or without asyncio. Made by private_server().

    url          the first argument of join()
    config_file  for commands such as `srpnode status -c FILE`
    """

    def __init__(self, node: PrivateNode, run: Callable[[Coroutine[Any, Any, None]], None]) -> None:
        self.url = node.url
        self.config_file = node.config_file
        self._node = node
        self._run = run

    @property
    def log(self) -> str:
        """What the server has logged since its last start."""
        return self._node.log

    def start(self) -> None:
        """Starts a stopped server with the same keys and ports. Raises NetworkError."""
        self._run(self._node.start())

    def stop(self) -> None:
        """Stops the server, to test an outage. It keeps its history."""
        self._run(self._node.stop())


@contextlib.contextmanager
def private_server(
    config: str = WITH_HISTORY, *, timeout_s: float | str = 30.0
) -> Iterator[PrivateServer]:
    """Like private_node(), but without `await`. By default, the application "test" has history."""
    with (
        _prepare(config, timeout_s, has_http=True) as node,
        contextlib.closing(asyncio.new_event_loop()) as loop,
        ThreadPoolExecutor(1) as thread,  # the caller's thread may run an event loop of its own
    ):
        server = PrivateServer(
            node, lambda work: thread.submit(loop.run_until_complete, work).result()
        )
        try:
            server.start()
            yield server
        finally:
            server.stop()


async def _end(process: asyncio.subprocess.Process) -> None:
    assert process.stdin is not None
    process.stdin.close()
    await process.wait()


@contextlib.contextmanager
def _claim_port() -> Iterator[int]:
    """Yields a free port, which no other private node takes while ours starts or is stopped."""
    first = secrets.randbelow(len(PORTS))
    for port in itertools.chain(PORTS[first:], PORTS[:first]):
        with socket.socket(socket.AF_UNIX) as claim:
            try:
                claim.bind(f"\0srpnode.testing {port}")
                for kind in socket.SOCK_DGRAM, socket.SOCK_STREAM:
                    with socket.socket(type=kind) as probe:
                        probe.bind((LOOPBACK, port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                yield port
                return
    raise NetworkError(f"all ports from {PORTS[0]} on are taken: end some private nodes")


@contextlib.contextmanager
def _prepare(config: str, timeout_s: float | str, has_http: bool) -> Iterator[PrivateNode]:
    """Yields a node that is not started yet, and keeps its folder and ports meanwhile."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="srpnode-")))

        def find_port() -> int:
            return stack.enter_context(_claim_port())

        settings = {
            "state_dir": str(folder / "state"),
            "listen": [
                {"address": LOOPBACK, "port": find_port(), "probe_port": find_port()} for _ in "ab"
            ],
            "http": {"listen": f"{LOOPBACK}:{find_port()}"},
            "metrics": {"listen": ""},
            "control": {"socket": str(folder / "control.sock")},
        }
        file = folder / "srpnode.toml"
        file.write_text(write.text(settings), "utf-8")
        yield PrivateNode(file, config, parse.seconds(timeout_s, "timeout_s"), has_http)


def _end_with_input() -> None:
    """The kernel closes the pipe even if the test is killed, so no node is left behind."""
    os.read(sys.stdin.fileno(), 1)
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    from srpnode.cli.main import main

    threading.Thread(target=_end_with_input, daemon=True).start()
    sys.exit(main())
