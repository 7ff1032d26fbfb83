"""The state of a room and of its members, behind the public Subcluster and Peer."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import MutableMapping
from dataclasses import dataclass, field
from typing import NamedTuple

from srpnode.core.addresses import path_to
from srpnode.peer.crypto import Encryption, Sealer
from srpnode.peer.delivery.publishing.census import Census
from srpnode.peer.delivery.reading.ledger import Ledger
from srpnode.peer.delivery.sessions.handshake import Identity
from srpnode.peer.delivery.sessions.session import Session
from srpnode.peer.delivery.state.room_state import RoomState
from srpnode.peer.delivery.users import Users
from srpnode.peer.errors import ClosedError, HistoryError
from srpnode.peer.listening.listeners import Listeners
from srpnode.peer.wire.history import History
from srpnode.peer.wire.ownership import Rule
from srpnode.peer.wire.packing import TAG_AGE_S_MAX, Packer, SocketPeers


class Place(NamedTuple):
    """Where a peer is, and how it is reached."""

    nat_type: int
    direct: bool
    address: str
    port: int


class Restrictions(NamedTuple):
    """How a room differs from an ordinary one."""

    rule: Rule | None = None
    has_presence: bool = True
    is_sessions_only: bool = False
    has_publishes: bool = True
    socket_peers: SocketPeers = SocketPeers.NONE


ORDINARY = Restrictions()


@dataclass(eq=False)
class Member:
    """Another peer, from its #join to its #leave."""

    peer_id: str
    place: Place
    listeners: Listeners
    path: str = "relay"
    reliable: bool = False
    public_key: bytes | None = None
    capabilities: int = 0
    session: Session | None = None
    handle: object = None  # the Peer that the application sees
    predecessors: set[Member] = field(default_factory=set)  # whose Peer the application still uses

    def __repr__(self) -> str:
        how = "" if self.direct else ", by proxy"
        return f"<Peer {self.peer_id[:12]} at {self.place.address}:{self.place.port}{how}>"

    @property
    def direct(self) -> bool:
        return self.path != "relay"

    def move(self, place: Place, transport: str) -> None:
        path = path_to(place.address)
        is_through_gateway = path == "direct" and transport != "udp"
        self.place = place
        self.path = path if place.direct and not is_through_gateway else "relay"


class Room:
    """The keys, history, members and listeners of one room.

    signing_keys     our identity here, in events and in sessions: the owner's keys if we have them
    is_ordered       only the log delivers publishes, one at a time
    is_own_feed      its owner also follows it, so listeners get our own events
    saves_reading    False if the application keeps the position in the log itself
    is_log_only      its publishes are never gossiped, and gossip for it is dropped
    has_publishes    False in a SessionRoom, which opens no log and saves no state
    """

    def __init__(
        self,
        me: Identity,
        shared_key: bytes,
        listeners: Listeners,
        restrictions: Restrictions = ORDINARY,
    ) -> None:
        """Raises KeyLengthError."""
        self.rule = restrictions.rule
        self.has_presence = restrictions.has_presence
        self.has_publishes = restrictions.has_publishes
        self.socket_peers = restrictions.socket_peers
        self.is_log_only = self.rule is not None or not self.has_presence
        self.is_sessions_only = (
            restrictions.is_sessions_only or self.socket_peers is SocketPeers.NONE
        )
        self.is_inbox = self.rule is not None and self.rule.is_inbox
        self.is_owner = self.rule is not None and self.rule.keys is not None
        self.signing_keys = self.rule.keys if self.rule and self.rule.keys else me.signing_keys
        self.packer = Packer(
            me.cluster_id, shared_key, me.signing_keys, self.rule, self.socket_peers
        )
        self.packer.is_sessions_only = self.is_sessions_only
        self.subcluster_id = self.packer.subcluster_id
        self.shared_key = bytes(shared_key)
        self.keys = Encryption.create_key_pair(self.shared_key)
        self.sealer = Sealer(self.keys)
        self.history = History()
        self.ledger = Ledger()
        self.state: RoomState | None = None
        self.is_ordered = False
        self.is_own_feed = False
        self.saves_reading = True
        self.counters: MutableMapping[str, int] = Counter()
        self.members: dict[str, Member] = {}
        self.census = Census()
        self.listeners = listeners
        self.users = Users()
        self.handle: object = None  # the Subcluster that the application sees

    @property
    def is_closed(self) -> bool:
        return self.listeners.is_closed

    @property
    def restrictions(self) -> Restrictions:
        return Restrictions(
            self.rule,
            self.has_presence,
            self.is_sessions_only,
            self.has_publishes,
            self.socket_peers,
        )

    def check_owner(self, action: str) -> None:
        if not self.is_owner:
            remedy = "open it with the owner's key pair" if self.rule else "this one has none"
            raise HistoryError(f"only the owner of a room can {action}: {remedy}", "denied")

    def check_open(self) -> None:
        if self.is_closed:
            raise ClosedError("this peer is closed, or this subcluster was left")

    def expect_log(self, has_log: bool) -> None:
        """A log can wait for slow listeners. It repeats events of any age, so gossip may too."""
        self.listeners.is_lossless = has_log or self.is_log_only
        self.packer.publish_age_max_s = math.inf if has_log else TAG_AGE_S_MAX

    def current(self, member: Member) -> Member:
        """This member, or its successor if it has left and come back with the same key."""
        listed = self.members.get(member.peer_id, member)
        return listed if listed.public_key == member.public_key else member

    def close(self) -> None:
        if self.state:
            self.state.close()
        self.listeners.close()
        for member in self.members.values():
            member.listeners.close()
