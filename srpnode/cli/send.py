"""The command `srpnode send`: offers files and folders until a receiver has all of them."""

from __future__ import annotations

import argparse
from contextlib import ExitStack
from pathlib import Path

from srpnode.cli import stdio
from srpnode.cli.client import command, token_of
from srpnode.cli.display import Display, say, show_ticket
from srpnode.errors import OperatorError
from srpnode.transfer.protocol import explain
from srpnode.transfer.sender import offer
from srpnode.transfer.ticket import format_peers

LEAST_START_S = 5.0  # a shorter --timeout is meant for the receiver


@command
async def send(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    with ExitStack() as stack:
        names = dict.fromkeys(options.path)
        paths = [await _save_input(stack) if name == "-" else name for name in names]
        display = stack.enter_context(Display("waiting for the node"))
        async with offer(
            *paths,
            peers=format_peers(options.via),
            token=token_of(options),
            key_file=options.key_file,
            timeout_s=options.timeout and max(options.timeout, LEAST_START_S),
            observer=display,
        ) as sender:
            say(f"offering {sender.contents.describe()}")
            display.report_left_out(sender.contents)
            show_ticket(sender.ticket)
            display.idle = "waiting for a receiver"
            result = await sender.wait(options.timeout)
            display.pause()
    display.report_left_out(result)
    say(f"sent {result.title}: {result.summarize()}")
    return 0 if result.is_whole else 1


async def _save_input(stack: ExitStack) -> Path:
    """Copies standard input to a temporary file, so that its transfer can resume."""
    import tempfile  # slow to load

    try:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="srpnode-")), "stdin")
        path.touch(0o600)
        worker = stdio.Worker()
        with path.open("wb") as file:
            while data := await worker.call(stdio.read_input):
                file.write(data)
    except OSError as error:
        text = f"cannot store standard input: {explain(error)}. Set TMPDIR to a folder with room"
        raise OperatorError(text) from None
    return path
