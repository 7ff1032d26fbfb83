"""Reads the data of `srpnode room` from its arguments and from standard input."""

import json
import os
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

from srpnode.cli import stdio
from srpnode.cli.client import tell_terminal
from srpnode.errors import OperatorError
from srpnode.peer.wire.packing import MESSAGE_BYTES_MAX

INPUT = "-"


@dataclass(frozen=True)
class Input:
    """The data is JSON, unless --text or --bytes is given. All methods raise OperatorError."""

    is_text: bool
    is_bytes: bool

    async def read_data(self, word: str) -> Any:
        """The data of an argument, or of the whole input."""
        if word != INPUT:
            return self.parse(os.fsencode(word), "DATA")
        content = b""
        async for chunk in _read_chunks():
            content += chunk
            _check_size(content)
        return self.parse(content, "the input")

    async def read_lines(self) -> AsyncIterator[list[bytes]]:
        """Yields the lines as soon as they are complete, without their ends."""
        rest = b""
        async for chunk in _read_chunks():
            *lines, rest = (rest + chunk).split(b"\n")
            yield [line.removesuffix(b"\r") for line in lines]
            _check_size(rest)
        if rest:
            yield [rest]

    def parse(self, content: bytes, source: str) -> Any:
        """`source` names the content in an error."""
        if self.is_bytes:
            return content
        try:
            text = content.decode("utf-8-sig")
            return text if self.is_text else json.loads(text)
        except UnicodeDecodeError:
            raise OperatorError(
                f"{source} is not UTF-8: convert it with iconv, or add --bytes to send bytes"
            ) from None
        except (ValueError, RecursionError) as error:
            reason = str(error)
            if isinstance(error, json.JSONDecodeError) and b"\n" not in content:
                reason = f"{error.msg}: column {error.colno}"  # its "line 1" is not the input's
            raise OperatorError(f"{source} is not JSON ({reason}): add --text for text") from None


async def _read_chunks() -> AsyncIterator[bytes]:
    if sys.stdin is None:
        raise OperatorError("standard input is closed: pass the data as an argument or in a pipe")
    if sys.stdin.isatty():
        tell_terminal("type the data, and end with Ctrl+D")
    worker = stdio.Worker()
    while chunk := await worker.call(stdio.read_input):
        yield chunk


def _check_size(content: bytes) -> None:
    if len(content) > MESSAGE_BYTES_MAX:
        raise OperatorError(
            f"the data has more than {MESSAGE_BYTES_MAX:,} bytes: use `srpnode send` for files"
        )
