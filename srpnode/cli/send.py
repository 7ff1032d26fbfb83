"""The command `srpnode send`: offers a file or folder until one receiver has all of it."""

from __future__ import annotations

import argparse
import asyncio
import hashlib
import os
import stat
from asyncio import StreamReader, StreamWriter
from collections.abc import Callable
from pathlib import Path

from srpnode.cli.client import command
from srpnode.cli.formatting import progress
from srpnode.cli.meter import Meter
from srpnode.cli.rendezvous import explain, hosting, say
from srpnode.errors import OperatorError
from srpnode.terminal import amount
from srpnode.transfer.protocol import (
    CHUNK_BYTES,
    ENTRIES_MAX,
    Entry,
    TransferError,
    hash_start,
    read_message,
    write_message,
)
from srpnode.transfer.ticket import Kind

RESUME_S = 600.0  # without --timeout: the wait for another attempt after one has failed


@command
async def send(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    sender = Sender(options.path)
    total = sum(entry.size or 0 for entry in sender.entries)
    async with hosting(Kind.RECEIVE, options, sender.serve):
        with progress(f"sending {amount(total, 'B')}", total) as sender.show:
            summary = await sender.wait(options.timeout)
    say(f"sent {sender.entries[0].path}: {summary}")
    return 0


def list_entries(root: Path) -> list[Entry]:
    """Lists a file or a folder. Raises OperatorError, OSError."""
    entries: list[Entry] = []
    waiting = [root]
    while waiting:
        path = waiting.pop()
        name = str(path.relative_to(root.parent))
        status = os.stat(path, follow_symlinks=path is root)
        if stat.S_ISDIR(status.st_mode):
            entries.append(Entry(name, None))
            waiting += sorted(path.iterdir(), reverse=True)
        elif stat.S_ISREG(status.st_mode):
            path.open("rb").close()  # fail now rather than halfway
            entries.append(Entry(name, status.st_size, bool(status.st_mode & stat.S_IXUSR)))
        elif path is root:
            raise OperatorError(f"{path} is not a regular file or a folder")
        else:
            say(f"skipping {name}: symbolic links and special files are not sent")
        if len(entries) > ENTRIES_MAX:
            raise OperatorError(f"{root} has more than {ENTRIES_MAX} entries: send an archive")
    return entries


class Sender:
    """Serves attempts side by side: a restarted receiver does not wait for its old stream."""

    def __init__(self, path: Path) -> None:
        self._root = Path(os.path.abspath(path))
        if not self._root.name:
            raise OperatorError("cannot send the root folder: name a file or folder in it")
        try:
            self.entries = list_entries(self._root)
        except OSError as error:
            raise self._explain_unreadable(error) from None
        self.show: Callable[[int], None] = lambda _: None
        self._running = 0
        self._outcomes: asyncio.Queue[str | Exception] = asyncio.Queue()

    async def wait(self, timeout_s: float | None) -> str:
        """Returns the summary of the first attempt that succeeds. Raises OperatorError."""
        while True:
            try:
                outcome = await asyncio.wait_for(self._outcomes.get(), timeout_s)
            except TimeoutError:
                if self._running:
                    continue
                raise OperatorError(f"not sent: no receiver for {timeout_s:g} s") from None
            if isinstance(outcome, str):
                return outcome
            if isinstance(outcome, OperatorError):
                raise outcome
            timeout_s = timeout_s or RESUME_S
            if not self._running:
                say(f"The transfer failed: {outcome}. Waiting {timeout_s:g} s for another attempt.")

    async def serve(self, reader: StreamReader, writer: StreamWriter) -> None:
        outcome: str | Exception
        self._running += 1
        try:
            outcome = await self._send_all(reader, writer)
        except (ConnectionError, TransferError, OperatorError) as error:
            outcome = error
        except OSError as error:
            outcome = self._explain_unreadable(error)
        finally:
            self._running -= 1
            writer.close()
        self._outcomes.put_nowait(outcome)

    async def _send_all(self, reader: StreamReader, writer: StreamWriter) -> str:
        for message in (len(self.entries), *self.entries):
            await write_message(writer, message)
        files = [entry for entry in self.entries if entry.size is not None]
        parts = [await _read_part(reader, entry) for entry in files]
        meter = Meter(writer.get_extra_info("peer"), self.show)
        try:
            for entry, part in zip(files, parts, strict=True):
                await self._send_file(writer, entry, part, meter)
        except ConnectionError:
            await read_message(reader)  # raises the receiver's reason, if it gave one
            raise
        if await read_message(reader) != "done":
            raise TransferError("the receiver did not confirm the transfer")
        return meter.summarize()

    async def _send_file(
        self, writer: StreamWriter, entry: Entry, part: tuple[int, str], meter: Meter
    ) -> None:
        with (self._root.parent / entry.path).open("rb") as file:
            modified_ns = os.fstat(file.fileno()).st_mtime_ns
            digest = await hash_start(file, part[0])
            if digest.hexdigest() != part[1]:
                digest = hashlib.sha256()
                file.seek(0)
            meter.resumed += file.tell()
            await write_message(writer, file.tell())
            while data := file.read(min(CHUNK_BYTES, (entry.size or 0) - file.tell())):
                digest.update(data)
                writer.write(data)
                await writer.drain()
                await asyncio.sleep(0)  # drain() never yields if the disk is the slower side
                meter.add(len(data))
            has_other_size = file.tell() != entry.size or file.read(1)
            if has_other_size or os.fstat(file.fileno()).st_mtime_ns != modified_ns:
                raise OperatorError(f"{entry.path} has changed: send it again")
        await write_message(writer, digest.hexdigest())

    def _explain_unreadable(self, error: OSError) -> OperatorError:
        return OperatorError(f"cannot read {error.filename or self._root}: {explain(error)}")


async def _read_part(reader: StreamReader, entry: Entry) -> tuple[int, str]:
    match await read_message(reader):
        case [int(size), str(digest)] if 0 <= size <= (entry.size or 0):
            return size, digest[: 2 * hashlib.sha256().digest_size]
    raise TransferError("the receiver sent an invalid request")
