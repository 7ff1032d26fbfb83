"""Runs the compiled core in a thread of its own, for asyncio."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import socket
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from srpnode.core import codec, node
from srpnode.core.access_settings import pack_token
from srpnode.core.node import Node
from srpnode.core.tokens import Token
from srpnode.errors import OperatorError
from srpnode.net.clock import now_ns
from srpnode.net.interface import Driver
from srpnode.net.system import system
from srpnode.peer.errors import (
    ClosedError,
    NetworkError,
    NoPeersError,
    PathMtuError,
    StalledError,
    UnreachableError,
)
from srpnode.peer.options import Options
from srpnode.peer.tasks import in_thread
from srpnode.peer.transport.sockets import Endpoint, Sockets

COMMAND_TIMEOUT_S = 2.0
EVENT_BYTES = 8 << 20  # packets that wait for the program in the core
CLUSTERS = 32_768  # sizes the table of memberships for 80 members in each of 256 rooms
ATTEMPTS = 160  # simultaneous hole punches: a newcomer meets a whole room at once
CACHE_IDS = 65_536  # a small cache would otherwise fetch its evicted packets again and again
TAKE_BYTES = 1 << 17  # packets that the program takes at once: a third of a full session window
BURST_PACKETS = 32  # packets to send before a pause for other tasks
BURST_PAUSE_S = 0.008
WATCH_S = 10.0
WAIT_S = 0.005  # between two attempts while the core or the send buffer is full


class Core:
    """One core with its sockets. Before open(), it only takes a token and acquaintances."""

    def __init__(self, peer_id: bytes, options: Options) -> None:
        self.port = 0
        self._peer_id = peer_id
        self._options = options
        self._was_opened = False
        self._token = pack_token(None, is_awaited=options["token"] is not None)
        self._news = asyncio.Event()
        self._posted: list[tuple[Any, ...]] = []
        self._sent = 0
        self._interfaces: tuple[Sequence[tuple[str, int]], str] | None = None
        self._acquaintances: list[Endpoint] = []
        self._loop: Driver | None = None

    def open(self, known: Sequence[tuple[str, int, bytes]]) -> None:
        """Opens the sockets and starts the thread. Raises NetworkError, NoPeersError, ValueError.

        known    the peers to start from: address, port, peerId
        """
        options = self._options
        with contextlib.ExitStack() as stack:
            try:
                self.sockets = Sockets(options["address"], int(options["port"]))
            except OperatorError as error:
                raise NetworkError(str(error)) from None
            stack.callback(self.sockets.close)
            main = self.sockets.main
            probe = self.sockets.probe
            twins = self.sockets.twins
            self.has_ipv6 = bool(twins)
            self.port = self.sockets.port
            self._node = _make_node(
                self._peer_id, known, options, ports=(self.port, probe.getsockname()[1])
            )
            self._node.run_command(node.TOKEN, bytearray(self._token))
            loop = system.open_driver(self._node, [main, probe, *twins], self._news.set, stack)
            loop.start("srp-peer")
            self._loop = loop
            self._resources = stack.pop_all()
        self._was_opened = True
        self._watch()

    async def stop(self) -> None:
        """Sends the queue, ends the thread and closes the sockets."""
        if not self._was_opened:
            return
        with contextlib.suppress(NetworkError):
            self._command(node.DEPART)
        self._watchdog.cancel()
        loop = self._loop
        self._loop = None
        if loop is None:
            return
        try:
            await in_thread(loop.stop, 1.0)
        finally:
            if loop.stop(1.0):
                self._resources.close()

    def attach(self, engine: object, after_stop: Callable[[], None]) -> None:
        """Runs the QUIC engine in the core's thread."""
        assert self._loop is not None
        self._resources.callback(after_stop)
        with contextlib.suppress(TimeoutError):  # the loop still executes the command
            self._loop.attach(engine, COMMAND_TIMEOUT_S)

    def use_tunnel(self, connection: socket.socket | None, assigned: tuple[str, int]) -> None:
        """Switches to a TCP session, or back to UDP. Raises OSError."""
        assert self._loop is not None
        with contextlib.suppress(TimeoutError):  # the loop still executes the command
            self._loop.set_tunnel(connection, assigned, COMMAND_TIMEOUT_S)

    def move_to(self, fresh: Sockets) -> None:
        """Uses other sockets from now on. The caller closes `fresh`. Raises OSError."""
        if self._loop is None:
            raise ClosedError("this peer is closed")
        twins = fresh.twins if self.has_ipv6 else []
        with contextlib.suppress(TimeoutError):  # the loop still executes the command
            self._loop.replace_sockets([fresh.main, fresh.probe, *twins], COMMAND_TIMEOUT_S)
        self.port = fresh.port
        if self._interfaces:
            self.set_interfaces(*self._interfaces)
        self.reflect()

    def pause(self, nodes: Iterable[Endpoint]) -> None:
        """Sends these nodes nothing over UDP until the next call. Raises OSError."""
        endpoints = b"".join(node.pack_endpoint(*each) for each in nodes)
        if self._loop is not None:
            with contextlib.suppress(TimeoutError):  # the loop still executes the command
                self._loop.pause(endpoints, COMMAND_TIMEOUT_S)

    def counters(self) -> dict[str, int]:
        """Before open(), an unused node supplies the names."""
        if self._was_opened:
            return self._node.counters()
        return _make_node(self._peer_id, (), self._options, ports=(1, 2)).counters()

    def peers(self) -> list[dict[str, Any]]:
        rows: list[dict[str, Any]] = []
        question = bytes(node.PEERS_BYTES)
        more = 1
        while more == 1 and self._was_opened:
            more, question = self._ask(node.PEERS, question)
            rows += node.unpack_peers(question)
        return rows

    def join(
        self, cluster_id: bytes, subcluster_id: bytes, tag: bytes = b"", wants_all: bool = False
    ) -> None:
        ids = pack_room(cluster_id, subcluster_id)
        self._command(node.JOIN_WHOLE if wants_all else node.JOIN, ids + tag)
        while self._acquaintances:
            self._ask(node.GREET, node.pack_endpoint(*self._acquaintances.pop()))

    def keep_times(self, cluster_id: bytes, subcluster_id: bytes, since_s: int | None) -> None:
        """Reads a room from this time on, or as a first visit for 0. None ends that."""
        since = b"" if since_s is None else since_s.to_bytes(4, "big")
        self._command(node.KEEP_TIMES, pack_room(cluster_id, subcluster_id) + since)

    def note_member(self, ids: bytes, is_listed: bool) -> None:
        """A path lasts while its peer is a member. ids: of cluster, subcluster and peer"""
        with contextlib.suppress(NetworkError):
            self._ask(node.HOLD if is_listed else node.RELEASE, ids)

    def is_sampled(self, cluster_id: bytes, subcluster_id: bytes) -> bool:
        """Whether the nodes may introduce only some members of a room."""
        with contextlib.suppress(NetworkError):
            return self._ask(node.IS_SAMPLED, pack_room(cluster_id, subcluster_id))[0] == 1
        return False

    def confirm_path(self, peer_id: bytes, source: Endpoint) -> None:
        with contextlib.suppress(NetworkError):
            self._ask(node.CONFIRM_PATH, node.pack_bootstrap(*source, peer_id))

    def doubt_path(self, peer_id: bytes) -> None:
        with contextlib.suppress(NetworkError):
            self._ask(node.DOUBT_PATH, peer_id)

    def look_up(self, cluster_id: bytes, subcluster_id: bytes, wanted: bytes) -> bool:
        """Asks the nodes for the member with a peer ID or tag. Returns False if it is too early."""
        return self._ask(node.LOOK_UP, pack_room(cluster_id, subcluster_id) + wanted)[0] == 0

    def leave(self, cluster_id: bytes, subcluster_id: bytes) -> None:
        self._command(node.LEAVE, pack_room(cluster_id, subcluster_id))

    def use_token(self, token: Token | None) -> None:
        """Also greets the nodes that have not admitted us."""
        self._token = pack_token(token)
        if self._was_opened:
            self._command(node.TOKEN, self._token)

    def reflect(self) -> None:
        """The network has changed: tests all paths, and discovers address and NAT type anew."""
        self._command(node.REFLECT)

    def add_bootstrap(self, address: str, port: int, peer_id: bytes) -> None:
        self._command(node.ADD_BOOTSTRAP, node.pack_bootstrap(address, port, peer_id))

    def remove_bootstrap(self, address: str, port: int, peer_id: bytes) -> None:
        self._command(node.REMOVE_BOOTSTRAP, node.pack_bootstrap(address, port, peer_id))

    def set_interfaces(self, subnets: Sequence[tuple[str, int]], address6: str) -> None:
        self._interfaces = subnets, address6
        self._command(node.INTERFACES, node.pack_interfaces(self.port, subnets, address6))

    def add_acquaintance(self, address: str, port: int) -> None:
        """Notes a peer known from before a restart. A ping shows our address, so that waits."""
        self._acquaintances.append((address, port))

    def connect(self, peer: Endpoint, cluster_id: bytes, subcluster_id: bytes) -> None:
        """Sends an ordinary peer one connection ping, without an introduction."""
        with contextlib.suppress(NetworkError):
            self._ask(node.GREET, node.pack_endpoint(*peer) + pack_room(cluster_id, subcluster_id))

    def meet(self, peer: tuple[str, int, bytes], cluster_id: bytes, subcluster_id: bytes) -> None:
        """Pings a member on our LAN, given by address, port and peer ID."""
        self._command(node.MEET, node.pack_bootstrap(*peer) + pack_room(cluster_id, subcluster_id))

    def query(self, datagram: bytes) -> None:
        self._command(node.QUERY, datagram)

    def offer(self, datagram: bytes) -> int:
        """Sends a session frame, or returns -errno. The session repeats what does not arrive."""
        try:
            return self._ask(node.STREAM, datagram)[0]
        except NetworkError:
            return -errno.EAGAIN

    def offer_burst(self, datagrams: list[bytes]) -> int:
        """Like offer(), in one command. Congestion control replaces the limit for each address.

        It empties the list, so that the command reuses that memory instead of growing the heap.
        """
        burst = b"".join(datagrams)
        datagrams.clear()
        try:
            return self._ask(node.BURST, burst)[0]
        except NetworkError:
            return -errno.EAGAIN

    def hand_over(self, datagram: bytes) -> None:
        """Publishes a packet and asks for a receipt. The outbox repeats it until one comes."""
        with contextlib.suppress(NetworkError):
            self._ask(node.HAND_OVER, datagram)

    def ask_states(self, items: bytes) -> None:
        """Asks a node whether it has saved the packets of this list."""
        with contextlib.suppress(NetworkError):
            self._ask(node.ASK_STATES, items)

    async def send(self, packet: dict[str, Any], timeout_s: float | None) -> None:
        """Sends a stream packet, with the arguments of codec.encode().

        Waits while the core has no room. Raises StalledError, UnreachableError.
        """
        datagram = codec.encode(**packet)
        end_s = None if timeout_s is None else time.monotonic() + timeout_s
        while (result := self._ask(node.STREAM, datagram)[0]) in (-errno.EAGAIN, -errno.ENOBUFS):
            if end_s is not None and time.monotonic() >= end_s:
                raise StalledError(
                    f"no packet left for {timeout_s:g} s: check the network, and send it again"
                )
            await asyncio.sleep(WAIT_S)
        _check(result)
        self._sent += 1
        if self._sent % BURST_PACKETS == 0:
            await asyncio.sleep(BURST_PAUSE_S)

    def post(self, record: tuple[Any, ...]) -> None:
        """take() returns this record after those of the core."""
        self._posted.append(record)
        self._news.set()

    async def take(self) -> list[tuple[Any, ...]]:
        """Waits until the core has records for the program, and returns them."""
        await self._news.wait()
        self._news.clear()
        try:
            filled, data = self._ask(node.EVENTS, size=TAKE_BYTES)
        except NetworkError:
            asyncio.get_running_loop().call_later(COMMAND_TIMEOUT_S, self._news.set)
            return []
        records = node.unpack_events(data[:filled]) if filled > 0 else []
        posted, self._posted = self._posted, []
        return records + posted

    def _watch(self) -> None:
        """A thread that has failed sends no notification."""
        self._watchdog = asyncio.get_running_loop().call_later(WATCH_S, self._watch)
        if self._loop and not self._loop.alive():
            self._watchdog.cancel()
            text = "the peer's network thread has ended (%s): close the peer and start a new one"
            logging.getLogger("srpnode").error(text, self._loop.failure)

    def _command(self, kind: int, data: bytes = b"") -> None:
        _check(self._ask(kind, data)[0])

    def _ask(self, kind: int, data: bytes = b"", size: int = 0) -> tuple[int, bytes]:
        if self._loop is None:
            raise ClosedError("this peer is closed")
        try:
            return self._loop.command(kind, data, size, COMMAND_TIMEOUT_S)
        except (TimeoutError, RuntimeError, BlockingIOError) as error:
            raise NetworkError(
                f"the peer's loop does not answer: {self._loop.failure or error}"
            ) from error


def pack_room(cluster_id: bytes, subcluster_id: bytes) -> bytes:
    """The core pads a cluster ID with zeros, except in packets."""
    return cluster_id.ljust(32, b"\0") + subcluster_id


def _check(result: int) -> None:
    if result == -errno.EHOSTUNREACH:
        raise UnreachableError("no way to this peer is known: wait for its #join")
    if result == -errno.EMSGSIZE:
        raise PathMtuError(
            "no path to this peer carries datagrams of this size: allow IP fragments, raise the "
            "MTU, or send smaller events"
        )
    if result == -errno.ENOSPC:
        raise NetworkError(
            f"too many subclusters at a time (at most {node.ROOMS_MAX}): leave one first"
        )
    if result < 0:
        raise NetworkError(f"refused by the core: {os.strerror(-result)}")


def _make_node(
    peer_id: bytes,
    known: Sequence[tuple[str, int, bytes]],
    options: Options,
    ports: tuple[int, int],
) -> Node:
    try:
        return Node(
            peer_id=peer_id,
            seed=os.urandom(32),
            nat_type=0,
            port=ports[0],
            probe_port=ports[1],
            keep_alive=float(options["keep_alive_s"]),
            mono_us=now_ns() // 1000,
            wall_ms=time.time_ns() // 1_000_000,
            indexed_peers=known,
            peers=int(options["max_peers"]),
            gate_entries=65536,
            networks=8192,
            parked=64,
            return_routes=4096,
            sync_jobs=64,
            deferred_joins=256,
            queue_datagrams=8192,
            cache_max_bytes=int(options["cache_bytes"]),
            cache_ids=CACHE_IDS,
            is_client=True,
            event_bytes=EVENT_BYTES,
            subclusters=node.ROOMS_MAX,
            clusters=max(CLUSTERS, 2 * int(options["max_peers"])),
            unsent=4096,
            attempts=ATTEMPTS,
            metered=options["metered"],
            cluster_bytes=len(options["cluster_id"]),
            privileged_ports=options["privileged_ports"],
        )
    except ValueError as error:
        raise (NoPeersError if "two peers" in str(error) else ValueError)(str(error)) from None
