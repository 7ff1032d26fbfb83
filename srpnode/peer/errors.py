"""What programs catch. Each text says what happened, then what to do."""

from __future__ import annotations

from dataclasses import dataclass, field

from srpnode.core.tokens import EXPLANATIONS


class KeyLengthError(ValueError):
    """A key or an ID has the wrong type or length."""


class NetworkError(Exception):
    """Base class of connection and delivery errors."""


class NoPeersError(NetworkError, ValueError):
    """`peers` is empty, or has an invalid entry."""


class NotReadyError(NetworkError, TimeoutError):
    """The peer did not learn its address in time: no bootstrap node responded."""


class UnreachableError(NetworkError):
    """No path to this peer is known, or it does not respond."""

    problem = ""  # from connect(): the text without its advice to programmers


class ServiceError(UnreachableError):
    """A URL in `peers` does not lead to the HTTP service of a node.

    `code` is "connection", "proxy", "certificate", "status", "content", "unavailable",
    "unsupported" (aiohttp is missing), or the service's reason for a refusal, such as "denied".
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class AccessError(NetworkError):
    """The bootstrap nodes refuse this peer, which keeps trying.

    `code` is "token_missing", "token_invalid", "token_expired", "token_revoked", "subject_full",
    "node_full", "quota", "cluster" or "application_full".
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code

    @classmethod
    def of(cls, code: str) -> AccessError:
        """:meta private:"""
        return cls(EXPLANATIONS[code], code)


class StreamsUnsupportedError(NetworkError):
    """This installation or the other peer cannot be an end of a byte stream."""


class StreamRefusedError(NetworkError, ConnectionRefusedError):
    """The peer has no server of this name, or handles too many streams."""


class TooLargeError(NetworkError, ValueError):
    """The message is larger than peers keep."""


class PathMtuError(UnreachableError):
    """No path carries datagrams as large as this event needs."""


class StalledError(NetworkError, TimeoutError):
    """An emitted event could not leave in time."""


class SilentError(NetworkError, TimeoutError):
    """No event of this name came in time."""


class ClosedError(NetworkError):
    """The peer is closed, or the room is left."""


class OutboxFullError(StalledError):
    """The outbox has no room for this event. Earlier events are kept."""


class StateError(NetworkError):
    """The state folder is damaged, in use, of a newer format, or cannot be written."""


class HistoryError(NetworkError):
    """The history service refused a request. `code` names the reason, such as "quota".

    As a #warning about unfinished events, it has their cursors in `cursors`.
    """

    reason = ""  # if the server does not admit this client: a code of AccessError
    is_unstored = False  # with "conflict": no repeat of the request has been stored either

    def __init__(self, message: str, code: str = "", cursors: list[str] | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.cursors = cursors or []


@dataclass(frozen=True)
class Undelivered:
    """An event without a confirmation. It may have arrived if only the confirmation was lost.

    event     its name
    value     its payload
    peer_id   the recipient; "" for a published event
    reason    what happened, in words
    error     the HistoryError or PathMtuError behind it, if there is one
    """

    event: str
    value: bytes = field(repr=False)
    peer_id: str
    reason: str
    error: NetworkError | None = field(default=None, repr=False, compare=False)

    def __str__(self) -> str:
        recipient = f" to {self.peer_id[:12]}" if self.peer_id else ""
        return f"{self.event!r}{recipient} was not delivered: {self.reason}"


class DeliveryError(NetworkError):
    """Events were not delivered. `undelivered` lists them, so that they can be sent again."""

    def __init__(self, undelivered: list[Undelivered]) -> None:
        more = f" (and {len(undelivered) - 1} more)" if len(undelivered) > 1 else ""
        super().__init__(f"{undelivered[0]}{more}")
        self.undelivered = undelivered
