"""Resolves names in daemon threads. A thread pool would delay the exit of the process."""

import socket
import threading
from concurrent.futures import Future


def look_up(host: str) -> Future[list[str]]:
    """The addresses of a host, in the resolver's order. Fails with OSError or UnicodeError."""
    result: Future[list[str]] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            rows = socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)
        except (OSError, UnicodeError) as error:
            result.set_exception(error)
        else:
            result.set_result(list(dict.fromkeys(str(row[4][0]) for row in rows)))

    threading.Thread(target=run, name="srp-dns", daemon=True).start()
    return result
