"""How far consume() has come with each name of a room."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager

from srpnode.peer.delivery.state.room_state import RoomState
from srpnode.peer.errors import StateError

NAMES_MAX = 1024


class Positions:
    """Without a state, a position lasts only from a consume() that has failed to the next one."""

    def __init__(self, state: RoomState | None) -> None:
        """Raises StateError."""
        self.is_stored = state is not None
        self._state = state
        self._cursors = state.consumed() if state else {}
        self._claimed: set[str] = set()

    @contextmanager
    def claim(self, names: Collection[str]) -> Iterator[dict[str, str]]:
        """Yields the saved cursors, which the caller updates. Raises RuntimeError, StateError."""
        if self.is_stored and (taken := self._claimed.intersection(names)):
            raise RuntimeError(
                f"{min(taken)!r} is being consumed already, and a state has one position for each "
                "name: stop the first consume(), or give each worker a state of its own"
            )
        if len(self._cursors.keys() | names) > NAMES_MAX:
            raise StateError(
                f"a room has positions for at most {NAMES_MAX} names: use fewer names, and put "
                "what varies into the data. client.network.forget() drops all its positions"
            )
        cursors = {name: self._cursors[name] for name in names if name in self._cursors}
        if not self.is_stored:
            for name in cursors:
                del self._cursors[name]
        self._claimed.update(names)
        try:
            yield cursors
        except BaseException:
            self._cursors.update(cursors)
            raise
        finally:
            self._claimed.difference_update(names)

    def save(self, cursors: dict[str, str]) -> None:
        """Raises StateError."""
        if self._state and not cursors.items() <= self._cursors.items():
            self._cursors.update(cursors)
            self._state.save_consumed(self._cursors)
