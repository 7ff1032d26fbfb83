"""Reads the peers of one identity. It asks in steps, so that the loop serves datagrams between."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from srpnode.core import node

Row = dict[str, Any]


class Membership(NamedTuple):
    """A cluster or room that a peer has joined."""

    key: int  # stands for the whole ID, but only at this identity
    prefix: str  # the first 16 digits of the ID
    is_room: bool
    members: int


class Verdict(NamedTuple):
    """What the core decides about two members of a room."""

    outcome: str  # meet, bridge, unnamed or scope
    path: str  # direct, relay or either
    is_sampled: bool


@dataclass(frozen=True)
class PeerTable:
    """`ask` runs a command of the core, and may raise OperatorError."""

    identity: str
    port: int
    ask: Callable[[int, bytes], tuple[int, bytes]]

    def find(
        self, peer_id: bytes = b"", address: str = "", port: int = 0, with_traffic: bool = False
    ) -> Iterator[Row]:
        """All peers, or those whose ID begins with these bytes, or those at an address.

        Rows with traffic are only for `srpnode peers`: they must never be stored or logged.
        """
        return self._read(node.pack_peers_question(peer_id, address, port), with_traffic)

    def find_busy(self) -> Iterator[Row]:
        """The peers that have used the relay or the cache, with their traffic."""
        return self._read(node.pack_peers_question(only_busy=True), with_traffic=True)

    def count_stuck(self) -> int:
        stuck = 0
        for answer in self._scan(node.pack_peers_question(only_count=True)):
            stuck = node.unpack_stuck(answer)
        return stuck

    def gauges(self) -> dict[str, Any]:
        return node.unpack_gauges(self.ask(node.GAUGES, bytes(node.GAUGES_BYTES))[1])

    def memberships(self, row: Row) -> list[Membership]:
        question = node.pack_memberships_question(row["address"], row["port"])
        count, answer = self.ask(node.MEMBERSHIPS, question)
        return [Membership(*each) for each in node.unpack_memberships(answer, count)]

    def judge(self, a: Row, b: Row, room: Membership) -> Verdict | None:
        """None if one of the peers has just left."""
        endpoints = (a["address"], a["port"]), (b["address"], b["port"])
        is_known, answer = self.ask(node.PAIR, node.pack_pair_question(*endpoints, room.key))
        return Verdict(*node.unpack_pair(answer)) if is_known else None

    def _read(self, question: bytes, with_traffic: bool) -> Iterator[Row]:
        for answer in self._scan(question):
            for row in node.unpack_peers(answer, with_details=True, with_traffic=with_traffic):
                yield {"identity": self.identity, **row}

    def _scan(self, question: bytes) -> Iterator[bytes]:
        more = 1
        while more:
            more, question = self.ask(node.PEERS, question)
            yield question
