"""The examples' common part: typed lines, safe output, usage and errors."""

import asyncio
import sys
import threading
from collections.abc import AsyncIterator, Callable, Coroutine
from concurrent.futures import Future
from typing import Any

from srpnode import NetworkError
from srpnode.terminal import one_line, printable


def show(text: str) -> None:
    """Prints one line. Text from other peers can neither control the terminal nor add lines."""
    print(one_line(text), flush=True)


async def lines() -> AsyncIterator[str]:
    """The lines that the user types, until the input ends."""
    while line := await asyncio.wrap_future(_read_line()):
        yield line.decode(errors="replace").rstrip("\r\n")


def _read_line() -> Future[bytes]:
    """asyncio cannot wait for the console of Windows, and its thread pool would delay the exit."""
    line: Future[bytes] = Future()
    line.set_running_or_notify_cancel()

    def read() -> None:
        try:
            with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as typed:
                line.set_result(typed.readline())
        except OSError as error:
            line.set_exception(error)

    threading.Thread(target=read, daemon=True).start()
    return line


def run(main: Callable[..., Coroutine[Any, Any, None]], usage: str, words: int) -> None:
    """Runs main with the words of the command line, or prints the usage if there are too few."""
    if len(sys.argv) <= words:
        sys.exit(usage)
    try:
        asyncio.run(main(*sys.argv[1:]))
    except (NetworkError, ValueError, OSError) as error:
        sys.exit(printable(str(error)))
    except KeyboardInterrupt:
        sys.exit(130)
