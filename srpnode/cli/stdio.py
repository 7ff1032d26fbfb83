"""Connects standard input and output to a byte stream.

asyncio's pipe transports refuse files, and make descriptors non-blocking for every process that
shares them. So each direction blocks in a thread, which does not keep the process from exiting.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import signal
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue
from typing import Any

STDIN, STDOUT = 0, 1
CHUNK_BYTES = 1 << 18


class Worker:
    """Runs blocking calls in a daemon thread."""

    def __init__(self) -> None:
        self._calls: SimpleQueue[tuple[Callable[[], Any], Future[Any]]] = SimpleQueue()
        threading.Thread(target=self._work, daemon=True).start()

    async def call(self, function: Callable[[], Any]) -> Any:
        result: Future[Any] = Future()
        self._calls.put((function, result))
        return await asyncio.wrap_future(result)

    def _work(self) -> None:
        while True:
            function, result = self._calls.get()
            if result.set_running_or_notify_cancel():
                try:
                    result.set_result(function())
                except OSError as error:
                    result.set_exception(error)


async def splice(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copies until both directions have ended; on a terminal, until the output has.

    Raises OSError.
    """
    task = asyncio.current_task()
    if task and signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # how ssh ends a ProxyCommand
        asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, task.cancel)
    upload = asyncio.create_task(_upload(writer))
    try:
        await _download(reader)
        if not os.isatty(STDIN):
            await upload
    finally:
        upload.cancel()
    writer.close()
    await writer.wait_closed()


async def _upload(writer: asyncio.StreamWriter) -> None:
    worker = Worker()
    try:
        while data := await worker.call(read_input):
            writer.write(data)
            with contextlib.suppress(ConnectionError):  # the reader or wait_closed() reports it
                await writer.drain()
            if writer.is_closing():
                return
    except OSError:
        writer.transport.abort()
        raise
    writer.write_eof()


async def _download(reader: asyncio.StreamReader) -> None:
    worker = Worker()
    while data := await reader.read(CHUNK_BYTES):
        await worker.call(partial(write_all, data))
    _end_output()


def read_input() -> bytes:
    select.select([STDIN], [], [])  # the parent may have made it non-blocking
    return os.read(STDIN, CHUNK_BYTES)


def write_all(data: bytes) -> None:
    """A thread that blocks in sys.stdout would hold its lock, which the exit needs."""
    while data:
        select.select([], [STDOUT], [])
        data = data[os.write(STDOUT, data) :]


def _end_output() -> None:
    """Signals EOF, also if input and output are one socket."""
    with contextlib.suppress(OSError), socket.socket(fileno=STDOUT) as output:
        output.shutdown(socket.SHUT_WR)
    os.dup2(os.open(os.devnull, os.O_WRONLY), STDOUT)
