"""The examples' common part: typed lines, safe output, usage and errors."""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from srpnode import NetworkError
from srpnode.terminal import printable


def show(text: str) -> None:
    """Prints one line. Text from other peers can neither control the terminal nor add lines."""
    print(printable(text).replace("\n", "\\n"), flush=True)


async def lines() -> AsyncIterator[str]:
    """The lines that the user types, until the input ends."""
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), sys.stdin
    )
    async for line in reader:
        yield line.decode(errors="replace").rstrip("\n")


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
