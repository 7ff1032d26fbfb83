"""Somebody without the key of a subcluster: he sees every packet, and sends what he likes."""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from srpnode import Encryption
from srpnode.core import codec
from tests.support.base import waiting
from tests.support.clients.fixtures import World
from tests.support.servers.fixtures import NewRaw
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet
from tests.support.wire.raw import RawPeer

KEY = Encryption.create_shared_key("subcluster")
SUBCLUSTER_ID = Encryption.create_key_pair(KEY).public_key


class Attacker:
    """A peer that joins a subcluster by its public ID, without the key."""

    def __init__(self, world: World, new_raw: NewRaw) -> None:
        self.entry = world.node.entries[0]
        self.cluster_id = Encryption.create_cluster_id(world.cluster)
        self.peers: list[RawPeer] = [new_raw(), new_raw()]
        self.peers[0].connect(self.entry, cluster_id=self.cluster_id)
        self.peers[0].join_cluster(self.entry, self.cluster_id, SUBCLUSTER_ID)

    def entries(self) -> list[dict[str, Any]]:
        """For the `peers` of a program that starts from him: he is its only way to the others."""
        return [
            {"address": peer.address, "port": peer.port, "peerId": peer.peer_id}
            for peer in self.peers
        ]

    def invented(self, message: bytes, **fields: Any) -> Packet:
        """A publish of his own in the subcluster."""
        ids = {
            "cluster_id": self.cluster_id,
            "subcluster_id": SUBCLUSTER_ID,
            "packet_id": os.urandom(32),
        }
        return Packet(datagram.PUBLISH, message=message, hops=1, **{**ids, **fields})

    def seen(self, count: int) -> list[Packet]:
        """The packets of an event, once as many have come to him."""
        found: dict[bytes, Packet] = {}

        def look() -> bool:
            arrivals = [a for peer in self.peers for a in peer.arrivals(datagram.PUBLISH)]
            own = [a.packet for a in arrivals if a.packet.subcluster_id == SUBCLUSTER_ID]
            found.update((packet.packet_id, packet) for packet in own)
            return len(found) == count

        waiting.eventually(look, f"{count} packets")
        return sorted(found.values(), key=lambda packet: packet.index)

    def send(self, packets: Iterable[Packet]) -> None:
        """Hands them to the node, no faster than it takes them."""
        for number, packet in enumerate(packets, 1):
            self.peers[0].send(packet, self.entry)
            if number % 64 == 0:
                self.peers[0].ping(self.entry)
        self.peers[0].ping(self.entry)


def anew(packets: list[Packet], **fields: Any) -> list[Packet]:
    """The same sealed payload in packets with other ids, which nobody has seen yet."""
    sealed = b"".join(packet.message for packet in packets[packets[0].index + 1 :])
    parts: list[Any] = codec.split(sealed, ts=secrets.randbelow(1 << 40))
    if len(parts) == 1:
        parts = [{"packet_id": os.urandom(32)}]
    return [replace(packets[0], **{**fields, **part}) for part in parts]
