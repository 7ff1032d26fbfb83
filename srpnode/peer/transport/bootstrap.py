"""Keeps the core's bootstrap nodes in step with the names that the application gave.

An entry is looked up and pinged until one of its nodes answers, and again when they fall silent.
A URL is fetched at the start, and again while no node answers.
"""

import asyncio
import contextlib
import functools
import itertools
import logging
import math
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from srpnode import parse
from srpnode.peer.clock import monotonic
from srpnode.peer.errors import NetworkError, ServiceError, UnreachableError
from srpnode.peer.transport import find
from srpnode.peer.transport.core import Core
from srpnode.peer.transport.find import Entry
from srpnode.peer.transport.probe import Pong
from srpnode.peer.transport.service import Service

NEEDED = 2  # for a complete NAT discovery
PATIENCE_S = 5.0  # for a second node, as in core/contact/reflection.pxd
SEARCH_S = 4.0  # of pings after one lookup
PAUSE_MAX_S = 15.0
FETCH_AGAIN_S = 2.0
VALIDATION_S = 2.0  # for the core to reach a new endpoint, before another one may replace it
ONE_NODE = "only one bootstrap node answers, so more peers may need a relay: %s"
SEPARATE = (
    "%s and %s do not share a history, so clients miss each other's events: pass only one of these "
    "URLs, or keep the history in NATS"
)


@dataclass
class BootstrapNode:
    address: str
    port: int
    entries: set[Entry] = field(default_factory=set)  # that lead to it
    found_s: float = -math.inf
    answers: bool = False
    max_datagram: int = 0  # 0: unknown

    @property
    def is_pinned(self) -> bool:
        return any(entry.pinned for entry in self.entries)

    @property
    def is_silent(self) -> bool:
        return not self.answers and monotonic() - self.found_s > VALIDATION_S


class Bootstrap:
    """The bootstrap nodes of one peer.

    known       address, port and peer ID of the entries that need no lookup
    nodes       by peer ID
    services    one for each URL
    on_listing  called after each successful fetch of a URL
    """

    def __init__(self, peers: object) -> None:
        """Raises NoPeersError."""
        peers = list(peers) if isinstance(peers, Iterator) else peers
        self._given = find.read_entries(peers)
        self.services = [Service(url) for url in parse.urls(peers or ())]
        self.on_listing: list[Callable[[Service], None]] = []
        self.nodes: dict[bytes, BootstrapNode] = {}
        self.known: list[tuple[str, int, bytes]] = []
        self._changed = asyncio.Event()
        self._histories: dict[str, str] = {}  # the first identity that each URL has named
        self._hurries = 0
        self._has_warned = False
        self._pause_max_s = PAUSE_MAX_S
        for entry in self.entries:
            if entry.pinned and find.is_address(entry.hosts[0]):
                peer_id = bytes.fromhex(entry.pinned)
                self.known.append((entry.hosts[0], entry.port, peer_id))
                self.nodes[peer_id] = BootstrapNode(entry.hosts[0], entry.port, {entry})

    @property
    def entries(self) -> list[Entry]:
        """The given entries, and those that the URLs list now."""
        return self._given + [entry for service in self.services for entry in service.entries]

    @property
    def answering(self) -> list[BootstrapNode]:
        return [node for node in self.nodes.values() if node.answers]

    def note(self, peer_id: bytes, answers: bool, max_datagram: int) -> None:
        """Takes the core's report about a node."""
        if node := self.nodes.get(peer_id):
            node.answers = answers
            node.max_datagram = max_datagram
            _pulse(self._changed)

    def hurry(self) -> None:
        """The network has changed: looks silent entries up at once."""
        self._hurries += 1
        _pulse(self._changed)

    async def wait(self, timeout_s: float, nodes: int = 0, spent_s: float = 0.0) -> None:
        """Waits until enough nodes are known. Raises UnreachableError.

        Unless `nodes` asks for more, one that answers is enough after a wait for the second.
        """
        wanted = nodes or (NEEDED if self.services else min(NEEDED, len(self.entries)))

        def is_over() -> bool:
            return len(self.nodes) >= wanted or self._is_misconfigured()

        def may_go_on() -> bool:
            return not nodes and bool(self.answering)

        self._pause_max_s = find.LOOKUP_AGAIN_S
        try:
            async with asyncio.timeout(timeout_s - spent_s):
                await self.until(lambda: is_over() or may_go_on())
                await self.pause(PATIENCE_S, is_over)
                await self.until(lambda: is_over() or may_go_on())
        except TimeoutError:
            pass
        finally:
            self._pause_max_s = PAUSE_MAX_S
        if len(self.nodes) >= wanted:
            return
        silent = [at for at in self.entries if not self._nodes_of(at)]
        if not may_go_on():
            raise self._explain(silent, timeout_s)
        self.warn_of_one_node(self._explain(silent, min(timeout_s, PATIENCE_S)))

    def warn_of_one_node(self, reason: UnreachableError) -> None:
        """Only the first call logs."""
        if not self._has_warned:
            self._has_warned = True
            logging.getLogger("srpnode").warning(ONE_NODE, reason)

    def _is_misconfigured(self) -> bool:
        return not self.entries and all(service.is_misconfigured for service in self.services)

    async def explain_silence(self, timeout_s: float) -> UnreachableError | None:
        """Waits until enough nodes answer. After the timeout, returns the reason."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.until(lambda: len(self.answering) >= NEEDED)
                return None
        served = {entry for node in self.answering for entry in node.entries}
        return self._explain([entry for entry in self.entries if entry not in served], timeout_s)

    def _explain(self, silent: list[Entry], timeout_s: float) -> UnreachableError:
        errors = [error for each in self.services if (error := each.explain(timeout_s))]
        if not errors:
            return find.unreachable(silent, timeout_s) if silent else find.same_peer(self.entries)
        reasons = [*errors, find.unreachable(silent, timeout_s)] if silent else errors
        return ServiceError("; ".join(map(str, reasons)), errors[0].code)

    async def run(self, core: Core) -> None:
        followed: dict[Entry, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            for service in self.services:
                tasks.create_task(self._follow_service(core, service))
            while True:
                for entry in followed.keys() - self.entries:
                    followed.pop(entry).cancel()
                for entry in self.entries:
                    if entry not in followed:
                        followed[entry] = tasks.create_task(self._follow(core, entry))
                await self._changed.wait()

    async def fetch_listings(self) -> None:
        """Fetches each URL once, for a client that runs no peer.

        The listings reveal separate histories, and lead a later peer to the nodes if HTTP is down.
        """

        async def fetch(service: Service) -> None:
            await service.fetch()
            self._announce_listing(service)

        await asyncio.gather(*map(fetch, self.services))

    def _announce_listing(self, service: Service) -> None:
        if not service.error:
            for callback in self.on_listing:
                callback(service)

    def compare_history(self, service: Service) -> None:
        """Only the first listing of a URL counts, because a restore changes the identity."""
        match service.listing:
            case {"log": {"identity": str(identity)}} if service.url not in self._histories:
                others = [url for url, each in self._histories.items() if each != identity]
                self._histories[service.url] = identity
                if others:
                    logging.getLogger("srpnode").warning(SEPARATE, others[0], service.url)

    async def _follow_service(self, core: Core, service: Service) -> None:
        pause_s = FETCH_AGAIN_S
        while True:
            await service.fetch()
            self._drop_unlisted(core)
            self._announce_listing(service)
            await self.pause(pause_s * random.uniform(0.5, 1))
            pause_s = min(2 * pause_s, max(self._pause_max_s, FETCH_AGAIN_S))
            if self.answering and not service.error:
                await self.until(lambda: not self.answering)
                pause_s = FETCH_AGAIN_S

    def _drop_unlisted(self, core: Core) -> None:
        """Removes the nodes that no entry leads to any more."""
        for peer_id, node in list(self.nodes.items()):
            node.entries.intersection_update(self.entries)
            node.entries.update(at for at in self.entries if at.pinned == peer_id.hex())
            if not node.entries:
                with contextlib.suppress(NetworkError):
                    core.remove_bootstrap(node.address, node.port, peer_id)
                    del self.nodes[peer_id]
        _pulse(self._changed)

    async def _follow(self, core: Core, entry: Entry) -> None:
        pause_s = find.IPV6_DELAY_S if self._nodes_of(entry) else 0.0
        while True:
            await self.pause(pause_s)
            if self._is_served(entry):
                await self.until(lambda: not self._is_served(entry))
                pause_s = 0.0
            await find.search(entry, SEARCH_S, functools.partial(self._adopt, core, entry))
            pause_s = min(max(2 * pause_s, find.LOOKUP_AGAIN_S), self._pause_max_s)

    async def pause(self, seconds: float, is_over: Callable[[], bool] = lambda: False) -> None:
        """Sleeps, but not beyond the next change of network, or a change that ends the pause."""
        hurries = self._hurries
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.until(lambda: self._hurries != hurries or is_over())

    async def until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._changed.wait()

    def _nodes_of(self, entry: Entry) -> list[BootstrapNode]:
        return [node for node in self.nodes.values() if entry in node.entries]

    def _is_served(self, entry: Entry) -> bool:
        nodes = self._nodes_of(entry)
        return len(self.answering) >= NEEDED and any(node.answers for node in nodes)

    def adopt_server(self, core: Core, host: str, pongs: list[Pong]) -> None:
        """Uses the nodes behind the gateway of a host, at the endpoints that the gateway serves."""
        for service in self.services:
            if service.url == host:
                service.add_tunnel_nodes(pongs)
                self._drop_unlisted(core)
        for pong, entry in itertools.product(pongs, self.entries):
            is_named = entry.port == pong.port and {host, pong.address} & set(entry.hosts)
            if entry.pinned == pong.peer_id or (is_named and not entry.pinned):
                node = self.nodes.get(bytes.fromhex(pong.peer_id))
                if node and (node.address, node.port) != (pong.address, pong.port):
                    node.answers = False
                    node.found_s = -math.inf
                self._adopt(core, entry, pong)

    def _adopt(self, core: Core, entry: Entry, pong: Pong) -> None:
        """Gives the core a node that has answered, unless that would displace a pinned one."""
        peer_id = bytes.fromhex(pong.peer_id)
        at = (pong.address, pong.port)
        before = self.nodes.get(peer_id)
        if before and (not before.is_silent or (before.is_pinned and not entry.pinned)):
            before.entries.add(entry)
            return
        others = {key: node for key, node in self.nodes.items() if key != peer_id}
        if any(node.is_pinned and (node.address, node.port) == at for node in others.values()):
            return
        with contextlib.suppress(NetworkError):  # the table is full: the entry is tried again
            for key, node in others.items():
                if (node.address, node.port) == at or (node.entries == {entry} and node.is_silent):
                    core.remove_bootstrap(node.address, node.port, key)
                    del self.nodes[key]
            core.add_bootstrap(*at, peer_id)
            entries = {entry, *(before.entries if before else ())}
            self.nodes[peer_id] = BootstrapNode(*at, entries, monotonic())
        _pulse(self._changed)


def _pulse(event: asyncio.Event) -> None:
    """Wakes the tasks that wait now."""
    event.set()
    event.clear()
