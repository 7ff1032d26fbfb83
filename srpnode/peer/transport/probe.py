"""The ping client: round trip to an endpoint, its peerId, and our address as it sees us."""

import asyncio
import contextlib
import functools
import secrets
import socket
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

from srpnode.core import addresses, codec, tokens
from srpnode.net.ping import encode_ping
from srpnode.parse import format_endpoint
from srpnode.peer.clock import wall_s
from srpnode.peer.errors import UnreachableError

TRAILER_MARK = b"srp1"  # in the packetId of a pong that tells its time (core/contact/traits.pxd)
ENDPOINT6_BYTES = 18
# A ping of one of these sizes gets a pong of the same size (core/contact/mtu.pxd).
SIZES = (1421, 1392, 1372, 1352, 1332, 1312, 1292, 1272, 1252, 1232, 1000, 548)


@dataclass(frozen=True, slots=True)
class Pong:
    """One answer."""

    address: str
    port: int
    peer_id: str
    nat_type: int | None
    seen_as: str | None  # ADDRESS:PORT
    took_ms: float
    skew_ms: int | None = None  # how far its clock is ahead of ours; None: it does not tell
    is_at_quota: bool = False


class QuotaError(UnreachableError):
    """The node has responded only to say that its quota is used up."""

    def __init__(self, pong: Pong) -> None:
        super().__init__(tokens.EXPLANATIONS["quota"])
        self.pong = pong


class Ping:
    """A ping that is about to be sent, padded to `size` bytes, with further keys."""

    def __init__(self, address: str, port: int, size: int = 0, **keys: Any) -> None:
        self.address = address
        self.port = port
        self._id = secrets.token_hex(6) + (f"{SIZES.index(size):x}" if size in SIZES else "")
        self.datagram = encode_ping(pingId=self._id, **keys).ljust(size, b"\0")
        self._started_s = time.perf_counter()

    def match(self, datagram: bytes) -> Pong | None:
        """The answer, if this datagram that has just arrived is one."""
        took_s = time.perf_counter() - self._started_s
        try:
            frame = codec.decode(datagram)
            if frame["type"] != codec.PONG:  # the peer pings us too
                return None
            pong: dict[str, Any] = dict(codec.read_message(datagram))
        except codec.Malformed:
            return None
        is_at_quota = pong.get("rejected") is True and frame["usr3"] == self._id.encode()
        if pong.get("pingId") != self._id and not is_at_quota:
            return None
        clock_ms = read_clock_ms(frame["packet_id"])
        halfway_ms = round(1000 * (wall_s() - took_s / 2))
        return Pong(
            self.address,
            self.port,
            str(pong["responderPeerId"]),
            pong.get("natType"),
            _seen_as(frame["usr2"], pong),
            round(1000 * took_s, 3),
            None if clock_ms is None else clock_ms - halfway_ms,
            is_at_quota,
        )


class Probe(asyncio.DatagramProtocol):
    """A socket that pings one endpoint; see opened()."""

    def __init__(self) -> None:
        self._answer: asyncio.Future[Pong] = asyncio.Future()
        self._ping: Ping | None = None

    def connection_made(self, transport: Any) -> None:
        """Called by asyncio."""
        self._transport = transport
        self.address, self.port = transport.get_extra_info("peername")[:2]

    def datagram_received(self, data: bytes, _source: Any) -> None:
        """Called by asyncio."""
        if self._ping and not self._answer.done() and (pong := self._ping.match(data)):
            self._answer.set_result(pong)

    def error_received(self, error: Exception) -> None:
        """Called by asyncio: nobody listens there, or there is no way to it."""
        if not self._answer.done():
            self._answer.set_exception(error)

    async def ping(self, timeout_s: float, size: int = 0, **keys: Any) -> Pong:
        """Sends one ping, padded to `size` bytes, with further keys. Raises UnreachableError."""
        self._answer = asyncio.Future()
        self._ping = Ping(self.address, self.port, size, **keys)
        self._transport.sendto(self._ping.datagram)
        try:
            async with asyncio.timeout(timeout_s):
                pong = await self._answer
        except TimeoutError:
            raise UnreachableError(f"no answer in {timeout_s:g} s") from None
        except OSError as error:
            raise UnreachableError(f"{self.address}:{self.port}: {error.strerror}") from error
        if pong.is_at_quota:
            raise QuotaError(pong)
        return pong

    async def carries(self, size: int, timeout_s: float, tries: int = 1) -> bool:
        """Whether a ping of this size is answered."""
        for _ in range(tries):
            with contextlib.suppress(UnreachableError):
                await self.ping(timeout_s, size)
                return True
        return False


def read_clock_ms(packet_id: bytes) -> int | None:
    """The wall clock of a pong's sender."""
    has_trailer = len(packet_id) == 32 and packet_id[20:24] == TRAILER_MARK
    return int.from_bytes(packet_id[26:]) if has_trailer else None


def _seen_as(endpoint6: bytes, pong: dict[str, Any]) -> str | None:
    if len(endpoint6) == ENDPOINT6_BYTES:
        return format_endpoint(addresses.unpack(endpoint6[:16]), int.from_bytes(endpoint6[16:]))
    return f"{pong['address']}:{pong['port']}" if "address" in pong and "port" in pong else None


@contextlib.asynccontextmanager
async def opened(host: str, port: int, local: str = "0.0.0.0") -> AsyncIterator[Probe]:
    """A probe of that endpoint, over IPv4 if it has a route. Raises UnreachableError."""
    connect = functools.partial(
        asyncio.get_running_loop().create_datagram_endpoint, Probe, remote_addr=(host, port)
    )
    try:
        transport, probe = await connect(local_addr=(local, 0), family=socket.AF_INET)
    except (OSError, UnicodeError) as error:
        try:
            transport, probe = await connect(family=socket.AF_INET6)
        except (OSError, UnicodeError) as error6:
            reason = error6 if ":" in host else error
            raise UnreachableError(f"{host}: {reason}: check the name") from None
    try:
        yield probe
    finally:
        transport.close()
