"""Reports undelivered events: at once by #undelivered, later by flush(), else by logging."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from weakref import WeakKeyDictionary

from srpnode.peer.errors import DeliveryError, Undelivered
from srpnode.peer.listening.listeners import Listeners

KEPT_MAX = 4096
BYTES_MAX = 16_000_000

logger = logging.getLogger("srpnode")


class Unheard:
    """Stands in for the listeners that a program does not have."""


UNHEARD = Unheard()
Concerned = Listeners | Unheard


class Failures:
    """The failures that no flush() has raised yet, each with the peer, room and network it hit.

    If no listener hears of a failed publish, it also concerns UNHEARD. close() raises those.
    """

    def __init__(self) -> None:
        self.count = 0
        self._kept: deque[tuple[Undelivered, list[Concerned]]] = deque()
        self._bytes = 0
        self._evicted: WeakKeyDictionary[Concerned, Undelivered] = WeakKeyDictionary()
        self._has_warned = False
        self._flushes: dict[object, tuple[Listeners, list[Undelivered]]] = {}

    def report(self, failure: Undelivered, *concerned: Listeners | None) -> None:
        emitters = [each for each in concerned if each]
        is_heard = any(each.has_listener("#undelivered") for each in emitters)
        unheard = [] if is_heard or failure.peer_id else [UNHEARD]
        self.count += 1
        kept = failure if self._bytes < BYTES_MAX else replace(failure, value=b"")
        self._kept.append((kept, [*emitters, *unheard]))
        self._bytes += len(kept.value)
        if len(self._kept) > KEPT_MAX:
            oldest, its_emitters = self._kept.popleft()
            self._bytes -= len(oldest.value)
            for emitter in its_emitters:
                self._evicted[emitter] = replace(oldest, value=b"")
        for emitter in emitters:
            emitter.hand_out("#undelivered", failure)
        if not self._has_warned and not is_heard:
            self._has_warned = True
            logger.warning("%s. Handle #undelivered or call flush() to see all failures", failure)

    @contextmanager
    def flushing(self, emitter: Listeners) -> Iterator[None]:
        """Ends with raise_for(). It also raises failures that a concurrent flush took meanwhile."""
        key = object()
        self._flushes[key] = emitter, []
        try:
            yield
        finally:
            _, taken = self._flushes.pop(key)
        self.raise_for(emitter)
        if taken:
            raise DeliveryError(taken)

    def raise_for(self, emitter: Concerned) -> None:
        """Raises DeliveryError with the failures of a peer, room or network, and forgets them."""
        kept = [each for each in self._kept if emitter in each[1]]
        found = [failure for failure, _ in kept]
        for other, taken in self._flushes.values():
            if kept and not taken:
                taken.extend(failure for failure, emitters in kept if other in emitters)
        self._kept = deque(each for each in self._kept if emitter not in each[1])
        self._bytes -= sum(len(failure.value) for failure in found)
        if emitter in self._evicted:
            found.insert(0, self._evicted.pop(emitter))
        if found:
            raise DeliveryError(found)
