"""The parts of one room that all handles of a client share."""

from collections import deque
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.room import Restrictions, Room
from srpnode.peer.delivery.state.spool import Spool
from srpnode.peer.errors import Undelivered
from srpnode.peer.listening.listeners import Listeners
from srpnode.peer.network import ClientNetwork
from srpnode.rooms import keys
from srpnode.rooms.backlog import Backlog
from srpnode.rooms.members.members import Members
from srpnode.rooms.positions import Positions
from srpnode.rooms.read_health import ReadHealth
from srpnode.rooms.records import Records
from srpnode.rooms.sender import Sender
from srpnode.rooms.server import Server
from srpnode.rooms.status import CLOSED, Status, StatusReporter
from srpnode.rooms.values.copy import ValueCopy
from srpnode.rooms.values.register import Setbacks
from srpnode.rooms.values.values import Values
from srpnode.rooms.waits import Waits

EVENT_NAMES_MAX = 64


class SharedRoom:
    """It lasts while it has a handle, an unconfirmed event or a change, and then calls `on_end`.

    handles       for each open handle, the function that closes it
    event_names   the latest names given to on(), to notice one that means a broadcast
    last_sent     the cursor of the last event that send() has returned
    """

    def __init__(
        self,
        network: ClientNetwork,
        context: Context,
        server: Server,
        setbacks: Setbacks,
        shared_key: bytes,
        on_end: Callable[[], object],
        is_local_first: bool,
    ) -> None:
        """Raises StateError."""
        state = context.state
        restrictions = Restrictions(has_presence=False)
        room = Room(context.me, shared_key, Listeners(context.runner), restrictions)
        backlog = Backlog(Spool(state, shared_key) if state else None)
        self.server = server
        self.fingerprint = keys.fingerprint(context.me.cluster_id, room.subcluster_id)
        self.records = Records(server.log, room)
        self.positions = Positions(state, room.subcluster_id)
        self.reporter = StatusReporter(self.fingerprint, self.status, server.problems)
        self.sender = Sender(server, self.records, backlog, self.check)
        self.handles: list[Callable[[], None]] = []
        self.event_names: deque[str] = deque(maxlen=EVENT_NAMES_MAX)
        self.last_sent: str | None = None
        self._reads = ReadHealth(self.reporter.check)
        self.records.archive.on_outcome = self._reads.note
        open_copy = (
            partial(ValueCopy, state, room.subcluster_id, shared_key)
            if state and is_local_first
            else None
        )
        self.values = Values(context, server, setbacks, self._reads, shared_key, open_copy)
        self._needs_history = False
        self._is_closed = False
        self._on_end = on_end
        self._network = network
        self._members_key = keys.members_key(shared_key)
        self._members: Members | None = None
        self._upload = context.tasks.start("history upload", self.sender.appender.upload)
        server.watchers.append(self.reporter.check)
        if not self.sender.is_idle:
            self.use_events()

    def status(self) -> Status:
        if self._is_closed:
            return CLOSED
        status = self.server.status(self._needs_history)
        if status.ok and (problem := self.sender.problem or self._reads.problem):
            status = Status.of(problem)
        failure = self._members.reach.failure if self._members else None
        if failure is None:
            return status
        return replace(status if self._needs_history else failure, members_problem=failure.message)

    def use_events(self) -> None:
        """From now on, a lack of history is a problem."""
        if not self._needs_history:
            self._needs_history = True
            self.server.log.expect_history()
            self.reporter.check()

    def use_members(self) -> Members:
        """The client is present from the first call on, until the last handle closes."""
        if self._members is None:
            self._members = Members(
                self._network,
                self.server,
                self._members_key,
                self.event_names,
                self.reporter.check,
                self.sender.hold,
            )
        return self._members

    def release_members(self, handle: object) -> None:
        """That handle has closed."""
        if self._members:
            self._members.release(handle)
            if not self.handles:
                self._members.close()
                self._members = None

    def check(self) -> None:
        """A handle has closed, or the sender has news."""
        self.reporter.check()
        if not self.handles and self.sender.is_idle and self.values.is_idle:
            self.close()

    async def drain(self, timeout_s: float | None, handle: Waits | None = None) -> None:
        """Waits for the queued events, and for the changes of a closed handle or of all."""
        start_s = monotonic()
        try:
            await self.values.finish(timeout_s, handle)
        finally:
            self.check()
        if timeout_s is not None:
            timeout_s = max(0.0, start_s + timeout_s - monotonic())
        await self.sender.drain(timeout_s)

    def close_handles(self) -> None:
        for close in tuple(self.handles):
            close()

    def close(self) -> list[Undelivered]:
        """Returns the events that it gives up."""
        if self._is_closed:
            return []
        self._is_closed = True
        self.close_handles()
        self.values.close()
        self.server.watchers.remove(self.reporter.check)
        self.server.problems.note(self.fingerprint, CLOSED)
        self._upload.cancel()
        self._on_end()
        return self.sender.close()
