"""srpnode history: usage, purge, export and import. It uses the engine beside the service."""

import argparse
import asyncio
import heapq
import os
import tempfile
from pathlib import Path
from typing import Any

from rich.console import RenderableType
from rich.text import Text

from srpnode.cli.formatting import show, table
from srpnode.config import load as configuration
from srpnode.config.applications import cluster_id
from srpnode.config.schema import Config
from srpnode.core.logwire import LogError, position
from srpnode.daemon.units import amount
from srpnode.errors import OperatorError
from srpnode.history import archive
from srpnode.history.engine import UNLIMITED, Engine, Room
from srpnode.history.engines import create_engine, database_path

LARGEST_ROOMS = 20

Result = tuple[Any, RenderableType]  # for --json, and for people


def history(options: argparse.Namespace) -> int:
    """Runs one action."""
    if (options.action in ("export", "import")) != bool(options.file):
        raise OperatorError("export and import need a FILE; usage and purge take --application")
    if options.room is not None and options.action != "purge":
        raise OperatorError("only purge takes --room")
    if options.action == "purge" and not options.application:
        raise OperatorError("name what to purge with --application, and perhaps --room")
    if options.action == "import" and options.application:
        raise OperatorError("import reads the whole file; give --application to export instead")
    try:
        figures, text = asyncio.run(_run(configuration.load(options.config).config, options))
    except LogError as error:
        raise OperatorError(str(error)) from None
    except OSError as error:
        remedy = "; run this with sudo" if isinstance(error, PermissionError) else ""
        raise OperatorError(f"{error.filename or options.file}: {error.strerror}{remedy}") from None
    show(options, figures, text)
    return 0


async def _run(config: Config, options: argparse.Namespace) -> Result:
    path = database_path(config)
    if config.history.engine == "sqlite" and options.action != "import" and not path.exists():
        raise OperatorError(f'{path} does not exist; set history = "7d" in an [[application]]')
    engine = create_engine(config)
    try:
        await engine.prepare([])
        if options.action == "import":
            with options.file.open("rb") as file:
                count = await archive.import_file(engine, file)
            return _report("imported", count)
        usage = await engine.usage()
        cluster = options.application and _find_cluster(config, usage, options.application)
        if options.action == "export":
            return await _export(engine, [cluster] if cluster else list(usage), options.file)
        if options.action == "purge":
            return await _purge(engine, cluster, options.room)
        return await _list_rooms(engine, cluster) if cluster else _list_applications(config, usage)
    finally:
        await engine.close()


def _find_cluster(config: Config, usage: dict[bytes, int], name: str) -> bytes:
    wanted = next((cluster_id(each) for each in config.application if each.name == name), name)
    for cluster in usage:
        if wanted.lower() in (cluster.hex(), cluster.hex()[:16]):
            return cluster
    raise OperatorError(f"{name} has no history; `srpnode history` lists names and cluster IDs")


def _list_applications(config: Config, usage: dict[bytes, int]) -> Result:
    configured = {cluster_id(each): each for each in config.application}
    figures, rows = [], []
    for cluster, size in sorted(usage.items()):
        entry = configured.get(cluster.hex())
        name, kept = (entry.name, entry.history) if entry else (None, "off")
        figures.append({"name": name, "cluster": cluster.hex(), "history": kept, "bytes": size})
        limit = amount(entry.history_bytes, "B") if entry and entry.history_bytes else ""
        rows.append((name or "(removed)", cluster.hex()[:16], kept, amount(size, "B"), limit))
    return figures, table("application", "cluster", "history", ">stored", ">limit", rows=rows)


async def _list_rooms(engine: Engine, cluster: bytes) -> Result:
    largest: list[tuple[int, int, str]] = []
    async for room in engine.rooms(cluster):
        bounds = await engine.bounds(room)
        if count := position(bounds.head) - position(bounds.floor):
            push = heapq.heappush if len(largest) < LARGEST_ROOMS else heapq.heappushpop
            push(largest, (bounds.size, count, room.id.hex()))
    largest.sort(reverse=True)
    figures = [{"room": name, "records": count, "bytes": size} for size, count, name in largest]
    lines = [f"{name}  {amount(size, 'B')}" for size, _, name in largest]
    return figures, Text("\n".join(lines) or "no room has records")


async def _purge(engine: Engine, cluster: bytes, room_id: str | None) -> Result:
    if room_id is None:
        size = (await engine.usage())[cluster]
        await engine.trim(cluster, UNLIMITED)
    else:
        room = Room(cluster, bytes.fromhex(room_id))
        if not (size := (await engine.bounds(room)).size):
            raise OperatorError("that room has no records; `history --application NAME` lists IDs")
        await engine.drop(room, (await engine.bounds(room)).head)
    return {"purged_bytes": size}, Text(f"purged {amount(size, 'B')}")


async def _export(engine: Engine, clusters: list[bytes], path: Path) -> Result:
    """An earlier export stays intact until the new one is on disk."""
    if path.exists() and not (path.is_file() and _is_replaceable(path)):
        raise OperatorError(f"{path} exists and is not a history export; choose another name")
    path = path.resolve()
    descriptor, temporary = tempfile.mkstemp(prefix=f"{path.name}.", dir=path.parent)
    try:
        with open(descriptor, "wb") as file:
            count = await archive.export_clusters(engine, clusters, file)
            file.flush()
            os.fsync(descriptor)
        os.replace(temporary, path)
    finally:
        Path(temporary).unlink(missing_ok=True)
    return _report("exported", count)


def _is_replaceable(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(archive.MAGIC)) in (b"", archive.MAGIC)


def _report(verb: str, count: int) -> Result:
    return {verb: count}, Text(f"{verb} {count} record{'s' * (count != 1)}")
