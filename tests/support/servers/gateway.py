"""A node with its gateway for browsers on loopback, and pages that are peers of it."""

from __future__ import annotations

import contextlib
import json
import secrets
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any

from srpnode.core import codec
from tests.support.base.ports import free_port
from tests.support.core.world import Peer, Sent
from tests.support.servers.node import Node
from tests.support.wire.webrtc import TIMEOUT_S, Browser, Datagram, Endpoint

SESSION_PORT = 49_152  # the default range overlaps that of tests/support/base/ports.py


class Gateway(Node):
    """`srpnode web` beside a node, with the same configuration."""

    def __init__(self, node: Node) -> None:
        super().__init__()
        self.node = node
        self.file = node.file
        self.port = free_port()

    def configure(
        self, *, advertise: str = "auto", access: str = "", limits: str = "", **keys: int
    ) -> None:
        """Writes the configuration of both. `access` and `limits` are lines of those sections, and
        `keys` are those of [web].
        """
        self.node.write(
            "[access]",
            access,
            *(["[limits]", limits] if limits else []),
            "[web]",
            f"port = {self.port}",
            f"session_port = {SESSION_PORT}",
            f'state_dir = "{self.directory}"',
            f'status_file = "{self.directory}/web.json"',
            *(f"{name} = {value}" for name, value in keys.items()),
        )
        text = self.file.read_text()
        self.file.write_text(text.replace("[[listen]]", f'[[listen]]\nadvertise = "{advertise}"'))

    def command(self, *words: str) -> list[str]:
        return super().command("web", *words[1:])

    @property
    def at(self) -> Endpoint:
        return "127.0.0.1", self.port

    def count(self, name: str) -> int:
        """One counter, as it is now."""
        file = self.directory / "web.json"
        asked_s = time.time()
        while (status := json.loads(file.read_text()))["time"] < asked_s:
            time.sleep(0.05)
        return int(status["counters"][name])


def new_peer(address: str, port: int, **names: Any) -> Peer:
    """A peer that the node does not know, even if an earlier test has used the same port.

    The node asks a known peer for its proof only with the next keep-alive.
    """
    names.setdefault("peer_id", secrets.token_bytes(32))
    return Peer(address, port, **names)


class Member:
    """A peer of the node, whatever way its datagrams take."""

    peer: Peer

    def send(self, to: Endpoint, data: bytes) -> None:
        raise NotImplementedError

    def receive(self, timeout_s: float = TIMEOUT_S) -> Datagram:
        """The next datagram. Raises TimeoutError."""
        raise NotImplementedError

    def received(self, quiet_s: float = 0.3) -> list[bytes]:
        """What comes before it is quiet. Shows what does not come: for the rest, wait."""
        got = []
        with contextlib.suppress(TimeoutError):
            while True:
                got.append(self.receive(quiet_s)[1])
        return got

    def join_at(self, node: Endpoint) -> None:
        """Proves its endpoint to the node, and becomes a member of its cluster there."""
        self.send(node, self.peer.connection_ping())
        source, ping = self.await_type(codec.PING)
        self.send(source, self.peer.pong(Sent(ping, source, "", 0)))
        self.send(node, self.peer.join())

    def await_type(self, wanted: int) -> Datagram:
        """The next datagram of a type."""
        while (datagram := self.receive())[1][4] != wanted:
            pass
        return datagram

    def await_data(self, wanted: bytes) -> Endpoint:
        """Waits until this arrives; its source."""
        while (datagram := self.receive())[1] != wanted:
            pass
        return datagram[0]

    def await_intro(self) -> Endpoint:
        """The endpoint of the next peer that the node introduces."""
        message = codec.read_message(self.await_type(codec.INTRO)[1])
        return message["address"], message["port"]


class Page(Browser, Member):
    """A browser with an SRP peer in it."""

    def join(self, **names: Any) -> None:
        """Dials, and becomes a member of a cluster at the first node."""
        self.dial()
        self.peer = new_peer(self.greeting["address"], self.greeting["port"], nat_type=15, **names)
        self.join_at(tuple(self.greeting["nodes"][0]))

    @contextlib.contextmanager
    def awake(self) -> Iterator[None]:
        """Answers heartbeats in the background, because the gateway ends silent sessions."""
        has_ended = threading.Event()

        def serve() -> None:
            while not has_ended.is_set():
                with contextlib.suppress(TimeoutError):
                    self.read_chunks(0.1)

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()


class Outside(Member):
    """A peer with a UDP socket of its own."""

    def __init__(self, node: Endpoint, address: str = "") -> None:
        self.node = node
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((address or node[0], 0))

    def __enter__(self) -> Outside:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def join(self, **names: Any) -> None:
        """Becomes a member of a cluster at the node."""
        self.peer = new_peer(*self.socket.getsockname(), **names)
        self.join_at(self.node)

    def send(self, to: Endpoint, data: bytes) -> None:
        self.socket.sendto(data, to)

    def send_paced(self, to: Endpoint, datagrams: list[bytes]) -> None:
        """Sends slowly enough for the receive buffer of a session."""
        for data in datagrams:
            self.send(to, data)
            time.sleep(0.001)

    def receive(self, timeout_s: float = TIMEOUT_S) -> Datagram:
        self.socket.settimeout(timeout_s)
        data, source = self.socket.recvfrom(2048)
        return source, data
