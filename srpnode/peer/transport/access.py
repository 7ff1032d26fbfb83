"""Keeps a peer's access token current, and knows whether the bootstrap nodes admit the peer."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import logging
import math
from collections.abc import Awaitable, Callable
from typing import TypeVar

from srpnode.core import tokens
from srpnode.core.tokens import Token
from srpnode.peer.clock import monotonic, wall_s
from srpnode.peer.errors import AccessError
from srpnode.peer.options import Options
from srpnode.peer.tasks import Tasks
from srpnode.peer.transport.bootstrap import Bootstrap
from srpnode.peer.transport.core import Core
from srpnode.peer.waiting import Alarm, Waiters

RETRY_S = 1.0
RETRY_MAX_S = 30.0
CALLBACK_S = 30.0
AWAY_S = 8.0  # without a refusal; history repeats one every five seconds, unless we are idle
RENEW_AT = 0.8  # of the time that a token has left
JOIN_NODES = 3  # get each join (core/client/subscriptions.pxd)
JOIN_S = 1.0  # for a refusal to arrive, from a node that does not confirm
RENEWABLE = ("token_invalid", "token_expired", "token_revoked")
OF_TOKEN = (*RENEWABLE, "token_missing")

Source = Callable[[], object]
E = TypeVar("E", bound=BaseException)


class Access:
    """Calls its watchers when the token or a verdict changes.

    is_awaited  the first call of the token function, or the first after an outage, has not ended
    is_away     the server was unreachable, and has not judged our token since
    """

    def __init__(self, options: Options, bootstrap: Bootstrap) -> None:
        """Raises ValueError for a malformed token."""
        given = options["token"]
        self._source: Source | None = given if callable(given) else None
        self._context = contextvars.copy_context()  # shared by all calls of the token function
        self.token = None if given is None or self._source else tokens.read(given)
        self.is_awaited = self._source is not None
        self.is_away = False
        self.watchers: list[Callable[[], None]] = []
        self._bootstrap = bootstrap
        self._refusal_s = 1.25 * float(options["keep_alive_s"])  # until the next join is refused
        self._verdicts: dict[bytes, str] = {}  # of the nodes that do not admit us
        self._joins: dict[bytes, dict[bytes, tuple[str, float]]] = {}  # refusals by room and node
        self._served: set[bytes] = set()  # rooms
        self._may_renew = False  # a new token may still undo a refusal unnoticed
        self._history_refuses = False  # the token
        self._is_checked = False  # a node has verified our token
        self._renew_s = 0.0  # wall clock, which also runs during a suspend
        self._failure: Exception | None = None  # of the last call of the token function
        self._refused_s = -math.inf
        self._is_back = False  # the server has refused the token, after a silence
        self._cloned_until_s = -math.inf
        self._alarm = Alarm()
        self._waiters = Waiters()

    @property
    def is_admitted(self) -> bool:
        verdicts = self._current_verdicts()
        return not verdicts or "admitted" in verdicts

    @property
    def refusal(self) -> AccessError | None:
        """Why all nodes refuse this peer."""
        verdicts = self._current_verdicts()
        if not verdicts or "admitted" in verdicts or "pending" in verdicts:
            return None
        if self._may_renew and verdicts[0] in RENEWABLE:
            return None
        return self.add_cause(AccessError.of(verdicts[0]))

    @property
    def is_cloned(self) -> bool:
        """Whether a node has lately said that another running client holds our peer ID."""
        return monotonic() < self._cloned_until_s

    def add_cause(self, error: E) -> E:
        """Makes a failure of the token function the cause of an error."""
        if self._failure:
            error.__cause__ = self._failure
        return error

    def room_refusal(self, room: bytes) -> AccessError | None:
        """Why all nodes that got our join have refused it."""
        refusals = self._joins.get(room, {}).values()
        recent = [verdict for verdict, until_s in refusals if until_s > monotonic()]
        if recent and len(recent) >= min(self._current_verdicts().count("admitted"), JOIN_NODES):
            return AccessError.of(recent[0])
        return None

    def any_refusal(self) -> AccessError | None:
        return self.refusal or next(filter(None, map(self.room_refusal, self._joins)), None)

    async def current_token(self) -> Token | None:
        await self._waiters.wait(lambda: not self.is_awaited, None)
        return self.token

    async def token_for_guests(self) -> Token | None:
        """None if the nodes admit us without our token: it is then for another node."""
        token = await self.current_token()
        is_ignored = self._bootstrap.answering and self.is_admitted and not self._is_checked
        return None if is_ignored else token

    async def wait_for_renewal(self, old: Token | None, timeout_s: float | None) -> bool:
        return await self._waiters.wait(lambda: self.token != old, timeout_s)

    async def confirm_join(self, room: bytes) -> None:
        """Waits briefly for the nodes' response to a join. Raises AccessError."""
        await self._waiters.wait(lambda: room in self._served or self.any_refusal(), JOIN_S)
        if error := self.any_refusal():
            raise error

    def note_verdict(self, node: bytes, verdict: str, room: bytes) -> None:
        is_early = verdict in OF_TOKEN and self.renew_after_outage()
        if verdict in OF_TOKEN:
            self._note_refusal()
        if room:
            self._joins.setdefault(room, {})[node] = verdict, monotonic() + self._refusal_s
        elif verdict == "cloned":
            self._cloned_until_s = monotonic() + self._refusal_s
        elif verdict == "checks_tokens":
            self._is_checked = True
        elif verdict == "admitted":
            self._verdicts.pop(node, None)
            self._may_renew = self._source is not None
        elif is_early:
            self._verdicts.setdefault(node, "pending")
        else:
            is_asked_again = verdict == "token_missing" and self.token is not None
            self._verdicts[node] = "pending" if is_asked_again else verdict
        self.announce()

    def renew_after_outage(self) -> bool:
        """Returns whether a refusal of the token is early: the function needs the network too."""
        if self._source and self.is_away:
            self.is_awaited = True
            self._is_back = True
            self._alarm.ring()
            self._waiters.check()
        self.is_away = False
        return self.is_awaited

    def note_history(self, refuses_token: bool) -> None:
        """Takes the place of the nodes' verdicts for a client without a peer."""
        self._history_refuses = refuses_token
        if refuses_token:
            self._note_refusal()
        self._alarm.ring()

    def note_served(self, room: bytes) -> None:
        self._served.add(room)
        self._joins[room] = {
            node: at for node, at in self._joins.get(room, {}).items() if at[0] != "cluster"
        }
        self._waiters.check()

    def forget(self, room: bytes) -> None:
        self._served.discard(room)
        self._joins.pop(room, None)

    def announce(self) -> None:
        self._alarm.ring()
        for watcher in tuple(self.watchers):
            watcher()
        self._waiters.check()

    async def run(self, core: Core, tasks: Tasks) -> None:
        """Renews the token, and asks the nodes that have not admitted us again."""
        if self.token:
            core.use_token(self.token)
        pause_s = RETRY_S
        while True:
            if self._source and self._needs_token():
                await self._renew(self._source, tasks)
                core.use_token(self.token)
            elif self._is_waiting_for_node():
                core.use_token(self.token)
            else:
                pause_s = RETRY_S
                left_s = min(self._renew_s - wall_s(), RETRY_MAX_S) if self._source else math.inf
                await self._alarm.sleep_until(monotonic() + left_s)
                continue
            left_s = self._renew_s - wall_s()
            wait_s = max(left_s, RETRY_S) if 0 < left_s < pause_s else pause_s
            if await self._waiters.wait(lambda: self._is_back, wait_s):
                self._is_back = False
                pause_s = RETRY_S
                continue
            has_recovered = not self._is_waiting_for_node() and not self._history_refuses
            is_fresh = not self._source or wall_s() < self._renew_s
            pause_s = RETRY_S if has_recovered and is_fresh else min(2 * pause_s, RETRY_MAX_S)

    def _note_refusal(self) -> None:
        """The token function may have failed for want of the network, which has just returned."""
        if self._failure and monotonic() - self._refused_s > AWAY_S:
            self._is_back = True
            self._waiters.check()
        self._refused_s = monotonic()

    def _is_waiting_for_node(self) -> bool:
        return any(verdict != "admitted" for verdict in self._current_verdicts())

    def _needs_token(self) -> bool:
        is_refused = any(verdict in RENEWABLE for verdict in self._current_verdicts())
        return self.is_awaited or is_refused or self._history_refuses or wall_s() >= self._renew_s

    async def _renew(self, source: Source, tasks: Tasks) -> None:
        self._is_back = False
        try:
            text = self._context.run(source)
            if inspect.isawaitable(text):
                work = text if asyncio.iscoroutine(text) else _result_of(text)
                text = await tasks.call("token function", work, self._context, CALLBACK_S)
            token = tokens.read(text)
        except Exception as error:
            self._failure = error
            logging.getLogger("srpnode").exception("the token function failed; it is called again")
        else:
            if self._may_renew and token != self.token:
                self._verdicts = dict.fromkeys(self._verdicts, "pending")
            self._failure = None
            self._is_back = False
            self.token = token
            left_s = token.expires_s - wall_s()  # negative if our clock is ahead
            self._renew_s = wall_s() + (RENEW_AT * left_s if left_s > 0 else RETRY_MAX_S)
        self._may_renew = self.is_admitted and not self.is_awaited
        self.is_awaited &= self._is_back  # a call that began during the outage does not count
        self.announce()

    def _current_verdicts(self) -> list[str]:
        """A node at its quota answers no ping, but its verdict still holds."""
        nodes = self._bootstrap.nodes
        self._verdicts = {key: verdict for key, verdict in self._verdicts.items() if key in nodes}
        verdicts = [(node, self._verdicts.get(key, "admitted")) for key, node in nodes.items()]
        return [verdict for node, verdict in verdicts if node.answers or verdict == "quota"]


async def _result_of(work: Awaitable[object]) -> object:
    return await work
