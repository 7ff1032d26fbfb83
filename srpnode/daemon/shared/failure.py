"""Reports the error that ends a process of the server."""

import contextlib
import sys
from collections.abc import Iterator

from srpnode.daemon.shared import exchange, journal, systemd
from srpnode.daemon.shared.journal import Journal
from srpnode.errors import OperatorError


def fail(error: OperatorError, log: Journal) -> int:
    """Logs the error. Returns the exit status."""
    if log.structured:
        log.write(journal.FAILED, str(error))
    else:
        print(error, file=sys.stderr)
    _leave_reason(error)
    return 1


@contextlib.contextmanager
def leaving_reason() -> Iterator[None]:
    """Tells systemd of an exception that ends this process."""
    try:
        yield
    except Exception as error:
        _leave_reason(error)
        raise


def _leave_reason(error: Exception) -> None:
    """`systemctl status` shows it, and systemd/retry passes it on to the node."""
    text = str(error) if isinstance(error, OperatorError) else repr(error)
    systemd.status(f"failed: {exchange.one_line(text)}")
