"""A client behind a NAT, with two bootstrap nodes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from srpnode.core import codec
from tests.support.core.world import NODE_ID, PROBE, Peer, Sent, client, named, only

HUBS = tuple(
    Peer(f"198.51.100.{i + 10}", 3511, peer_id=named(f"hub {i}"), alive=False) for i in range(2)
)


class Behind:
    """A peer behind a NAT, and two well-known peers that answer it through that NAT."""

    def __init__(self, nat_type: int) -> None:
        self.nat_type = nat_type
        self.address = "203.0.113.5"
        self.lost: set[int] = set()  # sockets whose datagrams do not arrive
        self.is_lost: Callable[[Sent], bool] = lambda ping: False
        self.world = client(nat_type=0, address=0, port=0, probe_port=0, siblings=HUBS)

    def outside_port(self, socket: int, hub: Peer) -> int:
        """As this hub sees the socket."""
        return 5000 + 10 * socket + (HUBS.index(hub) if not self.nat_type & 2 else 0)

    def may_knock(self, hub: Peer, was_asked: bool) -> bool:
        """Whether the firewall lets the hub's probe socket in."""
        return bool(self.nat_type & 16 or (self.nat_type & 8 and was_asked))

    def answer(self, item: Sent) -> list[bytes | None]:
        """The pong to the socket that asked, and the one from the hub's probe socket."""
        (hub,) = (hub for hub in HUBS if hub.endpoint == item.to)
        asked = item.message
        echoed = ("pingId", "reflectionId", "isReflection", "isConnection")
        pong: dict[str, Any] = {
            "requesterPeerId": NODE_ID.hex(),
            "responderPeerId": hub.peer_id.hex(),
            "natType": 31,
            "address": self.address,
            "port": self.outside_port(item.socket, hub),
            **{key: asked[key] for key in echoed if key in asked},
        }
        first = codec.encode(codec.PONG, message=codec.write_message(pong))
        if item.socket == PROBE:
            self.probed = hub
        knocks = "probeExternalPort" in asked and self.may_knock(hub, hub is self.probed)
        return [first, first if knocks else None]

    def carry(self, sent: list[Sent]) -> None:
        """Has the hubs answer pings, through the NAT."""
        for item in only(sent, codec.PING):
            is_lost = item.socket in self.lost or self.is_lost(item)
            if item.to in {hub.endpoint for hub in HUBS} and not is_lost:
                for data, socket in zip(self.answer(item), (item.socket, PROBE), strict=True):
                    if data is not None:
                        self.carry(self.world.send(item.to, data, socket=socket))

    def find_out(self, seconds: float = 10) -> tuple[Any, ...]:
        """The event that tells the NAT type."""
        for _ in range(round(seconds / 0.01)):
            self.world.pass_time(0.01)
            self.carry(self.world.tick())
            for event in self.world.node.app_events():
                if event[0] == "ready":
                    return tuple(event)
        return ()
