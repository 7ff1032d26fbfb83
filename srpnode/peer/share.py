"""Lets several parts of a program use one room, and leave it independently."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from srpnode.peer.delivery.users import Users
from srpnode.peer.listening.callback import Callback

if TYPE_CHECKING:
    from srpnode.peer.subcluster import Subcluster

C = TypeVar("C", bound=Callback)


class Share:
    """One caller's use of a room. Made by Subcluster.share().

    room   the Subcluster

    It is a context manager, which leaves at its end.
    """

    def __init__(self, room: Subcluster, users: Users) -> None:
        self.room = room
        self._users = users
        self._callbacks: list[tuple[str, Callback]] = []
        self._is_left = False
        users.add(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self.leave()

    @overload
    def on(self, event: str) -> Callable[[C], C]: ...
    @overload
    def on(self, event: str, callback: C) -> C: ...
    def on(self, event: str, callback: Callback | None = None) -> Any:
        """Like Subcluster.on(), until this share is left."""
        if callback is None:
            return lambda function: self.on(event, function)
        if not self._is_left:
            self.room.on(event, callback)
            self._callbacks.append((event, callback))
        return callback

    def leave(self) -> None:
        """Removes this share's callbacks, and leaves the room if nobody else uses it."""
        self._is_left = True
        if self._users.remove(self):
            self.room.leave()  # first, so that the unread events stay unfinished
        while self._callbacks:
            self.room.off(*self._callbacks.pop())
