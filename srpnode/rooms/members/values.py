"""What the application's listeners, handlers and callers get."""

from dataclasses import dataclass, field
from typing import Any

from srpnode.peer.errors import NetworkError


@dataclass(frozen=True, slots=True)
class Member:
    """Another present member, as it was when this entry was made.

    id        its proven ID, as in Event.author
    device    a string that tells apart the clients with one ID
    presence  its last value of set_presence(), or None
    """

    id: str
    device: str
    presence: Any = field(hash=False)


@dataclass(slots=True)
class Broadcast:
    """What on_broadcast() gets.

    name    as it was sent
    data    JSON or bytes
    author  the sender's proven ID
    member  the sender's Member
    """

    name: str
    data: Any
    author: str
    member: Member


@dataclass(slots=True)
class Call:
    """What a handler gets.

    name          as it was called
    data          JSON or bytes
    author        the caller's proven ID
    member        the caller's Member
    is_cancelled  becomes True when the caller gives up or leaves. A coroutine is then cancelled
    """

    name: str
    data: Any
    author: str
    member: Member
    is_cancelled: bool = False


class CallError(NetworkError):
    """A call has no result. A handler raises CallError(text) to send that text to its caller.

    `code` is "not_found", "no_handler" or "busy" if the handler did not run, "failed" if it raised,
    and "left" or "timeout" if it may have run.
    """

    def __init__(self, message: str, code: str = "failed") -> None:
        super().__init__(message)
        self.code = code
