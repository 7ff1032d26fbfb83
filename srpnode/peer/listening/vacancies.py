"""Keeps the place of a listener that has left a room with history, for the next listener.

A listener that leaves while it is behind opens a vacancy. It is behind while its room catches up,
or while it works through waiting events. The vacancy takes its waiting events, and all later ones.

    OPEN --a listener for its name is added--> that listener gets the events
      |----RETURN_S without one--------------> they are passed and reported
      '----the room is left or closed--------> they stay unfinished

After a loop that was not behind, the next listener waits for a new event. Such a loop opens a live
vacancy, which only lets us report the events that nobody got. Once a listener is added, they move
to a vacancy that takes nothing more, and that no listener gets.

Invariants: a vacancy delays reading by at most RETURN_S, except in an ordered room without any
listener, which waits. The vacancy of a callback that off() has removed never delays reading, and
is passed when the room ends, so that the saved cursor moves on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from srpnode.peer.clock import monotonic
from srpnode.peer.listening.backlog import Backlog
from srpnode.peer.listening.jobs import Outcome, Receipt

RETURN_S = 50.0  # below the default timeout of once() and erase(), which may wait for #synced
PAUSE_S = 2.0  # a catch-up waits so long for a loop, so that #synced follows a quick restart
EVENTS_MAX = 8192  # in a vacancy; reading then waits
BYTES_MAX = 32_000_000


class Vacancy(Backlog):
    """event: "" for the vacancy of the loops that were not behind."""

    def __init__(self, event: str, is_dismissed: bool, is_live: bool, pause_s: float) -> None:
        super().__init__()
        self.event = event
        self.is_dismissed = is_dismissed
        self.is_live = is_live
        self.pause_until_s = monotonic() + pause_s
        self.timer: asyncio.TimerHandle | None = None

    @property
    def is_full(self) -> bool:
        return self.has_reached(EVENTS_MAX, BYTES_MAX)


class Vacancies:
    """The vacancies of one room, by event name and oldest first."""

    def __init__(
        self,
        report: Callable[[list[Receipt]], None],
        may_pass: Callable[[], bool],
        on_removed: Callable[[str], None],
    ) -> None:
        self.is_catching_up = False
        self.open: dict[str, list[Vacancy]] = {}
        self._report = report
        self._may_pass = may_pass
        self._on_removed = on_removed

    def add(
        self,
        event: str,
        waiting: Backlog,
        *,
        is_dismissed: bool = False,
        is_live: bool = False,
        pause_s: float = 0.0,
    ) -> None:
        vacancy = None
        if not event:
            vacancy = self._find("")
        if vacancy is None:
            vacancy = Vacancy(event, is_dismissed, is_live, pause_s)
            self.open.setdefault(event, []).append(vacancy)
            self._start_timer(vacancy)
        vacancy.take_over(waiting)
        if not event and vacancy.is_full:
            self._pass(vacancy)

    def put(self, event: str, value: object, receipt: Receipt) -> None:
        for vacancy in self._list([event]):
            receipt.share()
            vacancy.push(value, receipt)
            if (vacancy.is_dismissed or vacancy.is_live) and vacancy.is_full:
                self._pass(vacancy)

    def has(self, event: str) -> bool:
        return event in self.open

    def claim(self, event: str) -> Vacancy | None:
        """The vacancy whose events a new listener gets."""
        vacancy = self._find(event)
        if vacancy is None:
            return None
        self._remove(vacancy)
        if not vacancy.is_live:
            return vacancy
        if vacancy.size:
            self.add("", vacancy)
        return None

    def is_waiting(self, events: tuple[str, ...]) -> bool:
        """Whether reading must wait before the next event with one of these names."""
        for vacancy in self._list(events):
            is_paused = self.is_catching_up and monotonic() < vacancy.pause_until_s
            if vacancy.event and (is_paused or vacancy.is_full):
                return True
        return False

    def note_synced(self) -> None:
        """A listener that has missed nothing by the end of the catch-up is no longer behind."""
        self.is_catching_up = False
        for vacancy in self._list(self.open):
            if not vacancy.items:
                self._remove(vacancy)

    def pass_dismissed(self) -> None:
        for vacancy in self._list(self.open):
            if vacancy.is_dismissed:
                self._pass(vacancy)

    def close(self) -> None:
        self.pass_dismissed()
        for vacancy in self._list(self.open):
            self._remove(vacancy)
            vacancy.settle_all(Outcome.INTERRUPTED)

    def _find(self, event: str) -> Vacancy | None:
        return self.open[event][0] if event in self.open else None

    def _list(self, events: Iterable[str]) -> list[Vacancy]:
        return [vacancy for event in events for vacancy in self.open.get(event, ())]

    def _start_timer(self, vacancy: Vacancy) -> None:
        vacancy.timer = asyncio.get_running_loop().call_later(RETURN_S, self._expire, vacancy)

    def _expire(self, vacancy: Vacancy) -> None:
        if self._may_pass():
            self._pass(vacancy)
        else:
            self._start_timer(vacancy)

    def _pass(self, vacancy: Vacancy) -> None:
        self._remove(vacancy)
        if receipts := [receipt for _, receipt in vacancy.items if receipt]:
            self._report(receipts)
        vacancy.settle_all(Outcome.PASSED)

    def _remove(self, vacancy: Vacancy) -> None:
        self.open[vacancy.event].remove(vacancy)
        if not self.open[vacancy.event]:
            del self.open[vacancy.event]
        if vacancy.timer:
            vacancy.timer.cancel()
        self._on_removed(vacancy.event)
