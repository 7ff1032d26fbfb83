"""Scripted users of socket-relay.js on real UDP sockets, light enough for thousands in one process.

Each has a loopback address of its own. It sends the module's requests, with the module's window and
timeouts, but it neither encrypts nor talks to other members. An OldUser has the last release's
module.
"""

import asyncio
import os
import random
import socket
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from srpnode.archive import lookups, packets
from srpnode.core import codec
from tests.support.core.polls import encode_poll
from tests.support.core.socket_users import (
    AWAITS_COMMIT,
    EVENT_BYTES,
    MODULE_MARKS,
    OUTBOX_LIST_LABEL,
)
from tests.support.core.walks import (
    LISTING_HEAD,
    LISTING_TIMES,
    OMITS_PAYLOADS,
    REQUEST_LABEL,
    WINDOW_PACKETS,
)
from tests.support.core.world import Peer

CLUSTER = bytes(range(32))
HOST = "127.0.0.1"
KIND_AT = 4
TOKEN_BYTES = 6  # each response begins with these first bytes of its request
ID_BYTES = 8  # in a listing
REQUEST = struct.Struct(">8sQQIIB")  # token, cursor, wanted, cookie, since, flags
OMITS_IDS = 8
TICK_S = 1.0
FIRST_TIMEOUT_S = 1.2
LEAST_TIMEOUT_S = 0.4
TIMEOUT_GROWTH = 1.5
TIMEOUT_MAX_S = 8.0
JITTER = 0.5
OLD_TIMEOUTS_MAX = 6  # in a row; then the next heartbeat tries again
HEARTBEAT_S = 30


class Attempt(NamedTuple):
    """One request for a page."""

    sent_s: float
    wanted: int
    is_brief: bool  # its listing has no IDs


def make_event(room: bytes) -> bytes:
    return codec.encode(
        codec.PUBLISH,
        hops=1,
        packet_id=os.urandom(32),
        cluster_id=CLUSTER,
        subcluster_id=room,
        usr1=bytes(32),
        message=os.urandom(EVENT_BYTES),
    )


class User:
    """ports: those of the node's identities. on_event: is called once for each packet"""

    FLAGS = OMITS_PAYLOADS  # of each request

    def __init__(self, number: int, ports: Sequence[int], on_event: Callable[[], None]) -> None:
        self._ports = ports
        self._on_event = on_event
        self._loop = asyncio.get_running_loop()
        self._socket = socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.bind((f"127.{1 + number // 256}.{number % 256}.1", 0))
        address, port = self._socket.getsockname()
        self._peer = Peer(address, port, cluster=CLUSTER, nat_type=7)
        self._loop.add_reader(self._socket, self._receive)
        self._cookies: dict[int, int] = {}  # by port
        self._validated: set[int] = set()  # the node's ports to which we have sent a pong
        self._responses: dict[bytes, asyncio.Future[bytes]] = {}  # by token
        self.known: set[bytes] = set()  # the IDs of its packets, as listings have them
        self._cursors: dict[bytes, int] = {}  # by room
        self._walks = 0
        self._round_trip_s = 0.0
        self._started_s = self._loop.time()

    def close(self) -> None:
        self._loop.remove_reader(self._socket)
        self._socket.close()

    def _send(self, data: bytes, port: int) -> None:
        self._socket.sendto(data, (HOST, port))

    def _receive(self) -> None:
        with suppress(BlockingIOError):
            while True:
                data, (_, port) = self._socket.recvfrom(2048)
                self._handle(data, port)

    def _handle(self, data: bytes, port: int) -> None:
        kind = data[KIND_AT]
        if kind == codec.PUBLISH:
            short_id = codec.describe(data)[1].to_bytes(ID_BYTES, signed=True)
            if short_id not in self.known:
                self.known.add(short_id)
                self._on_event()
        elif kind == codec.SYNC:
            message = codec.decode(data)["message"]
            self._resolve(message[:TOKEN_BYTES], message)
        elif kind == codec.PING:
            self._pong(codec.read_message(data), port)
        elif kind == codec.PONG and not codec.read_message(data).get("isConnection"):
            self._cookies[port] = codec.decode(data)["clock"]
        if kind in (codec.PING, codec.PONG) and port in self._validated and port in self._cookies:
            self._resolve(port.to_bytes(2), data)

    def _pong(self, ping: dict[str, Any], port: int) -> None:
        pong = {
            "requesterPeerId": ping["requesterPeerId"],
            "responderPeerId": self._peer.peer_id.hex(),
            "pingId": ping["pingId"],
            "isReflection": True,
            "address": HOST,
            "port": port,
        }
        fields: dict[str, Any] = {**MODULE_MARKS, "message": codec.write_message(pong)}
        self._send(codec.encode(codec.PONG, **fields), port)
        self._validated.add(port)

    def _resolve(self, token: bytes, response: bytes) -> None:
        future = self._responses.pop(token, None)
        if future and not future.cancelled():
            future.set_result(response)

    async def _await_response(self, token: bytes, timeout_s: float) -> bytes:
        """Empty after the timeout."""
        future = self._responses[token] = self._loop.create_future()
        timer = self._loop.call_later(timeout_s, self._resolve, token, b"")
        try:
            return await future
        finally:
            timer.cancel()
            self._responses.pop(token, None)

    # --- meeting the node ---

    async def connect(self, rooms: Sequence[bytes]) -> None:
        for port in self._ports:
            while True:
                self._send(self._peer.ping(isReflection=True), port)
                self._send(self._peer.ping(isConnection=True, natType=self._peer.nat_type), port)
                if await self._await_response(port.to_bytes(2), TICK_S):
                    break
        self.join(rooms)

    def keep_alive(self, rooms: Sequence[bytes]) -> None:
        """In its first minutes, the module polls and also joins at each heartbeat."""
        self._send(self._peer.ping(), random.choice(self._ports))
        for port in self._ports:
            self._send(encode_poll(list(rooms), self._cookies[port], CLUSTER), port)
        self.join(rooms)

    def join(self, rooms: Sequence[bytes]) -> None:
        for room in rooms:
            self._peer.subcluster = room
            for port in self._ports:
                self._send(self._peer.join(), port)

    # --- sending ---

    async def publish(self, event: bytes) -> None:
        """Sends it to all identities, and asks the first until that confirms it."""
        for port in random.sample(self._ports, len(self._ports)):
            self._send(event, port)
        self.known.add(packets.read_packet_id(event)[:ID_BYTES])
        token = packets.read_packet_id(event)[:TOKEN_BYTES]
        item = token + await self._await_first_question()
        while True:
            question = codec.encode(codec.SYNC, usr1=OUTBOX_LIST_LABEL, message=item)
            self._send(question, self._ports[0])
            tick_s = self._loop.time() + TICK_S
            response = await self._await_response(token, TICK_S)
            state = int.from_bytes(response[lookups.STATE_AT :])
            if state == lookups.CONFIRMED:
                return
            if state == lookups.LACKING:
                self._send(event, self._ports[0])
            await asyncio.sleep(tick_s - self._loop.time())

    async def _await_first_question(self) -> bytes:
        """Returns the spare byte of the questions."""
        return AWAITS_COMMIT

    # --- catching up ---

    async def walk(self, room: bytes) -> None:
        """Reads a room to its end, from where the last walk has ended."""
        self._walks += 1
        for port in self._choose_ports(room):
            cursor, has_more = self._cursors.get(room, 0), True
            while has_more:
                cursor, has_more = await self._read_page(room, port, cursor)
        self._cursors[room] = cursor
        self._walks -= 1

    def _choose_ports(self, room: bytes) -> list[int]:
        return [random.choice(self._ports)]

    async def _read_page(self, room: bytes, port: int, cursor: int) -> tuple[int, bool]:
        """Returns the next cursor, and whether more follows."""
        burst: list[int] = []
        ids: list[bytes] = []
        is_brief = False
        while True:
            listing, is_brief = await self._request(room, port, cursor, burst, is_brief=is_brief)
            _, next_cursor, has_more, _ = LISTING_HEAD.unpack_from(listing)
            if not is_brief:
                places = range(LISTING_HEAD.size, len(listing) - LISTING_TIMES.size, ID_BYTES)
                ids = [listing[at : at + ID_BYTES] for at in places]
            lacking = [index for index, each in enumerate(ids) if each not in self.known]
            if not lacking and not is_brief:
                return int.from_bytes(next_cursor), has_more
            burst = lacking[: -(-WINDOW_PACKETS // self._walks)]
            is_brief = len(burst) < len(lacking)

    async def _request(
        self, room: bytes, port: int, cursor: int, burst: list[int], *, is_brief: bool
    ) -> tuple[bytes, bool]:
        """Returns the listing, and whether it is brief. A repeated request wants no packets."""
        wanted, timeouts = sum(1 << index for index in burst), 0
        attempts: list[Attempt] = []
        token = b""
        while True:
            token = self._choose_token(token)
            message = REQUEST.pack(
                token + len(attempts).to_bytes(2),
                *(cursor, wanted, self._cookies[port], 1, self.FLAGS | OMITS_IDS * is_brief),
            )
            ids: dict[str, Any] = {"cluster_id": CLUSTER, "subcluster_id": room}
            self._send(codec.encode(codec.SYNC, usr1=REQUEST_LABEL, message=message, **ids), port)
            attempts.append(Attempt(self._loop.time(), wanted, is_brief))
            timeout_s = self._choose_timeout_s(timeouts)
            if listing := await self._await_response(token, timeout_s):
                echo, *_, sent = LISTING_HEAD.unpack_from(listing)
                attempt = attempts[int.from_bytes(echo[TOKEN_BYTES:])]
                sample_s = self._loop.time() - attempt.sent_s
                self._round_trip_s = (3 * (self._round_trip_s or sample_s) + sample_s) / 4
                if sent == attempt.wanted.bit_count():
                    return listing, attempt.is_brief
                timeouts = 0
                await asyncio.sleep(timeout_s - sample_s)  # the node is at a limit
            wanted, is_brief, timeouts = 0, False, await self._pause(timeouts + 1)

    def _choose_token(self, last: bytes) -> bytes:
        """A late response is as good as any."""
        return last or os.urandom(TOKEN_BYTES)

    def _choose_timeout_s(self, timeouts: int) -> float:
        timeout_s = min(self._find_first_timeout_s() * TIMEOUT_GROWTH**timeouts, TIMEOUT_MAX_S)
        return timeout_s * random.uniform(1, 1 + JITTER) if timeouts else timeout_s

    def _find_first_timeout_s(self) -> float:
        if not self._round_trip_s:
            return FIRST_TIMEOUT_S
        return max(2 * self._round_trip_s, LEAST_TIMEOUT_S)

    async def _pause(self, timeouts: int) -> int:
        """Returns the timeouts that count for the next request."""
        return timeouts


class OldUser(User):
    """It asks about an event in its next tick, and first reads a room at each identity.

    It ignores late responses, and gives up until its next heartbeat.
    """

    FLAGS = 0

    async def _await_first_question(self) -> bytes:
        await asyncio.sleep(random.uniform(0, TICK_S))
        return b"\0"

    def _choose_ports(self, room: bytes) -> list[int]:
        return random.sample(self._ports, 1 if room in self._cursors else len(self._ports))

    def _choose_token(self, last: bytes) -> bytes:
        return os.urandom(TOKEN_BYTES)

    def _choose_timeout_s(self, timeouts: int) -> float:
        return self._find_first_timeout_s() * TIMEOUT_GROWTH**timeouts

    async def _pause(self, timeouts: int) -> int:
        if timeouts < OLD_TIMEOUTS_MAX:
            return timeouts
        await asyncio.sleep(HEARTBEAT_S - (self._loop.time() - self._started_s) % HEARTBEAT_S)
        return 0
