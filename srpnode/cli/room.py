"""The command `srpnode room`: one call of join()'s API, with its results as lines of JSON."""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import fields
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from srpnode.cli import stdio
from srpnode.cli.client import command, tell_terminal, token_of
from srpnode.errors import OperatorError
from srpnode.parse import file_text
from srpnode.peer.crypto import Encryption
from srpnode.peer.errors import UnreachableError
from srpnode.peer.wire.packing import MESSAGE_BYTES_MAX
from srpnode.rooms import keys
from srpnode.rooms.client import OFFLINE_REMEDY, join
from srpnode.rooms.errors import GapError, StillQueuedError
from srpnode.rooms.event import Event
from srpnode.rooms.members.values import CallError, Member
from srpnode.rooms.room import Room
from srpnode.rooms.values.layout import Value
from srpnode.terminal import CONTROLS, printable

SECRET_BYTES_MAX = 4096
INPUT = "-"
GAP = "some events have expired, or the history was restored; going on with the oldest one left"


@command
async def room(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    if sys.stdout is None:  # its descriptor now belongs to another file, such as the event loop's
        raise OperatorError("standard output is closed: to discard it, redirect it to /dev/null")
    secret = _read_secret(options.secret_file)
    room_id = Encryption.create_key_pair(keys.room_key(secret)).public_key
    if options.application:
        cluster_id = Encryption.create_cluster_id(options.application)
        tell_terminal(f"room fingerprint: {keys.fingerprint(cluster_id, room_id)}")
    if options.action == "id":
        print(room_id.hex())
        return 0
    async with await _join(options, secret) as joined:
        await getattr(Actions(joined, options), options.action)(*options.words)
    return 0


async def _join(options: argparse.Namespace, secret: str) -> Room:
    try:
        return await join(
            options.server.split(","),
            options.application,
            secret,
            token=token_of(options),
            identity_secret=os.environ.get("SRPNODE_IDENTITY_SECRET"),
            timeout_s=options.timeout,
        )
    except UnreachableError as error:  # the command has no start_offline
        raise OperatorError(str(error).removesuffix(OFFLINE_REMEDY)) from None


class Actions:
    """A method for each action. grammar.ROOM_ACTIONS describes their arguments."""

    def __init__(self, joined: Room, options: argparse.Namespace) -> None:
        self._room = joined
        self._options = options
        self._timeout_s: float = options.timeout
        self._output = stdio.Worker()  # a slow reader must not block signals and heartbeats
        self._printed = 0
        self._has_enough = asyncio.Event()
        self._has_gap = False

    async def send(self, name: str, word: str = INPUT) -> None:
        if word != INPUT or self._options.bytes:
            await self._send(name, await self._read_data(word))
            return
        number = 0
        async for line in _read_lines():
            number += 1
            if line.strip() or self._options.text:
                await self._send(name, self._parse(line, f"line {number}"))

    async def read(self, *names: str) -> None:
        if self._options.latest:
            await self._print_latest(names)
        else:
            await self._print_after(names, self._options.after or "start")
        if self._has_gap:
            raise OperatorError("the output may lack events")

    async def follow(self, *names: str) -> None:
        after = await self._print_latest(names) if self._options.latest else self._options.after
        await self._print_after(names, after or "now")

    async def members(self) -> None:
        members = await self._room.members(timeout_s=self._timeout_s)
        for member in members:
            await self._print_fields(member)
        if not members:
            tell_terminal("no other member is present; those that use only events are not listed")

    async def call(self, member: str, name: str, word: str | None = None) -> None:
        data = None if word is None else await self._read_data(word)
        try:
            result = await self._room.call(member, name, data, timeout_s=self._timeout_s)
        except CallError as error:
            raise OperatorError(printable(f"{error.code}: {error}")) from None
        await self._print_line({"data": result})

    async def get(self, name: str) -> None:
        value = await self._room.get_value(name, timeout_s=self._timeout_s)
        if value is None:
            raise OperatorError(f"the room has no value named {name!r}")
        await self._print_fields(value)

    async def set(self, name: str, word: str = INPUT) -> None:
        data = await self._read_data(word)
        await self._print_fields(await self._room.set_value(name, data, timeout_s=self._timeout_s))

    async def delete(self, name: str) -> None:
        await self._room.delete_value(name, timeout_s=self._timeout_s)

    async def _send(self, name: str, data: object) -> None:
        try:
            event = await self._room.send(name, data, timeout_s=self._timeout_s)
        except StillQueuedError as error:  # the queue ends with this process
            raise OperatorError(
                f"the server has not confirmed the event {error.event.id} ({self._room.status}): "
                "look for it with `srpnode room read` before you send it again"
            ) from None
        with suppress(BrokenPipeError):  # the remaining lines must still be sent
            await self._print_fields(event)

    async def _print_latest(self, names: tuple[str, ...]) -> str | None:
        """Returns where to go on."""
        events = await self._room.latest(names, self._options.latest, timeout_s=self._timeout_s)
        for event in events[: self._options.count]:
            await self._print_event(event)
        self._has_gap = not events.complete
        return events[-1].cursor if events else "start"

    async def _print_after(self, names: tuple[str, ...], after: str) -> None:
        await self._room.consume(
            names,
            self._print_event,
            after=after,
            until="end" if self._options.action == "read" else None,
            stop=self._has_enough,
            on_gap=self._report_gap,
            timeout_s=self._timeout_s,
        )

    async def _print_event(self, event: Event) -> None:
        await self._print_fields(event)
        self._printed += 1
        if self._printed == self._options.count:
            self._has_enough.set()

    async def _print_fields(self, result: Event | Member | Value) -> None:
        values = {field.name: getattr(result, field.name) for field in fields(result)}
        await self._print_line(values)

    async def _print_line(self, values: dict[str, Any]) -> None:
        try:
            await self._output.call(partial(stdio.write_all, _to_line(values)))
        except BrokenPipeError:
            raise
        except OSError as error:
            raise OperatorError(f"cannot write the output: {error.strerror}") from None

    def _report_gap(self, _: GapError) -> None:
        self._has_gap = True
        print(GAP, file=sys.stderr)

    async def _read_data(self, word: str) -> Any:
        if word != INPUT:
            return self._parse(os.fsencode(word), "DATA")
        content = b""
        async for chunk in _read_chunks():
            content += chunk
            _check_size(content)
        return self._parse(content, "the input")

    def _parse(self, content: bytes, source: str) -> Any:
        if self._options.bytes:
            return content
        try:
            return content.decode() if self._options.text else json.loads(content)
        except UnicodeDecodeError:
            raise OperatorError(f"{source} is not UTF-8: add --bytes to send bytes") from None
        except (ValueError, RecursionError) as error:
            raise OperatorError(f"{source} is not JSON ({error}): add --text for text") from None


def _read_secret(path: Path | None) -> str:
    if path is None:
        return os.environ["SRPNODE_SECRET"]
    try:
        with path.open("rb") as file:
            content = file.read(SECRET_BYTES_MAX + 1)
    except OSError as error:  # the name may be the secret itself
        raise OperatorError(f"cannot read the secret's file: {error.strerror}") from None
    try:
        lines = file_text(content).strip().splitlines()
    except UnicodeDecodeError:
        lines = []
    if len(content) > SECRET_BYTES_MAX or len(lines) != 1:
        raise OperatorError(f"{path} must hold only the room's secret, as text on one line")
    return lines[0]


async def _read_chunks() -> AsyncIterator[bytes]:
    if sys.stdin is None:
        raise OperatorError("standard input is closed: pass the data as an argument or in a pipe")
    if sys.stdin.isatty():
        tell_terminal("type the data, and end with Ctrl+D")
    worker = stdio.Worker()
    while chunk := await worker.call(stdio.read_input):
        yield chunk


async def _read_lines() -> AsyncIterator[bytes]:
    rest = b""
    async for chunk in _read_chunks():
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            yield line.removesuffix(b"\r")
        _check_size(rest)
    if rest:
        yield rest


def _check_size(content: bytes) -> None:
    if len(content) > MESSAGE_BYTES_MAX:
        raise OperatorError(
            f"the data has more than {MESSAGE_BYTES_MAX:,} bytes: use `srpnode send` for files"
        )


def _to_line(values: dict[str, Any]) -> bytes:
    """Text stays readable in every script, but cannot control the terminal."""
    shown = {}
    for key, value in values.items():
        if isinstance(value, bytes):
            shown[f"{key}Hex"] = value.hex()
        elif isinstance(value, datetime):
            shown[key] = value.isoformat(timespec="milliseconds").replace("+00:00", "Z")
        else:
            shown[key] = value
    text = json.dumps(shown, ensure_ascii=False)
    escaped = CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
    return f"{escaped}\n".encode()
