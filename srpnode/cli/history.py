"""srpnode history: usage, purge, export, import and accept. Also srpnode purge.

It uses the engine beside the service.
"""

import argparse
import asyncio
import heapq
import os
import sys
import time
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from srpnode import disk, parse
from srpnode.cli.formatting import show, table
from srpnode.config import load as configuration
from srpnode.config import locations
from srpnode.config.applications import cluster_id
from srpnode.config.schema import DEFAULT_FILE, Config
from srpnode.core import stamps
from srpnode.core.logwire import LogError, position
from srpnode.daemon.commands import control
from srpnode.daemon.state import histories
from srpnode.errors import OperatorError
from srpnode.history import identity
from srpnode.history.engine import UNLIMITED, Engine, Room, is_identity
from srpnode.history.engines import create_engine, database_path, engine_name, location
from srpnode.history.kinds import find_kind
from srpnode.history.purge import Purge
from srpnode.process import state_dir
from srpnode.process.journal import Journal
from srpnode.process.units import amount
from srpnode.recovery import exports, imports, short_ids, store

LARGEST_ROOMS = 20  # of an application
OVERVIEW_ROOMS = 3
STILL_DELETING = "the node withholds the events now; deleting them takes longer"
NO_CONFIGURATION = (
    "warning: without a configuration, the names and retention of applications are unknown; "
    "pass the server's file with -c"
)
COPIES_STAY = "devices keep their copies, and each linked server needs the same command"

Result = tuple[Any, RenderableType]  # for --json, and for people


def purge(options: argparse.Namespace) -> int:
    """The same as `history purge`."""
    return history(argparse.Namespace(**vars(options), action="purge", file=None))


def history(options: argparse.Namespace) -> int:
    """Runs one action."""
    if (options.action in ("export", "import")) != bool(options.file):
        raise OperatorError("export and import need a FILE; usage and purge take --application")
    if options.room is not None and options.action not in ("purge", "import"):
        raise OperatorError("only purge and import take --room")
    if options.action == "import" and options.room and short_ids.is_short(options.room):
        raise OperatorError("import needs all 64 digits of the room's ID")
    if options.older_than is not None and options.action != "purge":
        raise OperatorError("only purge takes --older-than")
    if options.include_values and options.action != "purge":
        raise OperatorError("only purge takes --include-values")
    if options.action == "accept" and options.application:
        raise OperatorError("accept applies to the whole store, so it takes no --application")
    if options.action == "purge" and not options.application:
        raise OperatorError("name what to purge with --application, and perhaps --room")
    with store.explaining_errors(options.file):
        loaded = configuration.load(options.config)
        if not loaded.files and not loaded.config.application and options.action != "export":
            print(NO_CONFIGURATION, file=sys.stderr)
        figures, text = asyncio.run(_run(loaded.config, options))
    if options.action == "export" and exports.names_stream(options.file):
        print(text, file=sys.stderr)
    else:
        show(options, figures, text)
    return 0


async def _run(config: Config, options: argparse.Namespace) -> Result:
    known = histories.KnownHistories(config.state_dir, Journal("error"))
    if options.action == "purge" and _is_relay_only(config, known):
        await _complete_ids(None, config, options)
        return _purge_only_cache(config, options)
    if options.action != "import":
        store.require_file(config, known)
    elif engine_name(config) == "sqlite":  # a restore comes before the service's first start
        if locations.is_default(options.config or DEFAULT_FILE):
            store.make_state_dir(config.http.state_dir, "srpnode-http")
        if not os.path.exists(config.http.state_dir):
            state_dir.prepare(config.http.state_dir)
    engine = create_engine(config)
    try:
        if options.action == "export":
            figures, text = await exports.export_path(
                engine, config, known, options.file, options.application
            )
            return figures, Text(text)
        await engine.prepare([])
        if options.action == "import":
            figures, text = await imports.import_path(
                engine, config, known, options.file, options.application, options.room
            )
            return figures, Text(text)
        if options.action == "accept":
            return await _accept(engine, config, known)
        if problem := await store.check_store(engine, config, known):
            print(f"warning: {problem}", file=sys.stderr)
        usage = await engine.usage()
        if not options.application:
            return await _list_applications(engine, config, usage)
        if options.action == "purge":
            await _complete_ids(engine, config, options)
        wanted = store.resolve(config, options.application)
        if options.action == "purge" and not any(store.is_cluster(at, wanted) for at in usage):
            return _purge_only_cache(config, options)
        cluster = store.find_cluster(config, usage, options.application)
        if options.action == "purge":
            return await _purge(engine, config, cluster, options)
        rooms = await _find_largest(engine, cluster, LARGEST_ROOMS)
        await _add_kinds(engine, cluster, rooms)
        lines = [f"{each['room']}  {amount(each['bytes'], 'B')}  {each['kind']}" for each in rooms]
        return rooms, Text("\n".join(lines) or "no room has records", overflow="ignore")
    finally:
        await engine.close()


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
    """An import needs the whole ID, so a narrow terminal gets a second line for each room."""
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


async def _complete_ids(engine: Engine | None, config: Config, options: argparse.Namespace) -> None:
    """Replaces the short IDs in the options."""
    cluster = store.resolve(config, options.application)
    if short_ids.is_short(cluster):
        cluster = options.application = await short_ids.complete_cluster(engine, config, cluster)
    if options.room and short_ids.is_short(options.room) and short_ids.is_whole(cluster):
        options.room = await short_ids.complete_room(engine, config, cluster, options.room)


async def _purge(
    engine: Engine, config: Config, cluster: bytes, options: argparse.Namespace
) -> Result:
    age_s = options.older_than
    before_ms = UNLIMITED if age_s is None else int(1000 * (time.time() - age_s))
    spares_values = options.room is None and not options.include_values
    values_before_ms = store.find_cutoffs_ms(config).get(cluster, 0) if spares_values else UNLIMITED
    purge = Purge(engine, before_ms, values_before_ms)
    if options.room is None:
        await purge.drop_cluster(cluster)
    else:
        await purge.drop_room(Room(cluster, bytes.fromhex(options.room)))
    size = purge.size
    text = f"purged {amount(size, 'B')}"
    if purge.purged_values:
        text += f", including {store.count(purge.purged_values, 'value')}"
    if purge.unnoted:
        text += f"\nsome purged events were not noted ({purge.unnoted}); "
        text += "an import restores them even if users erase them meanwhile"
    packets = 0
    warning = ""
    try:
        packets, warning = _purge_cache(config, cluster.hex(), options, size)
        if packets:
            text += f", and {store.count(packets, 'packet')} in the node's cache"
        text += warning
    except OperatorError as error:
        text += f"\nthe node's cache was not purged: {error}"
    if options.room is not None and age_s is None and not (size or packets or warning):
        raise OperatorError("that room has no records; `history --application NAME` lists IDs")
    if purge.spared_values:
        text += f"\nkept {store.count(purge.spared_values, 'value')} of that age; "
        text += "--include-values purges values too"
    values = {"purged_values": purge.purged_values, "spared_values": purge.spared_values}
    figures = {"purged_bytes": size} | {key: count for key, count in values.items() if count}
    return figures, Text(text)


def _is_relay_only(config: Config, known: histories.KnownHistories) -> bool:
    """Whether the server neither has a store of history, nor misses one."""
    if engine_name(config) != "sqlite" or disk.exists(database_path(config)):
        return False
    return not store.describe_missing(config, known, [])


def _purge_only_cache(config: Config, options: argparse.Namespace) -> Result:
    """Purges an application that has no history."""
    try:
        cluster = parse.hex_id(store.resolve(config, options.application))
    except parse.InputError:
        raise OperatorError(
            f"{options.application} has no history, and is not in the configuration; "
            "to purge its cached events, give its cluster ID, as `srpnode peers` shows it"
        ) from None
    try:
        packets, warning = _purge_cache(config, cluster, options, 0)
    except OperatorError as error:
        problem = f"{options.application} has no history, and the node's cache was not purged"
        raise OperatorError(f"{problem}: {error}") from None
    if not packets and not warning and options.older_than is None:
        where = "it" if options.room is None else "that room"
        raise OperatorError(
            f"{options.application} has no history, and the node's cache has no packet of {where}; "
            "check the name and the IDs"
        )
    text = f"purged {store.count(packets, 'packet')} in the node's cache{warning}\n{COPIES_STAY}"
    return {"purged_bytes": 0, "purged_packets": packets}, Text(text)


def _purge_cache(
    config: Config, cluster: str, options: argparse.Namespace, history_bytes: int
) -> tuple[int, str]:
    """Returns the number of packets, and a further line if needed. Raises OperatorError."""
    request = {"cluster": cluster, "room": options.room, "age_s": options.older_than}
    answer = control.ask(config, "purge", bytes=history_bytes, **request)
    if answer.get("ticket"):
        print(STILL_DELETING, file=sys.stderr, flush=True)
    while ticket := answer.get("ticket"):
        time.sleep(control.POLL_S)
        answer = control.ask(config, "follow_purge", ticket=ticket)
    warning = ""
    if answer.get("continues"):
        warning = "\nthe node is still importing older files, and purges their packets as well"
    return answer["packets"], warning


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
