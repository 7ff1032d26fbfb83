"""Opens a session at a gateway, over TCP or a WebSocket. The driver then carries its data."""

import asyncio
import contextlib
import json
import socket
import struct
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from srpnode.net.system import system
from srpnode.parse import format_endpoint
from srpnode.peer.errors import ServiceError, UnreachableError
from srpnode.peer.options import TIMEOUT_S
from srpnode.peer.transport import find
from srpnode.peer.transport.probe import Ping, Pong
from srpnode.peer.transport.pump import Pump
from srpnode.peer.transport.service import Service

DIAL_S = 5.0  # for one address, after the lookup
STAGGER_S = 0.25  # between attempts at several ports and hosts (RFC 8305)
TCP_HEAD_START_S = 0.6  # before the first WebSocket
GATEWAY = ("0.0.0.0", 0)
HELLO = b"+"
REFUSAL = b"!"
ENDPOINT = struct.Struct("!4sH")


class Target(NamedTuple):
    """Where a gateway may listen: at a TCP port, or behind the service whose URL is `host`."""

    host: str
    port: int
    service: Service | None = None

    @property
    def transport(self) -> str:
        """As Network.transport names it."""
        return "websocket" if self.service else "tcp"

    def __str__(self) -> str:
        return "WebSocket" if self.service else format_endpoint(self.host, self.port)


class Tunnel:
    """A session whose nodes have answered.

    endpoint    ours at the gateway
    label       gets this endpoint back in a later session
    pongs       of the nodes of that server
    """

    def __init__(self, target: Target, connection: socket.socket) -> None:
        self.target = target
        self.socket = connection
        self.endpoint = GATEWAY
        self.label = ""
        self.pongs: list[Pong] = []

    def is_open(self) -> bool:
        return system.is_open(self.socket)

    async def shake_hands(self, label: str) -> None:
        """Raises OSError."""
        await self._send(GATEWAY, HELLO + label.encode())
        message = await self._receive()
        if message == REFUSAL:
            raise ConnectionError("the gateway has reached a session limit")
        try:
            greeting = json.loads(message)
            self.endpoint = (greeting["address"], greeting["port"])
            self.label = str(greeting["label"])
            _pack(self.endpoint)
            # Without isProbe a node asks for our token, before the core knows that it may show it.
            pings = [Ping(address, port, isProbe=True) for address, port in greeting["nodes"]]
            for ping in pings:
                await self._send((ping.address, ping.port), ping.datagram)
        except (ValueError, KeyError, TypeError, RecursionError, struct.error):
            raise ConnectionError("not a gateway") from None
        while len(self.pongs) < max(len(pings), 1):
            datagram = await self._receive()
            self.pongs += [pong for ping in pings if (pong := ping.match(datagram))]

    async def _send(self, to: tuple[str, int], data: bytes) -> None:
        frame = _pack(to) + data
        await asyncio.get_running_loop().sock_sendall(self.socket, len(frame).to_bytes(2) + frame)

    async def _receive(self) -> bytes:
        frame = await self._read(int.from_bytes(await self._read(2)))
        return frame[ENDPOINT.size :]

    async def _read(self, size: int) -> bytes:
        """Never reads ahead, because the core's thread continues at the next frame."""
        data = b""
        await asyncio.sleep(0)  # a flood must not keep the timeout from firing
        while len(data) < size:
            part = await asyncio.get_running_loop().sock_recv(self.socket, size - len(data))
            if not part:
                raise ConnectionError("the server closed the connection")
            data += part
        return data


def _pack(endpoint: tuple[str, int]) -> bytes:
    return ENDPOINT.pack(socket.inet_pton(socket.AF_INET, endpoint[0]), endpoint[1])


def targets_of(entries: Iterable[find.Entry], services: Iterable[Service] = ()) -> list[Target]:
    targets = (Target(host, port) for at in entries for port in at.tcp_ports for host in at.hosts)
    return [*dict.fromkeys(targets), *(Target(each.url, 0, each) for each in services)]


async def dial(
    targets: list[Target], labels: Mapping[Target, str], local: str = "0.0.0.0"
) -> Tunnel:
    """The first tunnel that opens, from a local address. Raises UnreachableError."""
    opened: list[Tunnel] = []
    problems = dict.fromkeys(targets, "no answer")
    direct = [target for target in targets if not target.service]
    services = [target for target in targets if target.service]

    async def try_service(target: Target, position: int) -> None:
        await asyncio.sleep(position * STAGGER_S + (TCP_HEAD_START_S if direct else 0))
        try:
            opened.append(await _connect_websocket(target, labels.get(target, ""), local))
            deadline.reschedule(0)
        except (ServiceError, OSError) as error:
            problems[target] = str(error)

    async def try_address(target: Target, address: str, position: int) -> None:
        await asyncio.sleep(position * STAGGER_S)
        try:
            async with asyncio.timeout(DIAL_S):
                opened.append(await _connect(target, address, labels.get(target, ""), local))
            deadline.reschedule(0)
        except TimeoutError:
            pass
        except OSError as error:
            problems[target] = system.describe(error) if error.errno else str(error)

    async def try_target(target: Target, position: int) -> None:
        try:
            addresses = enumerate(await find.routable(target.host), position)
        except (OSError, UnicodeError) as error:
            problems[target] = str(error)
        else:
            await asyncio.gather(*(try_address(target, each, i) for i, each in addresses))

    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S + len(targets) * STAGGER_S) as deadline:
                await asyncio.gather(
                    *(try_target(each, i) for i, each in enumerate(direct)),
                    *(try_service(each, i) for i, each in enumerate(services)),
                )
        if opened:
            return opened.pop(0)
    finally:
        for spare in opened:
            spare.socket.close()
    raise UnreachableError(", ".join(f"{target} ({text})" for target, text in problems.items()))


async def _connect(target: Target, address: str, label: str, local: str) -> Tunnel:
    with contextlib.ExitStack() as undo:
        connection = undo.enter_context(
            socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        )
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        system.limit_unsent(connection)
        if local != "0.0.0.0":
            connection.bind((local, 0))
        await asyncio.get_running_loop().sock_connect(connection, (address, target.port))
        tunnel = Tunnel(target, connection)
        await tunnel.shake_hands(label)
        undo.pop_all()
        return tunnel


async def _connect_websocket(target: Target, label: str, local: str) -> Tunnel:
    service = target.service
    assert service is not None
    pump = Pump(service.url, local)
    with contextlib.ExitStack() as undo:
        tunnel = Tunnel(target, undo.enter_context(pump.socket))
        try:
            await tunnel.shake_hands(label)
        except OSError as error:
            text = f"{service.url}: {error}; try again later"
            service.tunnel_error = pump.error or ServiceError(text, "unavailable")
            raise service.tunnel_error from None
        service.tunnel_error = None
        undo.pop_all()
        return tunnel
