"""The error that the operator reads."""

from srpnode.compat import forward_classes

__getattr__ = forward_classes(__name__, "srpnode.peer.errors")


class OperatorError(Exception):
    """A problem that the operator can solve. Its text says what happened, then what to do."""
