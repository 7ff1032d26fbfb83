"""Whether a peer is online and how others see it. Reports #ready, #offline and #error."""

from __future__ import annotations

import logging
import time
from dataclasses import dataclass
from typing import NamedTuple

from srpnode import parse
from srpnode.peer.errors import ClosedError, NotReadyError, UnreachableError
from srpnode.peer.listening.listeners import Listeners
from srpnode.peer.transport.access import Access
from srpnode.peer.transport.bootstrap import Bootstrap
from srpnode.peer.waiting import Waiters


class Reflector(NamedTuple):
    """A peer that reported how the network sees us.

    peer         (address, port) of that peer
    seen         (address, port) of us, as that peer sees them
    knocked      whether a datagram arrived from another port of that peer, unasked
    """

    peer: tuple[str, int]
    seen: tuple[str, int]
    knocked: bool


@dataclass(frozen=True)
class Info:
    """How other peers see us. nat_type has the values of Peer.nat_type."""

    peer_id: str
    address: str
    port: int
    nat_type: int
    reflectors: tuple[Reflector, ...] = ()


def has_one_reflector(info: Info) -> bool:
    """Whether the NAT type is only a guess."""
    return len({reflector.peer for reflector in info.reflectors}) == 1


class Status:
    """See Network.info and Network.online."""

    def __init__(
        self, peer_id: str, listeners: Listeners, access: Access, bootstrap: Bootstrap
    ) -> None:
        self.info: Info | None = None
        self.online = False
        self._peer_id = peer_id
        self._listeners = listeners
        self._access = access
        self._bootstrap = bootstrap
        self._discovered: Info | None = None  # becomes `info` once a node admits us
        self._any_answers = False
        self.has_lan = False
        self._reported = ""  # code of the current refusal
        self._offline_s: float | None = None  # when the current outage began
        self._waiters = Waiters()
        access.watchers.append(self._on_access)

    async def wait(self, timeout_s: float | None, *, needs_admission: bool = True) -> Info:
        """See Network.ready()."""

        def outcome() -> Info | Exception | None:
            if self._listeners.is_closed:
                return ClosedError("this peer is closed")
            if not needs_admission:
                return self._discovered
            return self.info if self.has_lan else self._access.refusal or self.info

        def is_settled() -> bool:
            """A caller that wants only the NAT type gives a second reflector all the time."""
            result = outcome()
            if isinstance(result, Info) and not needs_admission:
                return not has_one_reflector(result)
            return result is not None

        await self._waiters.wait(is_settled, timeout_s)
        if isinstance(result := outcome(), Info):
            return result
        reason = f"one of the given peers must answer; try `{self._suggest_check()}`"
        if self._access.is_awaited:
            reason = "the token function has not returned"
        raise result or NotReadyError(f"not ready after {timeout_s:g} s: {reason}")

    def _suggest_check(self) -> str:
        """A command that shows whether the server responds."""
        entries = self._bootstrap.entries
        if not entries:
            return "srpnode status"
        return f"srpnode ping {parse.format_endpoint(entries[0].hosts[0], entries[0].port)}"

    def on_discovery(
        self, nat_type: int, endpoint: tuple[str, int], reflectors: tuple[Reflector, ...]
    ) -> None:
        """If only members have answered, the peer is ready but not online, as on a LAN."""
        self._discovered = Info(self._peer_id, *endpoint, nat_type, reflectors)
        self.online = self._any_answers and self._access.is_admitted
        if self._access.is_admitted:
            self._report_ready(self._discovered)
        self._waiters.check()

    def on_lan(self, address: str, port: int) -> None:
        """LAN discovery runs, so the peer is usable even if no node has told it its address."""
        self.has_lan = True
        if self.info is None or not self.info.reflectors:
            self._report_ready(Info(self._peer_id, address, port, 0))

    def on_nodes(self, any_answers: bool) -> None:
        self._any_answers = any_answers
        if self.online and not any_answers:
            text = "no bootstrap node answers: check the network; the peer keeps trying"
            self._report_offline(UnreachableError(text))
        self._access.announce()

    def close(self) -> None:
        self._waiters.check()

    def _on_access(self) -> None:
        self._report_refusal()
        if self.online and (refusal := self._access.refusal):
            self._report_offline(refusal)
        elif (
            not self.online and self._discovered and self._any_answers and self._access.is_admitted
        ):
            self.online = True  # NAT discovery follows an outage, but it may wait for two nodes
            self._report_ready(self._discovered)
        self._waiters.check()

    def _report_refusal(self) -> None:
        refusal = self._access.any_refusal()
        before = self._reported
        self._reported = refusal.code if refusal else ""
        self._listeners.retained.pop("#error", None)
        if not refusal:
            return
        self._listeners.retained["#error"] = refusal
        if refusal.code != before:
            if not self._listeners.has_listener("#error"):
                logging.getLogger("srpnode").warning("%s; the peer keeps trying", refusal)
            self._listeners.hand_out("#error", refusal)

    def _report_offline(self, reason: Exception) -> None:
        self.online = False
        self._offline_s = time.monotonic()
        logging.getLogger("srpnode").info("offline: %s", reason)
        self._listeners.hand_out("#offline", reason)

    def _report_ready(self, info: Info) -> None:
        if self.online and self._offline_s is not None:
            outage_s = time.monotonic() - self._offline_s
            self._offline_s = None
            logging.getLogger("srpnode").info("online again after %.0f s", outage_s)
        self.info = info
        self._listeners.retained["#ready"] = info
        self._waiters.check()
        self._listeners.hand_out("#ready", info)
