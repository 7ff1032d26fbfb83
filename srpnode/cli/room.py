"""The command `srpnode room`: one call of join()'s API, with its results as lines of JSON."""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from contextlib import suppress
from dataclasses import fields
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from srpnode.cli import stdio
from srpnode.cli.client import command, hide_warnings, tell_terminal, token_of
from srpnode.cli.room_input import INPUT, Input
from srpnode.cli.room_lines import FAILURES, LineSender
from srpnode.errors import OperatorError
from srpnode.parse import file_text
from srpnode.peer.crypto import Encryption
from srpnode.peer.errors import DeliveryError, UnreachableError
from srpnode.rooms import keys
from srpnode.rooms.client import join
from srpnode.rooms.errors import GapError, StillQueuedError
from srpnode.rooms.event import Event
from srpnode.rooms.members.values import CallError, Member
from srpnode.rooms.room import Room, sender_of
from srpnode.rooms.values.layout import UnreadableValueError, Value
from srpnode.terminal import CONTROLS, one_line

SECRET_BYTES_MAX = 4096
READ_BUFFER_BYTES = 16_384  # a write for each event would cost as much as decrypting it
GAP = "some events have expired, or the history was restored; going on with the oldest one left"


@command
async def room(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    if sys.stdout is None:  # its descriptor now belongs to another file, such as the event loop's
        raise OperatorError("standard output is closed: to discard it, redirect it to /dev/null")
    secret = options.secret or _read_secret(options.secret_file)
    room_id = Encryption.create_key_pair(keys.room_key(secret)).public_key
    if options.application:
        cluster_id = Encryption.create_cluster_id(options.application)
        tell_terminal(f"room fingerprint: {keys.fingerprint(cluster_id, room_id)}")
    if options.action == "id":
        print(room_id.hex())
        return 0
    keys.check_length(secret, options.public, "--public")
    async with await _join(options, secret) as joined:
        await getattr(Actions(joined, options), options.action)(*options.words)
    return 0


async def _join(options: argparse.Namespace, secret: str) -> Room:
    try:
        return await join(
            options.server,
            options.application,
            secret,
            public=options.public,
            token=token_of(options),
            identity_secret=options.identity_secret,
            timeout_s=options.timeout,
        )
    except UnreachableError as error:  # the command has no start_offline
        outcome = "\nnothing was sent" if options.action == "send" else ""
        raise OperatorError(f"{error.problem or error}{outcome}") from None


class Actions:
    """A method for each action. grammar.ROOM_ACTIONS describes their arguments."""

    def __init__(self, joined: Room, options: argparse.Namespace) -> None:
        self._room = joined
        self._options = options
        self._timeout_s: float = options.timeout
        self._input = Input(options.text, options.bytes)
        self._output = stdio.Worker()  # a slow reader must not block signals and heartbeats
        self._unwritten = bytearray()
        self._printed = 0
        self._has_enough = asyncio.Event()
        self._has_gap = False

    async def send(self, name: str, word: str = INPUT) -> None:
        hide_warnings()  # they promise a queue, which ends with this process
        if word == INPUT and not self._options.bytes:
            await self._send_lines(name)
        else:
            await self._send_one(name, await self._input.read_data(word))

    async def read(self, *names: str) -> None:
        try:
            if self._options.latest:
                await self._print_latest(names)
            else:
                await self._print_after(names, self._options.after or "start")
        except Exception:  # after Ctrl+C, a write could block
            await self._flush()
            raise
        await self._flush()
        if self._has_gap:
            raise OperatorError("the output may lack events")

    async def follow(self, *names: str) -> None:
        if self._options.value:
            await self._follow_values(names)
        elif self._options.latest:
            # If the search finds no event, all events up to `end` are old.
            end = await self._find_end(names)
            await self._print_after(names, await self._print_latest(names) or end)
        else:
            await self._print_after(names, self._options.after or "now")

    async def members(self) -> None:
        members = await self._room.members(timeout_s=self._timeout_s)
        for member in members:
            await self._print_fields(member)
        if not members:
            tell_terminal("no other member is present; those that use only events are not listed")

    async def call(self, member: str, name: str, word: str | None = None) -> None:
        data = None if word is None else await self._input.read_data(word)
        try:
            result = await self._room.call(member, name, data, timeout_s=self._timeout_s)
        except CallError as error:
            raise OperatorError(f"{one_line(error.code)}: {error}") from None
        await self._print_line({"data": result})

    async def get(self, name: str) -> None:
        word = self._options.default
        default = None if word is None else await self._input.read_data(word)
        if value := await self._room.get_value(name, timeout_s=self._timeout_s):
            await self._print_fields(value)
        elif word is not None:
            await self._print_line(_without_version(name, default))
        else:
            raise OperatorError(f"the room has no value named {name!r}")

    async def set(self, name: str, word: str = INPUT) -> None:
        data = await self._input.read_data(word)
        if self._options.if_missing:
            value = await self._set_if_missing(name, data)
        else:
            value = await self._room.set_value(name, data, timeout_s=self._timeout_s)
        await self._print_fields(value)

    async def delete(self, name: str) -> None:
        await self._room.delete_value(name, timeout_s=self._timeout_s)

    async def _set_if_missing(self, name: str, data: object) -> Value:
        """It reads first, because update_value() takes a stored null for a missing value."""
        if data is None:
            raise OperatorError("--if-missing cannot store null: use `get --default null`")
        if value := await self._room.get_value(name, timeout_s=self._timeout_s):
            return value
        return await self._room.update_value(
            name,
            lambda old: data if old is None else old,
            allow_expired=True,
            timeout_s=self._timeout_s,
        )

    async def _follow_values(self, names: tuple[str, ...]) -> None:
        changes: asyncio.Queue[tuple[str, Value | None]] = asyncio.Queue(1)

        async def note(name: str, value: Value | None) -> None:
            await changes.put((name, value))

        with suppress(UnreadableValueError):  # a listener would wait at a refusal, and not fail
            await self._room.get_value(names[0], timeout_s=self._timeout_s)
        for name in dict.fromkeys(names):
            self._room.on_value(name, partial(note, name))
        while not self._has_enough.is_set():
            name, value = await changes.get()
            await self._print_counted(_fields_of(value) if value else _without_version(name, None))

    async def _send_lines(self, name: str) -> None:
        lines = LineSender(sender_of(self._room), name, self._timeout_s, self._print_sent)
        try:
            await lines.send(self._input)
        except FAILURES as error:
            cause = await self._give_up(error) if isinstance(error, StillQueuedError) else error
            raise OperatorError(f"{cause}\n{lines.describe()}") from None

    async def _send_one(self, name: str, data: object) -> None:
        try:
            event = await self._room.send(name, data, timeout_s=self._timeout_s)
        except StillQueuedError as error:
            raise await self._give_up(error) from None
        await self._print_sent([event])

    async def _give_up(self, error: StillQueuedError) -> OperatorError:
        reason = self._room.status
        with suppress(DeliveryError):
            await self._room.close(0)
        return OperatorError(
            f"the server has not confirmed the event {error.event.id} ({reason}): "
            "look for it with `srpnode room read` before you send it again"
        )

    async def _print_sent(self, events: list[Event]) -> None:
        with suppress(BrokenPipeError):  # the remaining lines must still be sent
            self._unwritten += b"".join(_to_line(_fields_of(event)) for event in events)
            await self._flush()

    async def _find_end(self, names: tuple[str, ...]) -> str:
        return await self._room.consume(
            names,
            lambda _: None,
            after="now",
            until="end",
            on_gap=lambda _: None,
            timeout_s=self._timeout_s,
        )

    async def _print_latest(self, names: tuple[str, ...]) -> str | None:
        """Returns the cursor of the newest event that it has found."""
        events = await self._room.latest(names, self._options.latest, timeout_s=self._timeout_s)
        for event in events[: self._options.count]:
            await self._print_event(event)
        self._has_gap = not events.complete
        return events[-1].cursor if events else None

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
        await self._print_counted(_fields_of(event))

    async def _print_counted(self, values: dict[str, Any]) -> None:
        await self._print_line(values)
        self._printed += 1
        if self._printed == self._options.count:
            self._has_enough.set()

    async def _print_fields(self, result: Event | Member | Value) -> None:
        await self._print_line(_fields_of(result))

    async def _print_line(self, values: dict[str, Any]) -> None:
        self._unwritten += _to_line(values)
        if self._options.action != "read" or len(self._unwritten) >= READ_BUFFER_BYTES:
            await self._flush()

    async def _flush(self) -> None:
        lines = bytes(self._unwritten)
        self._unwritten.clear()
        try:
            await self._output.call(partial(stdio.write_all, lines))
        except BrokenPipeError:
            raise
        except OSError as error:
            raise OperatorError(f"cannot write the output: {error.strerror}") from None

    async def _report_gap(self, _: GapError) -> None:
        await self._flush()
        self._has_gap = True
        print(GAP, file=sys.stderr)


def _read_secret(path: Path) -> str:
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


def _fields_of(result: Event | Member | Value) -> dict[str, Any]:
    return {field.name: getattr(result, field.name) for field in fields(result)}


def _without_version(name: str, data: object) -> dict[str, Any]:
    """The line for a value that does not exist."""
    return {"name": name, "data": data, "author": None, "time": None}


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
