"""The errors that join() adds to those of the peer."""

from srpnode.peer.errors import NetworkError
from srpnode.rooms.event import Event

DAILY_LIMIT = "this address has stored too much today; the operator can raise history_source_bytes"


class NotAcceptedError(NetworkError):
    """The event is not stored and never will be, so the application may send it again.

    `code` names the reason, such as "quota", "denied", "too_large" or "outbox_full".
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class NoHistoryError(NotAcceptedError):
    """The server stores no events for this application. The text says how to change that."""

    def __init__(self, message: str, code: str = "no_history") -> None:
        super().__init__(message, code)


class StillQueuedError(NetworkError):
    """The server has not confirmed `event` yet. The client keeps trying: do not send it again."""

    def __init__(self, message: str, event: Event) -> None:
        super().__init__(message)
        self.event = event

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (str(self), self.event)


class GapError(NetworkError):
    """The server may lack events that the reader had not reached.

    `code` is "expired" if they have expired or were removed, "restored" if the history was
    restored or replaced, and empty if the cause is not certain.
    """

    code = ""
