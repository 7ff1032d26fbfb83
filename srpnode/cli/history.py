"""srpnode history: usage, purge, export and import. It uses the engine beside the service."""

import argparse
import asyncio
import heapq
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, BinaryIO

from rich.console import Group, RenderableType
from rich.text import Text

from srpnode.cli.formatting import show, table
from srpnode.config import load as configuration
from srpnode.config.applications import cluster_id, retention_s
from srpnode.config.schema import Config
from srpnode.core.logwire import LogError, position
from srpnode.daemon.commands import control
from srpnode.daemon.shared.service import read_status
from srpnode.daemon.shared.units import amount
from srpnode.daemon.state import state_dir
from srpnode.errors import OperatorError
from srpnode.history import archive
from srpnode.history.database import DamageError
from srpnode.history.engine import UNLIMITED, Engine, Room
from srpnode.history.engines import create_engine, database_path, engine_name
from srpnode.history.rescue import Wreck
from srpnode.history.scan import drop_older
from srpnode.history.sqlite import SqliteEngine

LARGEST_ROOMS, OVERVIEW_ROOMS = 20, 3  # of an application
STDIO = Path("-")
NO_CONFIGURATION = (
    "warning: without a configuration, the names and retention of applications are unknown; "
    "pass the server's file with -c"
)
IMPORT_NOTES = {
    "expired": "left out {records} that had expired",
    "reordered": "clients had written to {rooms} first; their events now follow the imported ones",
    "unordered": "in {rooms}, imported events follow newer ones; all of them can be read",
}

Result = tuple[Any, RenderableType]  # for --json, and for people


def history(options: argparse.Namespace) -> int:
    """Runs one action."""
    if (options.action in ("export", "import")) != bool(options.file):
        raise OperatorError("export and import need a FILE; usage and purge take --application")
    if options.room is not None and options.action not in ("purge", "import"):
        raise OperatorError("only purge and import take --room")
    if options.older_than is not None and options.action != "purge":
        raise OperatorError("only purge takes --older-than")
    if options.action == "purge" and not options.application:
        raise OperatorError("name what to purge with --application, and perhaps --room")
    try:
        loaded = configuration.load(options.config)
        if not loaded.files and not loaded.config.application and options.action != "export":
            print(NO_CONFIGURATION, file=sys.stderr)
        figures, text = asyncio.run(_run(loaded.config, options))
    except LogError as error:
        raise OperatorError(str(error)) from None
    except OSError as error:
        remedy = "; run this with sudo" if isinstance(error, PermissionError) else ""
        raise OperatorError(f"{error.filename or options.file}: {error.strerror}{remedy}") from None
    if options.action == "export" and _is_stream(options.file):
        print(text, file=sys.stderr)
    else:
        show(options, figures, text)
    return 0


async def _run(config: Config, options: argparse.Namespace) -> Result:
    if options.action != "import":
        _check_engine(config, options.action)
    elif engine_name(config) == "sqlite" and not os.path.exists(config.http.state_dir):
        state_dir.prepare(config.http.state_dir)  # a restore comes before the service's first start
    engine = create_engine(config)
    try:
        if options.action == "export":
            return await _export(engine, config, options)
        await engine.prepare([])
        if options.action == "import":
            return await _import(engine, config, options)
        usage = await engine.usage()
        if not options.application:
            return await _list_applications(engine, config, usage)
        cluster = _find_cluster(config, usage, options.application)
        if options.action == "purge":
            return await _purge(engine, config, cluster, options)
        rooms = await _find_largest(engine, cluster, LARGEST_ROOMS)
        lines = [f"{each['room']}  {amount(each['bytes'], 'B')}" for each in rooms]
        return rooms, Text("\n".join(lines) or "no room has records")
    finally:
        await engine.close()


def _check_engine(config: Config, action: str) -> None:
    """The configured engine must be the one that holds the history."""
    name, path = engine_name(config), database_path(config)
    running = ((read_status(config.http) or {}).get("history") or {}).get("engine", name)
    if running != name:
        problem = f"history.engine is {name}, but the running service uses {running}"
        if action == "export":
            remedy = f"set it to {running}, or stop the service to export from {name}"
            raise OperatorError(f"{problem}; {remedy}")
        print(f"warning: {problem}; this command acts on {name}", file=sys.stderr)
    if name == "sqlite" and not path.exists():
        raise OperatorError(f'{path} does not exist; set history = "7d" in an [[application]]')


def _resolve(config: Config, name: str) -> str:
    """The cluster ID of an application. An ID stands for itself."""
    return next((cluster_id(e) for e in config.application if e.name == name), name).lower()


def _is_cluster(cluster: bytes, wanted: str) -> bool:
    return wanted in (cluster.hex(), cluster.hex()[:16])


def _find_cluster(config: Config, usage: dict[bytes, int], name: str) -> bytes:
    for cluster in usage:
        if _is_cluster(cluster, _resolve(config, name)):
            return cluster
    raise OperatorError(f"{name} has no history; `srpnode history` lists names and cluster IDs")


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'s' * (number != 1)}"


# --- usage ---


async def _list_applications(engine: Engine, config: Config, usage: dict[bytes, int]) -> Result:
    configured = {cluster_id(each): each for each in config.application}
    figures, rows, room_rows = [], [], []
    for cluster, size in sorted(usage.items()):
        entry = configured.get(cluster.hex())
        name, kept = (entry.name, entry.history) if entry else (None, "off")
        rooms = await _find_largest(engine, cluster, OVERVIEW_ROOMS) if size else []
        row = {"name": name, "cluster": cluster.hex(), "history": kept, "bytes": size}
        figures.append({**row, "largest_rooms": rooms})
        limits = (entry.history_bytes, entry.history_room_bytes) if entry else (0, 0)
        limit, room_limit = (amount(each, "B") if each else "" for each in limits)
        rows.append((name or "(removed)", cluster.hex()[:16], kept, amount(size, "B"), limit))
        for each in rooms:
            room_rows.append((each["room"], amount(each["bytes"], "B"), room_limit, rows[-1][0]))
    text: list[RenderableType]
    text = [table("application", "cluster", "history", ">stored", ">limit", rows=rows)]
    if room_rows:
        text += "", table("largest rooms", ">stored", ">limit", "application", rows=room_rows)
    return figures, Group(*text)


async def _find_largest(engine: Engine, cluster: bytes, most: int) -> list[dict[str, Any]]:
    largest: list[tuple[int, int, str]] = []
    async for room in engine.rooms(cluster):
        bounds = await engine.bounds(room)
        if count := position(bounds.head) - position(bounds.floor):
            push = heapq.heappush if len(largest) < most else heapq.heappushpop
            push(largest, (bounds.size, count, room.id.hex()))
    largest.sort(reverse=True)
    return [{"room": name, "records": count, "bytes": size} for size, count, name in largest]


# --- purge ---


async def _purge(
    engine: Engine, config: Config, cluster: bytes, options: argparse.Namespace
) -> Result:
    age_s = options.older_than
    before_ms = UNLIMITED if age_s is None else int(1000 * (time.time() - age_s))

    async def purge_room(room: Room) -> int:
        before = await engine.bounds(room)
        await drop_older(engine, room, before_ms)
        return max(before.size - (await engine.bounds(room)).size, 0)

    if options.room is not None:
        size = await purge_room(Room(cluster, bytes.fromhex(options.room)))
    elif age_s is not None:
        size = sum([await purge_room(room) async for room in engine.rooms(cluster)])
    else:
        size = (await engine.usage())[cluster]
        await engine.trim(cluster, before_ms)
    text, packets = f"purged {amount(size, 'B')}", 0
    try:
        request = {"cluster": cluster.hex(), "room": options.room, "age_s": age_s, "bytes": size}
        answer = control.ask(config, "purge", **request)
        if packets := answer["packets"]:
            text += f", and {_count(packets, 'packet')} in the node's cache"
        if problem := answer["unsaved"]:
            text += f"\nthe node cannot remember all purged packets ({problem}); "
            text += "if it restarts within six hours, purge again"
    except OperatorError as error:
        text += f"\nthe node's cache was not purged: {error}"
    if options.room is not None and age_s is None and not size and not packets:
        raise OperatorError("that room has no records; `history --application NAME` lists IDs")
    return {"purged_bytes": size}, Text(text)


# --- import ---


async def _import(engine: Engine, config: Config, options: argparse.Namespace) -> Result:
    wanted = options.application and _resolve(config, options.application)
    cutoffs_ms = {
        bytes.fromhex(cluster_id(each)): int(1000 * (time.time() - retention_s(each)))
        for each in config.application
        if retention_s(each)
    }

    def is_wanted(room: Room) -> bool:
        is_in_cluster = not wanted or _is_cluster(room.cluster, wanted)
        return is_in_cluster and options.room in (None, room.id.hex())

    with ExitStack() as stack:
        is_stdin = options.file == STDIO
        file = sys.stdin.buffer if is_stdin else stack.enter_context(options.file.open("rb"))
        if not file.seekable():  # it is read twice, and /tmp may be too small
            directory = config.http.state_dir if os.path.isdir(config.http.state_dir) else None
            pipe, file = file, stack.enter_context(tempfile.TemporaryFile(dir=directory))
            shutil.copyfileobj(pipe, file)
            file.flush()
        counts = await archive.import_file(engine, file, cutoffs_ms, is_wanted)
    if not counts["rooms"] and (wanted or options.room):
        raise OperatorError("the file has no such room or application; nothing was imported")
    found = {key: counts[key] for key in IMPORT_NOTES if counts[key]}
    lines = [f"imported {_count(counts['imported'], 'record')}"]
    for key, number in found.items():
        nouns = {"records": _count(number, "record"), "rooms": _count(number, "room")}
        lines.append(IMPORT_NOTES[key].format_map(nouns))
    return {"imported": counts["imported"], **found}, Text("\n".join(lines))


# --- export ---


async def _export(engine: Engine, config: Config, options: argparse.Namespace) -> Result:
    wanted, harm = options.application and _resolve(config, options.application), ""
    with _open_output(options.file) as file:
        export = archive.Export(file)
        try:
            await engine.prepare([])
            await _check_migrated(engine, config, usage := await engine.usage())
            named = wanted and _find_cluster(config, usage, options.application)
            await export.add_clusters(engine, [named] if named else list(usage))
        except DamageError:
            harm = f"{database_path(config)} is damaged, so some may be missing"
            with Wreck(database_path(config)) as wreck:
                export.add_wreck(wreck, lambda cluster: not wanted or _is_cluster(cluster, wanted))
        if export.damaged and not harm:
            harm = f"left out {_count(export.damaged, 'damaged record')}"
        export.finish(is_whole=not harm)
        text = f"exported {_count(export.records, 'record')}" + f"; {harm}" * bool(harm)
        if (harm or not export.records) and (kept := _keep_earlier(options.file)):
            text += f"; the earlier export is in {kept}"
    if harm:
        raise OperatorError(text)
    return {"exported": export.records}, Text(text)


async def _check_migrated(engine: Engine, config: Config, usage: dict[bytes, int]) -> None:
    """An empty NATS is no backup while the history is still in SQLite, or in another cluster."""
    if engine_name(config) == "sqlite" or any(usage.values()):
        return
    if not usage:
        raise OperatorError("no service has used these NATS servers; check history.engine")
    for cluster in usage:
        async for _ in engine.rooms(cluster):
            return  # its records have expired, or were purged
    if (path := database_path(config)).exists():
        old = SqliteEngine(path)
        try:
            await old.prepare([])
            has_records = any((await old.usage()).values())
        except LogError:
            has_records = True
        finally:
            await old.close()
        if has_records:
            remedy = 'export it with history.engine = "sqlite", or move it away'
            raise OperatorError(f"NATS has no history, but {path} has; {remedy}")


def _is_stream(path: Path) -> bool:
    is_descriptor = str(path).startswith(("/dev/stdout", "/dev/fd/"))
    return path == STDIO or is_descriptor or path.is_fifo()


@contextmanager
def _open_output(path: Path) -> Iterator[BinaryIO]:
    """An earlier export stays intact until the new one is on disk."""
    if _is_stream(path):
        with open(os.dup(1) if path == STDIO else path, "wb") as file:
            if file.isatty():
                raise OperatorError("an export is binary; name a file, or pipe it to a program")
            yield file
        return
    if path.exists() and not (path.is_file() and _is_replaceable(path)):
        raise OperatorError(f"{path} exists and is not a history export; choose another name")
    path = path.resolve()
    descriptor, temporary = tempfile.mkstemp(prefix=f"{path.name}.", dir=path.parent)
    try:
        with open(descriptor, "wb") as file:
            yield file
            os.fsync(descriptor)
        os.replace(temporary, path)
    finally:
        Path(temporary).unlink(missing_ok=True)


def _is_replaceable(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(archive.MAGIC)) in (b"", archive.MAGIC)


def _keep_earlier(path: Path) -> Path | None:
    """An empty or incomplete export must not destroy the last good one."""
    if _is_stream(path) or not path.exists():
        return None
    with path.open("rb") as file:
        if not archive.is_whole(file):
            return None
    earlier = Path(f"{path.resolve()}.earlier")
    while earlier.exists() and not (earlier.is_file() and _is_replaceable(earlier)):
        earlier = Path(f"{earlier}.earlier")
    return path.resolve().replace(earlier)
