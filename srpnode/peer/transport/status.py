"""Whether a peer is online and how others see it. Reports #ready and #offline."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import NamedTuple

from srpnode.peer.errors import ClosedError, NotReadyError, UnreachableError
from srpnode.peer.listeners import Listeners


class Reflector(NamedTuple):
    """A peer that told us how the network sees us.

    peer         (address, port) of that peer
    seen         (address, port) of us, as that peer sees them
    knocked      whether a datagram arrived from another port of that peer, unasked
    """

    peer: tuple[str, int]
    seen: tuple[str, int]
    knocked: bool


@dataclass(frozen=True)
class Info:
    """How other peers see us. nat_type: 31 static, 15 and 7 easy, 5 hard."""

    peer_id: str
    address: str
    port: int
    nat_type: int
    reflectors: tuple[Reflector, ...] = ()


class Status:
    """See Network.info and Network.online."""

    def __init__(self, peer_id: str, listeners: Listeners) -> None:
        self.info: Info | None = None
        self.online = False
        self._peer_id, self._listeners = peer_id, listeners
        self._ready = asyncio.Event()

    async def wait(self, timeout_s: float | None) -> Info:
        """See Network.ready()."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._ready.wait()
        except TimeoutError:
            raise NotReadyError(
                f"not ready after {timeout_s:g} s: two of the given peers must answer; "
                "try `srpnode ping HOST:PORT`"
            ) from None
        if self._listeners.is_closed or self.info is None:
            raise ClosedError("this peer is closed")
        return self.info

    def on_discovery(
        self, nat_type: int, endpoint: tuple[str, int], reflectors: tuple[Reflector, ...]
    ) -> None:
        self.online = True
        self._report_ready(Info(self._peer_id, *endpoint, nat_type, reflectors))

    def on_lan(self, address: str, port: int) -> None:
        """LAN discovery runs, so the peer is usable even if no node has told it its address."""
        if self.info is None or not self.info.reflectors:
            self._report_ready(Info(self._peer_id, address, port, 0))

    def on_nodes(self, any_answers: bool) -> None:
        if not (self.info and self.info.reflectors) or self.online == any_answers:
            return
        self.online = any_answers
        if self.online:  # NAT discovery follows, but it needs two nodes
            self._report_ready(self.info)
        else:
            text = "no bootstrap node answers: check the network; the peer keeps trying"
            self._listeners.hand_out("#offline", UnreachableError(text))

    def close(self) -> None:
        self._ready.set()

    def _report_ready(self, info: Info) -> None:
        self.info = self._listeners.retained["#ready"] = info
        self._ready.set()
        self._listeners.hand_out("#ready", info)
