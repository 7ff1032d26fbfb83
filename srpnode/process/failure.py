"""Reports the error that ends a process of the server."""

import sys
from collections.abc import Callable
from typing import TypeVar

from srpnode.errors import OperatorError
from srpnode.process import exchange, journal, systemd
from srpnode.process.journal import Journal

Options = TypeVar("Options")


def fail(error: OperatorError, log: Journal) -> int:
    """Logs the error. Returns the exit status."""
    if log.structured:
        log.write(journal.FAILED, str(error))
    else:
        print(error, file=sys.stderr)
    _leave_reason(error)
    return 1


def reporting_failure(process: Callable[[Options], int]) -> Callable[[Options], int]:
    """Tells systemd and the journal of an exception that ends the process."""

    def run(options: Options) -> int:
        try:
            return process(options)
        except OperatorError as error:
            return fail(error, Journal())
        except Exception as error:
            _leave_reason(error)
            raise

    return run


def _leave_reason(error: Exception) -> None:
    """`systemctl status` shows it, and systemd/retry passes it on to the node."""
    text = str(error) if isinstance(error, OperatorError) else repr(error)
    systemd.status(f"failed: {exchange.one_line(text)}")
