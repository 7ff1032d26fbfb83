"""Decides when a client dials a log service, and what it knows of history. No I/O.

    DIALLING, RECHECKING --accepted--> CONNECTED --storage_failed, for a while--> LEAVING
    any phase --outage, refused, lacking, off--> PAUSED --due--> DIALLING
    PAUSED, DIALLING --call, after an old refusal--> RECHECKING, in which calls wait for the result

If a service refuses a token that client.py can renew, client.py dials again and reports no event.
The phase then stays DIALLING or RECHECKING.

Invariants, which tests/policy/link.json checks here and in link.js:
  - Attempts never end, and take the URLs in turn. Only an idle client dials slowly when refused.
  - Once the application has had history, only the operator's explicit "off" ends that.
"""

import math
from collections.abc import Callable
from typing import Literal

Phase = Literal[
    "dialling",  # An attempt to connect is under way.
    "rechecking",  # The attempt tests an old refusal, so calls wait for it instead of failing.
    "connected",  # A service has accepted the client.
    "leaving",  # The service's storage keeps failing, so the client closes and tries the next one.
    "paused",  # The client waits until the next attempt is due.
]
History = Literal[
    "unknown",  # The client has not learned yet whether the application has history.
    "expected",  # An earlier run had history, and no service has confirmed or denied it since.
    "present",  # The application has had history, and at least one service may still have it.
    "missing",  # The application has had history, but all services now lack its setting.
    "unlikely",  # One service or an earlier run found no history, and the other attempts failed.
    "absent",  # All services lack history, and the client never had it or the operator says "off".
]
Ending = Literal[
    "outage",  # The service is unreachable, or has failed in a way that may pass.
    "refused",  # The service does not admit this client, for example because of its token.
    "lacking",  # The service has no history setting for the application.
    "off",  # The service's configuration states history = "off".
]
Event = Ending | Literal["accepted", "storage_failed", "due", "call", "unlisted"]

# Each row is (first pause, factor, step, longest pause). A pause is the one before it, times the
# factor, plus the step.
PAUSES_S = {
    # Short pauses let a client return within seconds after a restart of the server.
    "outage": (0.25, 1, 0.25, 5),
    # A refusal can last for days, and each attempt costs a TLS handshake.
    "refused": (0.25, 1, 0.25, 30),
    # The client keeps asking, because the operator may turn history on.
    "absent": (2, 1.07, 0, 600),
    # This is the stay: how long a client keeps a connection whose storage fails, before it tries
    # the next service. The stay grows, because each new connection opens every room again.
    "storage": (9, 1.5, 0, 3600),
}
# A pause is shortened at random by up to this time, and by at most half, so that the clients of a
# restarted server do not all dial at once.
JITTER_MAX_S = 2.5
# Only a connection that has lasted this long resets the pauses. Otherwise a service that accepts
# and then fails would be dialled four times a second.
LASTING_S = 5
# For this long after a call, a refused client dials as often as in an outage, so that the call
# does not wait half a minute for a refusal that has ended.
BUSY_S = 30
# Once the storage has worked for the stay plus this time, the stay is reset. Otherwise an old
# fault could keep the client at a failing service for an hour.
CALM_S = 300


def _grow(row: str, pause_s: float) -> float:
    first_s, factor, step_s, longest_s = PAUSES_S[row]
    return min(max(first_s, factor * pause_s + step_s), longest_s)


class Link:
    def __init__(
        self, urls: list[str], had_history: bool | None, dice: Callable[[], float]
    ) -> None:
        self.phase: Phase = "dialling"
        self.history: History = "expected" if had_history else "unknown"
        # The URLs that have lacked history since the last connection, and whether each said "off".
        self.lacking: dict[str, bool] = {}
        self.turn = 0  # counts the endings
        self.pause_s = 0.0  # the last pause, before its limit for calls and its jitter
        self.due_s = -math.inf  # the end of the pause
        self._urls = urls
        self._had_history = had_history
        self._dice = dice
        self._is_refused = False
        self._connected_s = math.inf
        self._called_s = -math.inf
        self._failed_s = -math.inf  # when the storage last failed
        self._stay_s = _grow("storage", 0)

    @property
    def is_expected(self) -> bool:
        return self.history in ("expected", "present", "missing")

    @property
    def has_history(self) -> bool | None:
        return None if self.history in ("unknown", "expected") else self.is_expected

    def handle(self, event: Event, now_s: float, url: str = "") -> None:
        is_idle = now_s > self._called_s + BUSY_S
        connected_s = now_s - self._connected_s
        match event:
            case "accepted":
                self.phase, self.history = "connected", "present"
                self.lacking.clear()
                self._is_refused = False
                self._connected_s = now_s
            case "storage_failed":
                if now_s > self._failed_s + self._stay_s + CALM_S:
                    self._stay_s = _grow("storage", 0)
                self._failed_s = now_s
                if self.phase == "connected" and connected_s >= self._stay_s:
                    self._stay_s = _grow("storage", self._stay_s)
                    self.phase = "leaving"
            case "outage" | "refused" | "lacking" | "off":
                self.phase = "paused"
                self.turn += 1
                self._learn(event, url)
                self._is_refused = event == "refused" or self.history == "missing"
                self._connected_s = math.inf
                self.due_s = now_s + self._choose_pause_s(connected_s > LASTING_S, is_idle)
            case "due" if self.phase == "paused":
                self.phase = "dialling"
            case "call":
                self._called_s = now_s
                if self.phase == "connected":  # the storage of the next service may work
                    self._stay_s = _grow("storage", 0)
                if self._is_refused and is_idle and self.has_history is not False:
                    self.phase = "rechecking"
            case "unlisted" if not self.is_expected:  # /srp/peers offers no history
                self._learn("lacking", url)

    def _learn(self, ending: Ending, url: str) -> None:
        """One service without history does not overrule another that may have it."""
        if is_lacking := ending in ("lacking", "off"):
            self.lacking[url] = ending == "off"
        lack_all = is_lacking and self.lacking.keys() >= set(self._urls)
        have_all_failed = self.lacking and self.turn >= len(self._urls)
        was_absent = self._had_history is False and not is_lacking
        if lack_all and (not self.is_expected or any(self.lacking.values())):
            self.pause_s = self.pause_s if self.history == "absent" else 0
            self.history = "absent"
        elif self.is_expected and (is_lacking or self.history == "missing"):
            self.history = "missing" if lack_all else "present"
        elif self.history == "unknown" and (have_all_failed or was_absent):
            self.history = "unlikely"

    def _choose_pause_s(self, is_afresh: bool, is_idle: bool) -> float:
        row = "absent" if self.history == "absent" else "refused" if self._is_refused else "outage"
        self.pause_s = _grow(row, 0 if is_afresh else self.pause_s)
        longest_s = PAUSES_S["outage" if row == "refused" and not is_idle else row][-1]
        pause_s = min(self.pause_s, longest_s)
        return pause_s - self._dice() * min(pause_s / 2, JITTER_MAX_S)
