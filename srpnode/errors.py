"""The error that the operator reads."""

from srpnode.compat import forward_classes
from srpnode.terminal import printable

__getattr__ = forward_classes(__name__, "srpnode.peer.errors")


class OperatorError(Exception):
    """A problem that the operator can solve. Its text says what happened, then what to do."""

    def __str__(self) -> str:
        return printable(super().__str__())  # messages quote files and peers
