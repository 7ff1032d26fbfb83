"""Keeps a connection to one of the log services, and knows whether the application has history.

A service that stays silent loses its connection (connection.py), and the next one is tried. Only
then has a stalled log failed: `problem` is set, and synced rooms report #unsynced. Attempts never
end, and repeated failures log one warning.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
import random
from collections.abc import Callable, Sequence
from urllib.parse import urlsplit

from srpnode.core import logwire
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.connection import (
    PATIENCE_TICKS,
    TRANSIENT,
    Connection,
    HistoryOffError,
    unavailable,
    unsupported,
)
from srpnode.peer.delivery.log.retries import Retries
from srpnode.peer.delivery.room import Room
from srpnode.peer.delivery.state.state import State
from srpnode.peer.errors import HistoryError, NetworkError
from srpnode.peer.tasks import cancel
from srpnode.peer.transport import web
from srpnode.peer.transport.access import Access
from srpnode.peer.waiting import Alarm, Waiters
from srpnode.peer.wire.ownership import Rule

RETRY_S = 0.25
RETRY_MAX_S = 5.0
REFUSED_MAX_S = 30.0  # reached after half an hour; each attempt costs a TLS handshake
# The operator may turn history on. The pause is a tenth of the time that it has been off.
RECHECK_S = 2.0
RECHECK_MAX_S = 600.0
AWAITED_RECHECK_S = 10.0
FAILURES_BEFORE_WARNING = 6
DOWNLOADS_MAX = 2  # large records in memory
NO_HISTORY = "no history"  # in the state folder; False once the client has seen history
NO_GOSSIP = "no gossip"  # in the state folder
LOG_ONLY = (
    "a room with an owner or without presence needs history: turn it on for the application on "
    "the server"
)
MISSING = (
    "the server has lost this application's history setting. Restore its configuration; to give "
    'history up, set history = "off" there, or history=False in this client'
)
COUNTERS = (
    "history_disconnects",
    "history_gaps",
    "history_appended_bytes",
    "gossip_skipped",
    "drop_history_record",
    "drop_history_replay",
    "drop_history_unproved",
    "outbox_full",
    "attachments_waited",
    "drop_gossip_held",
    "drop_unreliable",
    "history_bypassed",
    "history_unverified",
)


class LogClient:
    """Calls its watchers when one of these changes:

    has_history     None until it is known
    wants_gossip    whether committed events are gossiped too
    refuses_gossip  the opposite, but remembered from earlier runs; None until it is known
    connection      once the service has accepted it
    problem         why there is no connection
    """

    def __init__(
        self, cluster_id: bytes, state: State | None, urls: Sequence[str], access: Access
    ) -> None:
        self.has_history: bool | None = None if urls else False
        self.wants_gossip = False
        self.allows_snapshots = False
        self.can_probe = False
        self.retention_s = math.inf
        self.refuses_gossip: bool | None = state.get(NO_GOSSIP, None) if state else None
        self.connection: Connection | None = None
        self.problem: HistoryError | None = None
        self.is_rechecking = False  # the refusal is old, so calls wait for the running attempt
        self.url = ""  # of the last service
        self.endpoint = ("", 0)  # of that URL
        self.watchers: list[Callable[[], None]] = []
        self.waiters = Waiters()
        self.retries = Retries(lambda: self.connection, self.connected)
        self.downloads = asyncio.Semaphore(DOWNLOADS_MAX)
        self.uploading = asyncio.Lock()  # a connection takes one large record at a time
        self.counters = dict.fromkeys(COUNTERS, 0)
        self._cluster_id = cluster_id
        self._state = state
        self.urls = random.sample(urls, len(urls))  # spreads clients over the services
        self._without_history: set[str] = set()
        self._has_seen = state is not None and state.get(NO_HISTORY, None) is False
        self._absent_s = math.inf  # since when no service has history
        self._recheck_max_s = RECHECK_MAX_S
        self._failures = 0  # since the last connection that lasted
        self._busy_until_s = -math.inf  # the application has recently waited for the service
        self._failed_probes = 0
        self._patience_ticks = PATIENCE_TICKS
        self._warnings: set[str] = set()
        self._alarm = Alarm()
        self._access = access
        self._token = access.token
        access.watchers.append(self._follow_token)

    @property
    def is_used(self) -> bool:
        """Whether the application has history, or may have."""
        return self.has_history is not False

    @property
    def is_first_contact(self) -> bool:
        """Whether no service has ever accepted this client, so that none has an event of it."""
        return self.refuses_gossip is None and not self._has_seen

    @property
    def has_tried_all(self) -> bool:
        """Whether every service has failed since the last connection that lasted."""
        return self._failures >= len(self.urls)

    @property
    def refusal(self) -> HistoryError | None:
        """Why the service turns us away, unless waiting is likely to help."""
        if self.problem and self.problem.code == "no_history":
            return self.problem if self._has_seen else None
        return self.problem if self.problem and self.problem.code not in TRANSIENT else None

    def obstacle(self, rule: Rule | None) -> HistoryError | None:
        """Why the server cannot carry a log-only room. An outage is no such reason."""
        if self.has_history is False and self._without_history:
            return HistoryError(LOG_ONLY, "no_history")
        return (
            unsupported() if rule and self.connection and not self.connection.has_owners else None
        )

    def note_announcement(self, url: str, has_log: bool) -> None:
        """Takes what /srp/peers says, which also passes a proxy that blocks WebSockets."""
        if url in self.urls and not self.connection:
            if has_log:
                self._alarm.ring()
            elif not self._has_seen:
                self._note_absence(url)
                self._announce()

    def recheck(self) -> None:
        """The network has changed, so a connection may be dead or possible again."""
        if self.connection:
            self.connection.probe()
        self.hurry()

    def hurry(self) -> None:
        """Ends the pause between two attempts."""
        if not self.connection and self.has_history is not False:
            self._alarm.ring()

    def note_call(self) -> None:
        """A call needs the service. Only an idle client may dial slowly while it is refused."""
        if self._may_dial_slowly():
            self.hurry()
            self.is_rechecking = self.is_used
        self._busy_until_s = monotonic() + REFUSED_MAX_S

    def _may_dial_slowly(self) -> bool:
        return self.refusal is not None and monotonic() > self._busy_until_s

    def expect_history(self) -> None:
        """The application cannot do without history, so it must notice soon when that is on."""
        self._recheck_max_s = AWAITED_RECHECK_S
        if self.has_history is False:
            self._alarm.ring()

    def warn_once(self, text: str, *values: object) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            logging.getLogger("srpnode").warning(text, *values)

    def report(self, room: Room, error: HistoryError, warning: str = "%s") -> None:
        """The room cannot be read. Causes #error, or else one log line for each code."""
        self._hand_out(room, "#error", error, warning)

    def warn(self, room: Room | None, error: HistoryError) -> None:
        """The room goes on working. Causes #warning, or else one log line for each code."""
        self._hand_out(room, "#warning", error, "%s")

    def _hand_out(self, room: Room | None, event: str, error: HistoryError, line: str) -> None:
        is_heard = room is not None and room.listeners.has_listener(event)
        if not is_heard and error.code not in self._warnings:
            self._warnings.add(error.code)
            logging.getLogger("srpnode").warning(line, error)
        if room:
            room.listeners.hand_out(event, error)

    async def connected(self) -> Connection:
        while not self.connection:
            self.note_call()
            await self.waiters.wait(lambda: self.connection, None)
        return self.connection

    async def run(self) -> None:
        for url in itertools.cycle(self.urls):
            try:
                await self._use(url)
            except HistoryError as error:
                self._lose(url, error)
            except (NetworkError, OSError) as error:
                self._lose(url, unavailable(str(error)))
            longest_s = REFUSED_MAX_S if self._may_dial_slowly() else RETRY_MAX_S
            pause_s = min(RETRY_S * self._failures, longest_s)
            if self._without_history.issuperset(self.urls):
                self._absent_s = min(self._absent_s, monotonic())
                pause_s = min(RECHECK_S + (monotonic() - self._absent_s) / 10, self._recheck_max_s)
            await self._alarm.sleep_until(monotonic() + pause_s * random.uniform(0.5, 1.5))

    async def _use(self, url: str) -> None:
        """Raises the reason why the connection has ended."""
        await self._access.current_token()
        self.url = url
        parts = urlsplit(url)
        self.endpoint = parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
        dial = web.websocket(url, "/srp/log", logwire.SUBPROTOCOL, logwire.RESPONSE_BYTES_MAX)
        async with dial as socket:
            connection = Connection(socket, self._cluster_id, self.endpoint[0])
            connection.failed_probes = self._failed_probes
            connection.patience_ticks = self._patience_ticks
            work = (
                connection.receive(),
                connection.transmit(),
                connection.watch(),
                connection.run_probes(),
            )
            tasks = [asyncio.create_task(each) for each in (self._greet(url, connection), *work)]
            try:
                # gather() would replace our cancellation with a simultaneous failure.
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
                next(task for task in tasks if task in done).result()
            finally:
                self.connection = None
                self._failed_probes = connection.failed_probes
                self._patience_ticks = connection.patience_ticks
                connection.close()
                await cancel(tasks)

    async def _greet(self, url: str, connection: Connection) -> None:
        token = self._access.token
        terms = await connection.greet(token)
        self.connection = connection
        self.problem = None
        self.is_rechecking = False
        self.has_history = True
        self.wants_gossip = terms.get("gossip") is not False
        self.refuses_gossip = not self.wants_gossip
        self.allows_snapshots = terms.get("snapshots") is True
        self.can_probe = terms.get("probe") is True
        if isinstance(retention_s := terms.get("retention_s"), int | float):
            self.retention_s = retention_s or math.inf
        self._without_history.clear()
        self._has_seen = True
        self._absent_s = math.inf
        if self._state:
            self._state.note(NO_HISTORY, False)
            self._state.note(NO_GOSSIP, self.refuses_gossip)
        self._announce()
        self.retries.hurry()
        while True:
            if await self._access.wait_for_renewal(token, RETRY_MAX_S if self._failures else None):
                token = self._access.token
                await connection.greet(token)
            self._failures = 0

    def _follow_token(self) -> None:
        """A new token may end a refusal, so it is shown at once."""
        if self._token != self._access.token and self.refusal:
            self.hurry()
        self._token = self._access.token

    def _lose(self, url: str, error: HistoryError) -> None:
        self.problem = error
        self.is_rechecking = False
        self._failures += 1
        if error.code == "no_history" and self._has_seen and not isinstance(error, HistoryOffError):
            self.problem = HistoryError(MISSING, error.code)
            self.has_history = True
            self._without_history.discard(url)
            self.warn_once("events wait in the outbox: %s", MISSING)
        elif error.code == "no_history":
            self._note_absence(url)
        else:
            self.counters["history_disconnects"] += 1
            if self._state and self._state.get(NO_HISTORY, False):
                self.has_history = False
            if self._failures >= FAILURES_BEFORE_WARNING and self.has_history is not False:
                self.warn_once("the peer keeps trying; events, if any, are queued: %s", error)
        self._announce()

    def _note_absence(self, url: str) -> None:
        """One service without history does not overrule another that is known to have it."""
        self._without_history.add(url)
        is_unknown = self.has_history is None and self.has_tried_all
        if (is_unknown and not self._has_seen) or self._without_history.issuperset(self.urls):
            self.has_history = False
            self._has_seen = False
            if self._state:
                self._state.note(NO_HISTORY, True)

    def _announce(self) -> None:
        for watcher in tuple(self.watchers):
            watcher()
        self.waiters.check()
