"""Leaves UDP flows that have died while the network still works.

A NAT or firewall keeps state for each pair of ports, and every datagram renews it, even when that
state is wrong: a router may go on translating to the address that it has lost. So when a new socket
reaches a node and the main socket does not, the peer moves to the new one. A peer with a fixed port
instead sends that node nothing until the state has expired.
"""

import asyncio
import contextlib
import logging
from collections.abc import Collection

from srpnode.errors import OperatorError
from srpnode.peer.errors import NetworkError
from srpnode.peer.options import Options
from srpnode.peer.transport.bootstrap import Bootstrap
from srpnode.peer.transport.core import Core
from srpnode.peer.transport.sockets import Endpoint, Sockets

RETRY_S = 1.0  # before the first test of a silent node; it doubles …
OFFLINE_RETRY_MAX_S = 8.0  # … up to this while no node answers at any socket …
RETRY_MAX_S = 300.0  # … and otherwise up to this
MAIN_TESTS = 2  # because a lost ping is no reason to move
PAUSES_S = (35.0, 130.0, 310.0)  # outlast the usual timeouts of 30 s, two and five minutes
NODES_AT_ONCE = 64


class Flows:
    """The flows between one peer and its bootstrap nodes."""

    def __init__(self, core: Core, bootstrap: Bootstrap, options: Options) -> None:
        self._core = core
        self._bootstrap = bootstrap
        self._address = options["address"]
        self._has_fixed_port = int(options["port"]) != 0
        self._testing = asyncio.Lock()  # two tests of one flow would take each other's pongs
        self._paused: set[Endpoint] = set()
        self._pauses = 0  # in a row
        self._is_pausing = asyncio.Event()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._end_pauses())
            tasks.create_task(self._watch())

    async def reaches_any(self, nodes: Collection[Endpoint], size: int) -> bool:
        """Whether the main socket exchanges datagrams of this size with one of these nodes."""
        async with self._testing:
            return bool(await _find_reached(self._core.sockets, set(nodes) - self._paused, size))

    async def revive(self, nodes: Collection[Endpoint], size: int = 0) -> bool:
        """Moves or pauses if a flow to these nodes is dead. Returns whether one works now."""
        async with self._testing:
            with (
                contextlib.suppress(OperatorError, NetworkError, OSError),
                contextlib.closing(Sockets(self._address, 0)) as fresh,
            ):
                reachable = await _find_reached(fresh, set(nodes) - self._paused, size)
                dead = set(reachable)
                for _ in range(MAIN_TESTS):
                    dead -= await _find_reached(self._core.sockets, dead, size)
                if dead and self._has_fixed_port:
                    self._pause(dead)
                    return dead != reachable
                if dead:
                    self._move(fresh)
                return bool(reachable)
        return False

    def _silent(self) -> list[Endpoint]:
        nodes = self._bootstrap.nodes.values()
        return [(node.address, node.port) for node in nodes if not node.answers]

    async def _watch(self) -> None:
        while True:
            await self._bootstrap.until(lambda: bool(self._silent()))
            await self._revive_silent()

    async def _revive_silent(self) -> None:
        """Returns when every node answers, or another one has fallen silent."""
        wait_s = RETRY_S
        silent = set(self._silent())
        while True:
            await self._wait(wait_s, silent)
            if not silent & set(self._silent()) or not silent.issuperset(self._silent()):
                return
            silent = set(self._silent())
            is_online = await self.revive(silent) or bool(self._bootstrap.answering)
            wait_s = min(2 * wait_s, RETRY_MAX_S if is_online else OFFLINE_RETRY_MAX_S)

    async def _wait(self, seconds: float, silent: set[Endpoint]) -> None:
        """Sleeps until the network changes or other nodes are silent, but at least RETRY_S."""
        await asyncio.sleep(RETRY_S)
        await self._bootstrap.pause(seconds - RETRY_S, lambda: set(self._silent()) != silent)

    def _move(self, fresh: Sockets) -> None:
        before = self._core.port
        self._core.move_to(fresh)
        text = "UDP port %d no longer reaches the nodes: the peer has moved to port %d"
        logging.getLogger("srpnode").info(text, before, self._core.port)

    def _pause(self, dead: set[Endpoint]) -> None:
        self._paused = set(list(self._paused | dead)[:NODES_AT_ONCE])
        self._is_pausing.set()
        self._core.pause(self._paused)

    async def _end_pauses(self) -> None:
        """Each pause in a row is longer, because the last one was too short."""
        text = (
            "UDP port %d no longer reaches the nodes, although other ports do: it pauses for %d s, "
            "so that the router forgets it. Without a fixed `port`, the peer recovers at once"
        )
        while True:
            await self._is_pausing.wait()
            pause_s = PAUSES_S[min(self._pauses, len(PAUSES_S) - 1)]
            self._pauses += 1
            logging.getLogger("srpnode").warning(text, self._core.port, pause_s)
            await self._bootstrap.pause(pause_s)
            self._core.pause(())
            self._paused = set()
            self._is_pausing.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(2 * RETRY_MAX_S):
                    await self._is_pausing.wait()
            if not self._is_pausing.is_set():
                self._pauses = 0


async def _find_reached(sockets: Sockets, nodes: set[Endpoint], size: int) -> set[Endpoint]:
    results = await asyncio.gather(*(sockets.reaches(node, size) for node in nodes))
    return {node for node, is_reached in zip(nodes, results, strict=True) if is_reached}
