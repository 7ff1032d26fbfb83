"""Keeps the members that the application sees, and reports #join, #path and #leave."""

from __future__ import annotations

from collections.abc import Callable

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.room import Member, Place, Room
from srpnode.peer.delivery.sessions.roster import Joined, Left, Roster
from srpnode.peer.errors import Undelivered
from srpnode.peer.listening.listeners import Listeners
from srpnode.peer.transport.core import pack_room


class Presence:
    """Follows the roster of one room.

    on_join     makes the object that stands for a member in events
    on_leave    is called before #leave
    report      gets each unacknowledged message of that member, and the listeners concerned
    """

    def __init__(self, context: Context, room: Room, roster: Roster) -> None:
        self.on_join: Callable[[Member], object] = lambda member: member
        self.on_leave: Callable[[Member], None] = lambda _: None
        self.report: Callable[..., None] = context.failures.report
        self._context = context
        self._room = room
        self._roster = roster
        self._transport = "udp"

    def add(self, joined: Joined) -> None:
        peer_id = joined.peer_id.hex()
        contact = self._roster.find(joined.peer_id)
        place = contact.place if contact and contact.place else joined.place
        self._tell_core(joined.peer_id, is_listed=True)
        members = self._room.members
        member = members.get(peer_id) or Member(peer_id, place, Listeners(self._context.runner))
        if hello := joined.hello:
            member.reliable = True
            member.session = joined.session
            member.public_key = hello.public_key
            member.capabilities = hello.capabilities
        self._room.census.note_progress(peer_id, monotonic())
        self._room.census.note_listed(peer_id, member.capabilities, member.public_key)
        if peer_id not in members:
            members[peer_id] = member
            member.move(place, self._transport)
            member.handle = self.on_join(member)
            self._announce("#join", member)

    def move(self, peer_id: str, place: Place) -> None:
        if member := self._room.members.get(peer_id):
            before = member.path
            member.move(place, self._transport)
            if member.path != before:
                member.listeners.hand_out("#path", member.path)
                self._announce("#path", member)

    def set_transport(self, transport: str) -> None:
        self._transport = transport
        for member in tuple(self._room.members.values()):
            self.move(member.peer_id, member.place)

    def remove(self, left: Left) -> None:
        """Also reports the messages that the member has not acknowledged."""
        room = self._room
        peer_id = left.peer_id.hex()
        self._tell_core(left.peer_id, is_listed=False)
        member = room.members.get(peer_id)
        concerned = [each.listeners for each in (member, *member.predecessors)] if member else []
        concerned += room.listeners, self._context.listeners
        for record in left.undelivered:
            failure = Undelivered(record.event, record.payload, peer_id, left.reason)
            self.report(failure, *concerned)
        room.census.note_gone(peer_id)
        if member:
            del room.members[peer_id]
            member.session = None
            self.on_leave(member)
            self._announce("#leave", member)
            member.listeners.close()

    def _tell_core(self, peer_id: bytes, is_listed: bool) -> None:
        if not self._roster.is_leaving:  # the core may have this room again, for another roster
            ids = pack_room(self._context.me.cluster_id, self._room.subcluster_id) + peer_id
            self._context.core.note_member(ids, is_listed)

    def _announce(self, event: str, member: Member) -> None:
        if not self._roster.is_leaving:
            self._room.listeners.hand_out(event, member.handle)
            self._context.listeners.hand_out(event, member.handle)
