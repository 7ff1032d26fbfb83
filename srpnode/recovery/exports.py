"""Exports a server's store to a file or a pipe, and says what the export lacks."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from srpnode.config.schema import Config
from srpnode.daemon.state import histories
from srpnode.errors import OperatorError
from srpnode.history import identity
from srpnode.history.backup import backups
from srpnode.history.backup.archive import Summary
from srpnode.history.backup.export import Export
from srpnode.history.backup.rescue import Wreck
from srpnode.history.engine import Engine
from srpnode.history.engines import database_path, engine_name, location
from srpnode.history.engines.database import DamageError
from srpnode.recovery import store
from srpnode.recovery.store import STDIO, count


async def export_path(
    engine: Engine,
    config: Config,
    known: histories.KnownHistories,
    given: Path,
    application: str | None,
) -> tuple[dict[str, int], str]:
    """Fails if the export is not the server's whole history, but still writes what there is."""
    is_stream = names_stream(given)
    path = given if is_stream else given.resolve()
    if not is_stream and path.exists() and not backups.is_export(path):
        raise OperatorError(f"{path} exists and is not a history export; choose another name")
    previous = None if is_stream else backups.read_summary(path)
    with _open_stream(path) if is_stream else _open_temporary(path) as file:
        export = Export(file)
        identities, harm, missing = await fill_export(engine, config, known, export, application)
        problem = harm or missing
        is_other = _is_other_history(previous, identities)
        if not export.records and not harm and (problem or is_other):
            problem = problem or f"{path} is of another history; check history.engine"
            raise OperatorError(f"nothing to export in {location(config)}: {problem}")
        kept = backups.Kept()
        if not is_stream:
            os.fsync(file.fileno())
            kept = backups.replace(Path(file.name), path)
    parts = [f"exported {count(export.records, 'record')}"]
    if problem:
        parts.append(problem)
    if kept.earlier and (problem or is_other or not export.records):
        parts.append(f"the earlier export is in {kept.earlier}")
    if kept.has_evicted:
        parts.append(f"at most {backups.KEPT_MAX} earlier exports stay, so an old one was removed")
    if problem:
        raise OperatorError("; ".join(parts))
    return {"exported": export.records}, "; ".join(parts)


async def fill_export(
    engine: Engine,
    config: Config,
    known: histories.KnownHistories,
    export: Export,
    application: str | None = None,
) -> tuple[list[str], str, str]:
    """Returns the store's identities, what is damaged, and which history the store lacks."""
    identities, harm = await _read_store(engine, config, application, export)
    missing = store.describe_missing(config, known, identities, export.stamps)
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
        clusters = [store.find_cluster(config, usage, application)] if application else list(usage)
        export.is_selection = any(size for each, size in usage.items() if each not in clusters)
        identities = await engine.identities()
        export.stamps = await engine.stamps()
        await export.add_clusters(engine, clusters)
    except DamageError:
        wanted = application and store.resolve(config, application)
        with Wreck(database_path(config)) as wreck:
            export.add_wreck(wreck, lambda cluster: not wanted or store.is_cluster(cluster, wanted))
        return wreck.identities, f"{database_path(config)} is damaged, so some may be missing"
    if export.damaged:
        return identities, f"left out {count(export.damaged, 'damaged record')}"
    return identities, ""


def names_stream(path: Path) -> bool:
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
