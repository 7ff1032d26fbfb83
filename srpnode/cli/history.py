"""srpnode history: usage, purge, export, import and accept.

It uses the engine beside the service.
"""

import argparse
import asyncio
import errno
import heapq
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, BinaryIO

from rich.console import Group, RenderableType
from rich.text import Text

from srpnode.cli.formatting import show, table
from srpnode.config import load as configuration
from srpnode.config.applications import cluster_id, retention_s
from srpnode.config.schema import Config
from srpnode.core import stamps
from srpnode.core.logwire import LogError, position
from srpnode.core.stamps import Stamps
from srpnode.daemon.commands import control
from srpnode.daemon.state import histories
from srpnode.daemon.state.owners import acting_as_owner
from srpnode.errors import OperatorError
from srpnode.history import identity
from srpnode.history.backup import backups, restore, tarball
from srpnode.history.backup.archive import Summary
from srpnode.history.backup.export import Export
from srpnode.history.backup.rescue import Wreck
from srpnode.history.engine import UNLIMITED, Engine, Room, is_identity
from srpnode.history.engines import create_engine, database_path, engine_name, location
from srpnode.history.engines.database import DamageError
from srpnode.history.kinds import find_kind
from srpnode.history.purge import Purge
from srpnode.process import state_dir
from srpnode.process.journal import Journal
from srpnode.process.units import amount

LARGEST_ROOMS = 20  # of an application
OVERVIEW_ROOMS = 3
STDIO = Path("-")
NO_CONFIGURATION = (
    "warning: without a configuration, the names and retention of applications are unknown; "
    "pass the server's file with -c"
)
IMPORT_NOTES = {
    "expired": "left out {records} that had expired",
    "erased": "left out or removed {records} that users had erased or replaced",
    "lost": "{records} had been lost before the export; readers get #gap in their place",
    "renumbered": "in {rooms}, the other events got new cursors; readers may get them again",
    "reordered": "clients had written to {rooms} first; their events now follow the imported ones",
    "unordered": "in {rooms}, imported events follow newer ones; all of them can be read",
    "diverged": "in {rooms}, both stores had changed a value; the version stored last is current",
    "emptied": "in {rooms}, a value is null, because its newest version was purged or lost",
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
    if options.include_values and options.action != "purge":
        raise OperatorError("only purge takes --include-values")
    if options.action == "accept" and options.application:
        raise OperatorError("accept applies to the whole store, so it takes no --application")
    if options.action == "purge" and not options.application:
        raise OperatorError("name what to purge with --application, and perhaps --room")
    with explaining_errors(options.file):
        loaded = configuration.load(options.config)
        if not loaded.files and not loaded.config.application and options.action != "export":
            print(NO_CONFIGURATION, file=sys.stderr)
        figures, text = asyncio.run(_run(loaded.config, options))
    if options.action == "export" and _is_stream(options.file):
        print(text, file=sys.stderr)
    else:
        show(options, figures, text)
    return 0


@contextmanager
def explaining_errors(file: Path | str) -> Iterator[None]:
    """Turns errors of the engine and of files into OperatorError. `file` is the likely one."""
    try:
        yield
    except LogError as error:
        raise OperatorError(str(error)) from None
    except OSError as error:
        remedy = ""
        if isinstance(error, PermissionError):
            remedy = "; run this with sudo" if os.geteuid() else "; check its owner and mode"
        elif error.errno in (errno.ENOSPC, errno.EDQUOT):
            remedy = "; make room on its disk, or choose another"
        raise OperatorError(f"{error.filename or file}: {error.strerror}{remedy}") from None


def read_known(config: Config) -> histories.KnownHistories:
    """The histories that the node remembers."""
    with acting_as_owner(config.state_dir):
        return histories.KnownHistories(config.state_dir, Journal("error"))


async def _run(config: Config, options: argparse.Namespace) -> Result:
    known = histories.KnownHistories(config.state_dir, Journal("error"))
    if options.action != "import":
        _require_file(config, known)
    elif engine_name(config) == "sqlite" and not os.path.exists(config.http.state_dir):
        state_dir.prepare(config.http.state_dir)  # a restore comes before the service's first start
    engine = create_engine(config)
    try:
        if options.action == "export":
            return await _export(engine, config, options, known)
        await engine.prepare([])
        if options.action == "import":
            return await _import(engine, config, options, known)
        if options.action == "accept":
            return await _accept(engine, config, known)
        if problem := await _check_store(engine, config, known):
            print(f"warning: {problem}", file=sys.stderr)
        usage = await engine.usage()
        if not options.application:
            return await _list_applications(engine, config, usage)
        cluster = _find_cluster(config, usage, options.application)
        if options.action == "purge":
            return await _purge(engine, config, cluster, options)
        rooms = await _find_largest(engine, cluster, LARGEST_ROOMS)
        await _add_kinds(engine, cluster, rooms)
        lines = [f"{each['room']}  {amount(each['bytes'], 'B')}  {each['kind']}" for each in rooms]
        return rooms, Text("\n".join(lines) or "no room has records", overflow="ignore")
    finally:
        await engine.close()


def _require_file(config: Config, known: histories.KnownHistories) -> None:
    """Only the service and an import create the database."""
    path = database_path(config)
    if engine_name(config) == "sqlite" and not path.exists():
        remedy = describe_missing(config, known, []) or 'set history = "7d" in an [[application]]'
        raise OperatorError(f"{path} does not exist; {remedy}")


async def _check_store(engine: Engine, config: Config, known: histories.KnownHistories) -> str:
    return describe_missing(config, known, await engine.identities(), await engine.stamps())


def describe_missing(
    config: Config,
    known: histories.KnownHistories,
    identities: list[str],
    present: Stamps | None = None,
) -> str:
    """Empty if the store has every history that the server has had."""
    if problem := known.find_problem(identity.named(identities), present, location(config)):
        return f"{problem}; {histories.MISSING_REMEDY}"
    return ""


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


def _find_cutoffs_ms(config: Config) -> dict[bytes, int]:
    """By cluster: the time before which its records are beyond the retention, if it has one."""
    return {
        bytes.fromhex(cluster_id(each)): int(1000 * (time.time() - retention_s(each)))
        for each in config.application
        if retention_s(each)
    }


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'s' * (number != 1)}"


# --- usage ---


async def _list_applications(engine: Engine, config: Config, usage: dict[bytes, int]) -> Result:
    configured = {cluster_id(each): each for each in config.application}
    figures = []
    rows = []
    room_rows = []
    measured = []  # before any record is read, because SQLite answers nothing after a damaged one
    for cluster, size in sorted(usage.items()):
        rooms = await _find_largest(engine, cluster, OVERVIEW_ROOMS) if size else []
        measured.append((cluster, size, rooms, await engine.tombstone_bytes(cluster)))
    for cluster, size, rooms, buried in measured:
        await _add_kinds(engine, cluster, rooms)
        entry = configured.get(cluster.hex())
        name, kept = (entry.name, entry.history) if entry else (None, "off")
        row = {"name": name, "cluster": cluster.hex(), "history": kept, "bytes": size}
        figures.append({**row, "tombstone_bytes": buried, "largest_rooms": rooms})
        limits = (entry.history_bytes, entry.history_room_bytes) if entry else (0, 0)
        limit, room_limit = (amount(each, "B") if each else "" for each in limits)
        sizes = amount(size, "B"), limit, amount(buried, "B")
        rows.append((name or "(removed)", cluster.hex()[:16], kept, *sizes))
        for each in rooms:
            stored = amount(each["bytes"], "B")
            room_rows.append((each["room"], stored, room_limit, rows[-1][0], each["kind"]))
    text: list[RenderableType]
    text = [
        table("application", "cluster", "history", ">stored", ">limit", ">tombstones", rows=rows)
    ]
    if room_rows:
        text += "", _show_rooms(room_rows)
    return figures, Group(*text)


def _show_rooms(rows: list[tuple[str, str, str, str, str]]) -> RenderableType:
    """A purge needs the whole ID, so a narrow terminal gets a second line for each room."""
    grid = table("largest rooms", ">stored", ">limit", "application", "kind", rows=rows)
    if len(grid.columns) == len(rows[0]):
        return grid
    lines = [Text("largest rooms", "bold")]
    for room, stored, limit, application, kind in rows:
        usage = f"{stored} of {limit}" if limit else stored
        lines += Text(room), Text(f"  {usage}  {application}  {kind}")
    return Group(*lines)


async def _find_largest(engine: Engine, cluster: bytes, most: int) -> list[dict[str, Any]]:
    largest: list[tuple[int, int, str]] = []
    async for room in engine.rooms(cluster):
        bounds = await engine.bounds(room)
        if count := position(bounds.head) - position(bounds.floor):
            push = heapq.heappush if len(largest) < most else heapq.heappushpop
            push(largest, (bounds.size, count, room.id.hex()))
    largest.sort(reverse=True)
    return [{"room": name, "records": count, "bytes": size} for size, count, name in largest]


async def _add_kinds(engine: Engine, cluster: bytes, rooms: list[dict[str, Any]]) -> None:
    for each in rooms:
        try:
            each["kind"] = await find_kind(engine, Room(cluster, bytes.fromhex(each["room"])))
        except LogError as error:
            print(f"warning: {error}", file=sys.stderr)
            each["kind"] = "unknown"


# --- purge ---


async def _purge(
    engine: Engine, config: Config, cluster: bytes, options: argparse.Namespace
) -> Result:
    age_s = options.older_than
    before_ms = UNLIMITED if age_s is None else int(1000 * (time.time() - age_s))
    spares_values = options.room is None and not options.include_values
    values_before_ms = _find_cutoffs_ms(config).get(cluster, 0) if spares_values else UNLIMITED
    purge = Purge(engine, before_ms, values_before_ms)
    if options.room is None:
        await purge.drop_cluster(cluster)
    else:
        await purge.drop_room(Room(cluster, bytes.fromhex(options.room)))
    size = purge.size
    text = f"purged {amount(size, 'B')}"
    if purge.purged_values:
        text += f", including {_count(purge.purged_values, 'value')}"
    if purge.unnoted:
        text += f"\nsome purged events were not noted ({purge.unnoted}); "
        text += "an import restores them even if users erase them meanwhile"
    packets = 0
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
    if purge.spared_values:
        text += f"\nkept {_count(purge.spared_values, 'value')} of that age; "
        text += "--include-values purges values too"
    values = {"purged_values": purge.purged_values, "spared_values": purge.spared_values}
    figures = {"purged_bytes": size} | {key: count for key, count in values.items() if count}
    return figures, Text(text)


# --- import ---


async def _import(
    engine: Engine, config: Config, options: argparse.Namespace, known: histories.KnownHistories
) -> Result:
    wanted = options.application and _resolve(config, options.application)

    def is_wanted(room: Room) -> bool:
        is_in_cluster = not wanted or _is_cluster(room.cluster, wanted)
        return is_in_cluster and options.room in (None, room.id.hex())

    with ExitStack() as stack:
        is_stdin = options.file == STDIO
        file = sys.stdin.buffer if is_stdin else stack.enter_context(options.file.open("rb"))
        if not file.seekable():  # it is read twice, and /tmp may be too small
            directory = config.http.state_dir if os.path.isdir(config.http.state_dir) else None
            pipe = file
            file = stack.enter_context(tempfile.TemporaryFile(dir=directory))
            shutil.copyfileobj(pipe, file)
            file.flush()
        start = 0
        if tarball.is_backup(file):
            made = tarball.read(file)
            if not made.history:
                raise OperatorError(f"{options.file} is a backup without history")
            start = made.history_offset
        selection = is_wanted if wanted or options.room else None
        figures, text = await import_export(engine, config, known, file, start, selection)
    return figures, Text(text)


async def import_export(
    engine: Engine,
    config: Config,
    known: histories.KnownHistories,
    file: BinaryIO,
    start: int,
    selection: Callable[[Room], bool] | None = None,
) -> tuple[dict[str, int], str]:
    """Imports the export that begins at `start`. Returns the result for --json and for people."""
    had = restore.Had(
        identities=list(filter(is_identity, known.locations)),
        clusters={bytes.fromhex(cluster_id(each)) for each in config.application},
        stamps=known.newest_stamps,
    )
    is_wanted = selection or (lambda _: True)
    cutoffs_ms = _find_cutoffs_ms(config)
    counts = await restore.import_file(
        engine, file, cutoffs_ms, is_wanted, _warn_of_value, had, start
    )
    if selection and not counts["rooms"]:
        raise OperatorError("the file has no such room or application; nothing was imported")
    found = {key: counts[key] for key in IMPORT_NOTES if counts[key]}
    lines = [f"imported {_count(counts['imported'], 'record')}"]
    for key, number in found.items():
        nouns = {"records": _count(number, "record"), "rooms": _count(number, "room")}
        lines.append(IMPORT_NOTES[key].format_map(nouns))
    if problem := await _check_store(engine, config, known):
        lines.append(problem)
    return {"imported": counts["imported"], **found}, "\n".join(lines)


def _warn_of_value(room: Room, key: str) -> None:
    note = IMPORT_NOTES[key].format(rooms=f"room {room.id.hex()}")
    print(f"warning: {note}", file=sys.stderr)


# --- accept ---


async def _accept(engine: Engine, config: Config, known: histories.KnownHistories) -> Result:
    """The store takes the missing identities, so every server that shares it is satisfied."""
    identities = await engine.identities()
    present = await engine.stamps()
    missing = list(filter(is_identity, known.find_missing(identities)))
    lacking = known.find_lacking(identity.own(identities), present)
    if not missing and not lacking:
        return {"given_up": 0}, Text("no history is missing")
    if not await engine.usage():
        raise OperatorError(f"no service has used {location(config)}; start the server first")
    await identity.establish(engine)
    await engine.add_identities(missing)
    if lacking:
        await engine.add_stamps({stamps.SETTLED: stamps.next_ms(present | lacking, time.time())})
    given_up = len(missing) + bool(lacking)
    return {"given_up": given_up}, Text(f"{location(config)} is now this server's history")


# --- export ---


async def _export(
    engine: Engine, config: Config, options: argparse.Namespace, known: histories.KnownHistories
) -> Result:
    """Fails if the export is not the server's whole history, but still writes what there is."""
    is_stream = _is_stream(options.file)
    path = options.file if is_stream else options.file.resolve()
    if not is_stream and path.exists() and not backups.is_export(path):
        raise OperatorError(f"{path} exists and is not a history export; choose another name")
    previous = None if is_stream else backups.read_summary(path)
    with _open_stream(path) if is_stream else _open_temporary(path) as file:
        export = Export(file)
        identities, harm, missing = await fill_export(
            engine, config, known, export, options.application
        )
        problem = harm or missing
        is_other = _is_other_history(previous, identities)
        if not export.records and not harm and (problem or is_other):
            problem = problem or f"{path} is of another history; check history.engine"
            raise OperatorError(f"nothing to export in {location(config)}: {problem}")
        kept = backups.Kept()
        if not is_stream:
            os.fsync(file.fileno())
            kept = backups.replace(Path(file.name), path)
    parts = [f"exported {_count(export.records, 'record')}"]
    if problem:
        parts.append(problem)
    if kept.earlier and (problem or is_other or not export.records):
        parts.append(f"the earlier export is in {kept.earlier}")
    if kept.has_evicted:
        parts.append(f"at most {backups.KEPT_MAX} earlier exports stay, so an old one was removed")
    if problem:
        raise OperatorError("; ".join(parts))
    return {"exported": export.records}, Text("; ".join(parts))


async def fill_export(
    engine: Engine,
    config: Config,
    known: histories.KnownHistories,
    export: Export,
    application: str | None = None,
) -> tuple[list[str], str, str]:
    """Returns the store's identities, what is damaged, and which history the store lacks."""
    identities, harm = await _read_store(engine, config, application, export)
    missing = describe_missing(config, known, identities, export.stamps)
    export.finish(not harm, identities, lacks_history=bool(missing))
    return identities, harm, missing


def _is_other_history(previous: Summary | None, identities: list[str]) -> bool:
    if not (previous and previous.records):
        return False
    return not identity.continues(identities, previous.identities)


async def _read_store(
    engine: Engine, config: Config, application: str | None, export: Export
) -> tuple[list[str], str]:
    """Returns the store's identities, and what is damaged."""
    try:
        await engine.prepare([])
        await engine.audit()
        usage = await engine.usage()
        if not usage and engine_name(config) == "nats":
            raise OperatorError("no service has used these NATS servers; check history.engine")
        clusters = [_find_cluster(config, usage, application)] if application else list(usage)
        export.is_selection = any(size for each, size in usage.items() if each not in clusters)
        identities = await engine.identities()
        export.stamps = await engine.stamps()
        await export.add_clusters(engine, clusters)
    except DamageError:
        wanted = application and _resolve(config, application)
        with Wreck(database_path(config)) as wreck:
            export.add_wreck(wreck, lambda cluster: not wanted or _is_cluster(cluster, wanted))
        return wreck.identities, f"{database_path(config)} is damaged, so some may be missing"
    if export.damaged:
        return identities, f"left out {_count(export.damaged, 'damaged record')}"
    return identities, ""


def _is_stream(path: Path) -> bool:
    is_descriptor = str(path).startswith(("/dev/stdout", "/dev/fd/"))
    return path == STDIO or is_descriptor or path.is_fifo()


@contextmanager
def _open_stream(path: Path) -> Iterator[BinaryIO]:
    with open(os.dup(1) if path == STDIO else path, "wb") as file:
        if file.isatty():
            raise OperatorError("an export is binary; name a file, or pipe it to a program")
        yield file


@contextmanager
def _open_temporary(path: Path) -> Iterator[BinaryIO]:
    """A private file beside `path`. It is removed unless the caller has renamed it."""
    descriptor, name = tempfile.mkstemp(prefix=f"{path.name}.", dir=path.parent)
    try:
        with open(name, "wb", opener=lambda *_: descriptor) as file:
            yield file
    finally:
        Path(name).unlink(missing_ok=True)
