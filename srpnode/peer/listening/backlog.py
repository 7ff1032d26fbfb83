"""The values that wait for one listener."""

from __future__ import annotations

from collections import deque
from typing import Any

from srpnode.peer.errors import Undelivered
from srpnode.peer.listening.jobs import Outcome, Receipt


class Backlog:
    """Waiting events with their receipts."""

    def __init__(self) -> None:
        self.items: deque[tuple[Any, Receipt | None]] = deque()
        self.bytes = 0

    @property
    def size(self) -> int:
        return len(self.items)

    def has_reached(self, count: int, size_bytes: int) -> bool:
        return len(self.items) >= count or self.bytes >= size_bytes

    def push(self, value: Any, receipt: Receipt | None) -> None:
        self.items.append((value, receipt))
        self.bytes += _size(value)

    def pop(self) -> tuple[Any, Receipt | None]:
        self.bytes -= _size(self.items[0][0])
        return self.items.popleft()

    def take_over(self, other: Backlog) -> None:
        """Moves all events of the other backlog to the end of this one."""
        if self.items:
            self.items.extend(other.items)
        else:
            self.items = other.items
        self.bytes += other.bytes
        other.items = deque()
        other.bytes = 0

    def settle_all(self, outcome: Outcome) -> None:
        while self.items:
            _, receipt = self.pop()
            if receipt:
                receipt.settle(outcome)


def _size(value: Any) -> int:
    payload = value.value if isinstance(value, Undelivered) else value
    return len(payload) if isinstance(payload, bytes) else 0
