"""Signals for a process that waits in a selector."""

import contextlib
import selectors
import signal
import socket
from collections.abc import Callable


def register(
    selector: selectors.BaseSelector,
    stack: contextlib.ExitStack,
    handle: Callable[[signal.Signals], None],
) -> None:
    """Has the selector's thread handle SIGTERM, SIGINT and SIGHUP.

    Signals become bytes in a socket pair, so that the selector wakes up for them.
    """
    reader, writer = socket.socketpair()
    stack.enter_context(reader)
    stack.enter_context(writer)
    reader.setblocking(False)
    writer.setblocking(False)
    signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: None)

    def read(_mask: int) -> None:
        for number in reader.recv(64):
            handle(signal.Signals(number))

    selector.register(reader, selectors.EVENT_READ, read)
