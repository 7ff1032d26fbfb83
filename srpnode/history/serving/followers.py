"""Pushes the pages of a room to the clients that follow it.

The followers at one cursor form a group, which writes one page to each socket and then moves to
the page's cursor. A group at the end of the log gets its page from the commit, without a task or a
query. A group that is behind, or that missed a commit, reads from the engine to catch up.

    WAITING --a page that can leave at once--> WAITING, at the page's cursor
    WAITING --a page with only other names--> the same; a later page tells the client the cursor
    WAITING --a page that has to wait--> SENDING --it has left--> WAITING, at the page's cursor
    instead of WAITING, without credit: PAUSED --refill()--> WAITING
    any state --an error, or end()--> ENDED

Invariants:
  - A client learns at once of a cursor that passes its own append. Otherwise a device that sends
    one event and stops would keep a position before that event, and see a gap once it expires.
  - A follower is in a group exactly while it is WAITING, so it gets each page once and in order.
  - A group without a task has read the room since its last change.
  - A group never waits for a socket. Only a follower that is SENDING has a task of its own, and it
    holds one page, which the buffer budget counts. What it misses meanwhile stays in the engine.
  - A request gets one last response, and no page after it.
"""

from __future__ import annotations

import asyncio
from enum import Enum, auto

from srpnode.core.logwire import LogError, position
from srpnode.history.serving.outlet import Outlet
from srpnode.history.serving.pages import Page, make_page
from srpnode.history.serving.requests import Request
from srpnode.history.serving.room import RoomLog

PROGRESS_S = 10.0  # a client learns of a cursor after other names at most so much later


class State(Enum):
    WAITING = auto()
    SENDING = auto()
    PAUSED = auto()
    ENDED = auto()


Place = tuple[RoomLog, str | None, int]  # a room, the cursor, and the most records in a page
Groups = dict[Place, "Group"]  # of all rooms


class Group:
    """The followers at one place. It ends with its last member."""

    __slots__ = "_groups", "_has_changed", "_place", "_reader", "members"

    def __init__(self, groups: Groups, place: Place) -> None:
        self.members: dict[Follower, None] = {}
        self._groups = groups
        self._place = place
        self._has_changed = True
        self._reader: asyncio.Task[None] | None = asyncio.create_task(self._catch_up())
        groups[place] = self
        place[0].listeners[self] = None

    def remove(self, follower: Follower) -> None:
        del self.members[follower]
        if not self.members:
            self._dissolve()

    def note_change(self, after: str, page: Page | None) -> None:
        _, cursor, limit = self._place
        if page and after == cursor and not self._reader and len(page.header["records"]) <= limit:
            self._pass_on(page)
        else:
            self._has_changed = True
            self._reader = self._reader or asyncio.create_task(self._catch_up())

    async def _catch_up(self) -> None:
        try:
            while self._has_changed and self.members:
                self._has_changed = False
                log, cursor, limit = self._place
                page = await log.read_news(cursor, limit)
                if page and self.members:  # nats-py can lose a cancellation
                    self._has_changed = True
                    self._pass_on(page)
                    del page  # no budget counts it
                    await asyncio.sleep(0)  # SQLite reads without yielding
        except Exception as error:
            for follower in list(self.members):
                self.remove(follower)
                follower.fail(error)
        self._reader = None

    def _pass_on(self, page: Page) -> None:
        """Those that keep up move to the place after the page together."""
        log, _, limit = self._place
        place = log, page.header["cursor"], limit
        self.members = {each: None for each in self.members if each.take(page, place)}
        ahead = self._groups.get(place, self)
        if ahead is not self:
            ahead.members |= self.members
            self.members = {}
        if self.members:
            del self._groups[self._place]
            self._groups[place] = self
            self._place = place
        else:
            self._dissolve()

    def _dissolve(self) -> None:
        del self._groups[self._place]
        del self._place[0].listeners[self]
        if self._reader:
            self._reader.cancel()


class Follower:
    """One `follow`. It starts at once."""

    __slots__ = (
        "_credit_bytes",
        "_expects_more",
        "_groups",
        "_names",
        "_outlet",
        "_own_position",
        "_place",
        "_progress",
        "_state",
        "request_id",
    )

    def __init__(self, request: Request, log: RoomLog, outlet: Outlet, groups: Groups) -> None:
        self.request_id = request.id
        self._outlet = outlet
        self._groups = groups
        self._place: Place = log, request.after, request.limit
        self._names = request.names
        self._own_position = 0  # of the client's last append to the room
        self._expects_more = False  # the last page said so
        self._progress: asyncio.TimerHandle | None = None  # while the client's cursor is behind
        self._credit_bytes = request.credit
        self._state = State.PAUSED
        self._wait()

    def refill(self, credit_bytes: int) -> None:
        self._credit_bytes += credit_bytes
        if self._state is State.PAUSED:
            self._wait()

    def note_append(self, cursor: str) -> None:
        """The client has appended this record. Its page can come before or after this call."""
        self._own_position = position(cursor)
        if self._progress and not self._is_before_own(self._place[1]):
            self._cancel_progress()
            self._tell_progress()

    def end(self) -> bool:
        """Returns whether the caller owes the request its last response."""
        state = self._state
        self._state = State.ENDED
        if state is State.WAITING:
            self._cancel_progress()
            self._groups[self._place].remove(self)
        return state is not State.ENDED

    def take(self, page: Page, place: Place) -> bool:
        """The group moves on with this page. Returns whether to stay in it, at `place`."""
        after = self._place[1]
        self._place = place
        if self._names is not None:
            page = page.select(self._names, after)
            header = page.header
            has_news = header["records"] or header["gap"] or header["more"] or self._expects_more
            if not has_news and not self._is_before_own(after):
                self._plan_progress()
                return True
            self._expects_more = header["more"]
            self._cancel_progress()
        return self._push(page)

    def fail(self, error: Exception) -> None:
        """The group has ended with this error, or the budget has refused the page."""
        self._state = State.ENDED
        self._cancel_progress()
        refusal = self._outlet.make_refusal(error)
        self._outlet.start(self._outlet.respond(self.request_id, refusal))

    def _is_before_own(self, cursor: str | None) -> bool:
        return cursor is not None and position(cursor) < self._own_position

    def _push(self, page: Page) -> bool:
        """Returns whether the follower is still WAITING."""
        size = self._outlet.deliver_now(self.request_id, page)
        self._credit_bytes -= size
        if not size:
            self._state = State.SENDING
            self._outlet.start(self._send(page))
        elif self._credit_bytes <= 0:
            self._state = State.PAUSED
        else:
            return True
        return False

    def _plan_progress(self) -> None:
        if not self._progress:
            self._progress = asyncio.get_running_loop().call_later(PROGRESS_S, self._tell_progress)

    def _cancel_progress(self) -> None:
        if self._progress:
            self._progress.cancel()
            self._progress = None

    def _tell_progress(self) -> None:
        self._progress = None
        if not self._push(make_page([], cursor=self._place[1], more=False, gap=False)):
            self._groups[self._place].remove(self)

    async def _send(self, page: Page) -> None:
        if self._state is State.ENDED:
            return
        try:
            await self._outlet.deliver(self.request_id, page)
        except LogError as error:
            self.fail(error)
        if self._state is State.SENDING:
            self._credit_bytes -= len(page.encode(self.request_id))
            self._wait()

    def _wait(self) -> None:
        if self._credit_bytes > 0:
            self._state = State.WAITING
            group = self._groups.get(self._place) or Group(self._groups, self._place)
            group.members[self] = None
        else:
            self._state = State.PAUSED
