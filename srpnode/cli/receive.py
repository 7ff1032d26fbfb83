"""The command `srpnode receive`: fetches what `srpnode send` offers, or the rest of it."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import hashlib
from asyncio import StreamReader, StreamWriter
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from srpnode.cli.client import command
from srpnode.cli.formatting import progress
from srpnode.cli.meter import Meter
from srpnode.cli.rendezvous import dial, explain, joined
from srpnode.errors import OperatorError
from srpnode.terminal import amount, printable
from srpnode.transfer.protocol import (
    CHUNK_BYTES,
    Entry,
    TransferError,
    hash_start,
    read_listing,
    read_message,
    write_message,
)
from srpnode.transfer.staging import Staging
from srpnode.transfer.ticket import Kind, read_ticket

if TYPE_CHECKING:
    from hashlib import _Hash

CONCLUDE_S = 10.0
RESUME = "Receive it again to resume"


class Part(NamedTuple):
    """What earlier attempts have stored of a file."""

    size: int
    digest: _Hash


NOTHING = Part(0, hashlib.sha256())


@command
async def receive(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    ticket = read_ticket(options.ticket, Kind.RECEIVE)
    try:
        options.into.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise OperatorError(f"cannot use {options.into} as a folder: {explain(error)}") from None
    async with joined(ticket, options.timeout) as room:
        reader, writer = await dial(room, ticket, options.timeout)
        try:
            summary = await download(reader, writer, options.into)
        except OperatorError as error:
            await _conclude(writer, {"error": str(error)})
            raise
        await _conclude(writer, "done")
    print(printable(summary))
    return 0


async def download(reader: StreamReader, writer: StreamWriter, target: Path) -> str:
    """Stores the offer in the target folder, and returns a summary. Raises OperatorError."""
    try:
        with Staging(target, await read_listing(reader)) as staging:
            staging.check_space()
            parts = [await _report_part(writer, staging, entry) for entry in staging.files]
            total = sum(entry.size or 0 for entry in staging.files)
            with progress(f"receiving {amount(total, 'B')}", total) as show:
                meter = Meter(writer.get_extra_info("peer"), show)
                for entry, part in zip(staging.files, parts, strict=True):
                    await _receive_file(reader, staging.part_of(entry), entry, part, meter)
            staging.commit()
    except TransferError as error:
        raise OperatorError(str(error)) from None
    except ConnectionError as error:
        raise OperatorError(f"the transfer was interrupted: {error}. {RESUME}") from None
    except OSError as error:
        raise OperatorError(f"cannot write to {target}: {explain(error)}. {RESUME}") from None
    return f"received {staging.final}: {meter.summarize()}"


async def _report_part(writer: StreamWriter, staging: Staging, entry: Entry) -> Part:
    part = NOTHING
    if size := staging.stored_bytes(entry):
        with staging.part_of(entry).open("rb") as file:
            part = Part(size, await hash_start(file, size))
    await write_message(writer, [part.size, part.digest.hexdigest()])
    return part


async def _receive_file(
    reader: StreamReader, path: Path, entry: Entry, part: Part, meter: Meter
) -> None:
    offset = await read_message(reader)
    if offset not in (0, part.size):
        raise TransferError("the sender started at an offset that was not requested")
    kept = part if offset else NOTHING
    digest, left = kept.digest.copy(), (entry.size or 0) - kept.size
    meter.resumed += kept.size
    with path.open("ab") as file:
        file.truncate(kept.size)
        while left and (data := await reader.read(min(left, CHUNK_BYTES))):
            file.write(data)
            digest.update(data)
            left -= len(data)
            meter.add(len(data))
    if await read_message(reader) != digest.hexdigest():
        path.unlink()
        raise TransferError(f"{entry.path} has the wrong checksum: receive it again")


async def _conclude(writer: StreamWriter, message: object) -> None:
    """Tells the sender the outcome, which stands even if the sender is gone."""
    with contextlib.suppress(ConnectionError, TimeoutError):
        async with asyncio.timeout(CONCLUDE_S):
            await write_message(writer, message)
            writer.close()
            await writer.wait_closed()
    writer.transport.abort()
