"""The application's listeners for the list of members, and for broadcasts.

A session never waits for a callback, or calls would wait too. Instead, while a callback is behind,
we ask its senders to pause. The queue has space left for the broadcasts in flight.
"""

from collections.abc import Callable, Container

from srpnode.peer.clock import monotonic
from srpnode.peer.session_room import SessionRoom
from srpnode.rooms import data
from srpnode.rooms.listener import Listener, Remover
from srpnode.rooms.members import wire
from srpnode.rooms.members.links import Link, Links
from srpnode.rooms.members.values import Broadcast, Member
from srpnode.rooms.members.waiting import Waiting
from srpnode.rooms.members.wire import Frame

FIRST_LIST_S = 0.8  # a crashed member prolongs the discovery, but must not hide the others
OVERHEAD_BYTES = 256  # of each waiting broadcast
# The queue of one callback:
RESUME_BYTES = 8_000_000
PAUSE_BYTES = 16_000_000
UNREAD_BYTES_MAX = 64_000_000
UNREAD_MAX = UNREAD_BYTES_MAX // OVERHEAD_BYTES


class Subscriber:
    """One callback of on_broadcast(). `on_read` runs when its queue becomes shorter."""

    def __init__(
        self,
        names: frozenset[str],
        callback: Callable[[Broadcast], object],
        on_read: Callable[[], None],
    ) -> None:
        self.names = names
        self.listener = Listener("on_broadcast()", self._call, UNREAD_MAX)
        self.unread_bytes = 0
        self._callback = callback
        self._on_read = on_read

    def admit(self, member: Member, frame: Frame) -> bool:
        if self.unread_bytes >= UNREAD_BYTES_MAX:
            return False
        self.unread_bytes += OVERHEAD_BYTES + len(frame.body)
        self.listener.post(member, frame)
        return True

    def _call(self, member: Member, frame: Frame) -> object:
        self.unread_bytes -= OVERHEAD_BYTES + len(frame.body)
        self._on_read()
        return self._callback(Broadcast(frame.name, data.decode(frame.body), member.id, member))


class Audience:
    def __init__(
        self, room: SessionRoom, links: Links, waiting: Waiting, event_names: Container[str]
    ) -> None:
        self._event_names = event_names
        self._room = room
        self._links = links
        self._watchers: list[Listener] = []
        self._subscribers: list[Subscriber] = []
        self._has_paused = False
        self._has_list = False
        self._first_list_s = monotonic() + FIRST_LIST_S
        waiting.add(self, self._try_first_list)

    def on_members(self, callback: Callable[[list[Member]], object]) -> Remover:
        def show() -> object:
            self._links.warn_if_crowded()
            return callback([link.member for link in self._links.listed()])

        def remove() -> None:
            self._watchers.remove(watcher)
            watcher.clear()

        watcher = Listener("on_members()", show)
        self._watchers.append(watcher)
        if self._has_list:
            watcher.post()
        return remove

    def on_broadcast(
        self, names: frozenset[str], callback: Callable[[Broadcast], object]
    ) -> Remover:
        def remove() -> None:
            self._subscribers.remove(subscriber)
            subscriber.listener.clear()
            self._resume_if_ready()

        subscriber = Subscriber(names, callback, self._resume_if_ready)
        self._subscribers.append(subscriber)
        return remove

    def announce_members(self) -> None:
        if self._has_list:
            for watcher in self._watchers:
                watcher.replace()

    def take_broadcast(self, link: Link, frame: Frame) -> None:
        subscribers = [each for each in self._subscribers if frame.name in each.names]
        if not subscribers and frame.name in self._event_names:
            self._links.warn_once(
                f"{frame.name!r} came as a broadcast, which on() does not get: "
                "listen with on_broadcast(), or send() it"
            )
        for subscriber in subscribers:
            if not subscriber.admit(link.member, frame):
                self._pause(link, wire.MISSING)
                self._room.count("drop_broadcast_unread")
                self._links.warn_once(
                    f"the callback for {frame.name!r} is too far behind, and misses broadcasts: "
                    "make it faster, or use send() and consume()"
                )
            elif subscriber.unread_bytes >= PAUSE_BYTES:
                self._pause(link, wire.BEHIND)

    def _pause(self, link: Link, pace: int) -> None:
        self._has_paused = True
        self._links.tell_pace(link, pace)

    def _resume_if_ready(self) -> None:
        if self._has_paused and all(each.unread_bytes < RESUME_BYTES for each in self._subscribers):
            self._has_paused = False
            for link in self._links.by_device.values():
                self._links.tell_pace(link, wire.READY)

    def _try_first_list(self) -> bool:
        is_due = monotonic() >= self._first_list_s and bool(self._links.listed())
        self._has_list = is_due or not self._links.is_discovering
        self.announce_members()
        return self._has_list
