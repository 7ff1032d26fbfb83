"""Runs a client of join() on its WebSocket alone, until it needs a peer. standby.js is its twin.

    FIRST CONTACT --history accepts us--> STANDING BY --end(), later than READY_S--.
      |                                     |                                      |
      | history is absent, refuses          | end(), within READY_S                |
      | or does not respond                 v                                      v
      '------------------------------> PEER STARTING                          STANDING IN
                                            |                                      |
                                            '----------------> ENDED <-------------'
                                    a node responds, the server fails, or START_S is over

Before end(), this file does for the connection to history what the nodes otherwise do: it notices
a change of network, and has a refused token renewed. The peer then runs until the client closes.
The client fetches /srp/peers once, so that a later peer finds the nodes while HTTP is down.

The two states after end() follow from timestamps. While the PEER is STARTING, an empty list of
members proves nothing. STANDING IN is a case of that state, in which the program may take the peer
to be ready: the network then counts as online, with the address that history sees.

Invariant: after the first contact, no outage or refusal starts the peer. Otherwise one restart of
the server would leave every client with a peer.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable

from srpnode.core.logwire import Frame
from srpnode.net.system import system
from srpnode.peer.clock import monotonic, wall_s
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.log.connection import TICK_S
from srpnode.peer.errors import NetworkError, ServiceError
from srpnode.peer.tasks import Tasks
from srpnode.peer.transport import service, web
from srpnode.peer.transport.access import RENEWABLE, Access
from srpnode.peer.waiting import Alarm

ASLEEP_S = 5.0  # a tick that is this late means that the machine was suspended
SETTLE_S = 0.25  # one change of network causes several reports
START_S = 15.0  # for a peer to reach a node, before an empty list of members counts
SILENT_S = 5.0  # the same, while history does not respond either
READY_S = 0.05  # after the first contact, when a peer that had started at once could be ready


class Standby:
    """The peer of network() never stands by, so it never calls begin()."""

    def __init__(self, log: LogClient, access: Access, start_peer: Callable[[], None]) -> None:
        self.is_active = False
        self._log = log
        self._access = access
        self._start_peer = start_peer
        self._tasks: list[asyncio.Task[None]] = []
        self._contact_s = math.inf
        self._ended_s = -math.inf
        self._patience_s = 0.0
        self._pong: asyncio.Future[Frame] | None = None  # to the ping at the start of the peer

    @property
    def is_peer_starting(self) -> bool:
        """Holds only until a node responds, which the caller checks."""
        has_failed = self._log.problem or self._access.refusal
        is_silent = not self._log.connection or (self._pong and not self._pong.done())
        start_s = SILENT_S if is_silent else START_S
        return monotonic() < self._ended_s + start_s and not has_failed

    @property
    def is_standing_in(self) -> bool:
        """Also holds only until a node responds. Another thread may ask just before end()."""
        if self.is_active:
            return monotonic() > self._contact_s + READY_S
        return self.is_peer_starting and self._ended_s > self._contact_s + READY_S

    @property
    def _has_contact(self) -> bool:
        return self._contact_s < math.inf

    def begin(self, tasks: Tasks, patience_s: float) -> None:
        """patience_s: for the first contact"""
        self.is_active = True
        self._patience_s = patience_s
        self._log.watchers.append(self._follow_log)
        self._tasks = [
            tasks.start("standby", self._end_without_history),
            tasks.start("network changes", self._watch_network),
            tasks.start("silence", self._watch_silence),
        ]

    def end(self) -> None:
        """Starts the peer, unless it runs. Raises NetworkError, and then still stands by."""
        if self.is_active:
            self._start_peer()
            self._ended_s = monotonic()
            if connection := self._log.connection:
                self._pong = connection.ping()
            self.close()

    def close(self) -> None:
        self.is_active = False
        for task in self._tasks:
            task.cancel()

    async def wait_for_contact(self) -> bool:
        """Returns whether history has accepted us. If not, the peer starts. Raises NetworkError."""
        log = self._log
        await log.waiters.wait(lambda: self._has_contact or log.has_tried_all, self._patience_s)
        if not self._has_contact:
            self.end()
        return self._has_contact

    def _follow_log(self) -> None:
        if self._log.connection and not self._has_contact:
            self._contact_s = monotonic()
        problem = self._log.problem
        self._access.note_history(refuses_token=problem is not None and problem.reason in RENEWABLE)

    async def _end_without_history(self) -> None:
        try:
            await self.wait_for_contact()
            await self._log.waiters.wait(lambda: not self._log.is_used, None)
            self.end()
        except NetworkError as error:  # the first use of members tries again
            self._log.warn_once("the peer cannot start: %s", error)

    async def _watch_network(self) -> None:
        alarm = Alarm()
        with contextlib.suppress(OSError), system.watch_network(lambda _: alarm.ring()):
            while True:
                await alarm.sleep_until(math.inf)
                self._log.recheck()
                await asyncio.sleep(SETTLE_S)

    async def _watch_silence(self) -> None:
        """Notices a suspend, and a change that the system does not report, as of a NAT."""
        while True:
            before_s = wall_s()
            await asyncio.sleep(TICK_S)
            if wall_s() - before_s > TICK_S + ASLEEP_S or await self._is_only_connection_silent():
                self._log.recheck()

    async def _is_only_connection_silent(self) -> bool:
        """A slow link or server delays a new connection too, and is no reason to reconnect."""
        connection = self._log.connection
        if not connection or not connection.is_overdue:
            return False
        try:
            await web.get(self._log.url, service.PATH)
        except ServiceError:
            return False
        return connection is self._log.connection and connection.is_overdue
