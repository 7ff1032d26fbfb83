"""Merges an export, or the history in a backup, into a server's store."""

import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO

from srpnode.config.applications import cluster_id
from srpnode.config.schema import Config
from srpnode.daemon.state import histories
from srpnode.errors import OperatorError
from srpnode.history.backup import merge, tarball
from srpnode.history.engine import Engine, Room, is_identity
from srpnode.recovery import store, unpacking
from srpnode.recovery.store import STDIO, count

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


async def import_path(
    engine: Engine,
    config: Config,
    known: histories.KnownHistories,
    path: Path,
    application: str | None,
    room_id: str | None,
) -> tuple[dict[str, int], str]:
    """Returns the result for --json and for people."""
    wanted = application and store.resolve(config, application)

    def is_wanted(room: Room) -> bool:
        is_in_cluster = not wanted or store.is_cluster(room.cluster, wanted)
        return is_in_cluster and room_id in (None, room.id.hex())

    with ExitStack() as stack:
        is_stdin = path == STDIO
        file = sys.stdin.buffer if is_stdin else stack.enter_context(path.open("rb"))
        if not file.seekable():  # it is read twice, and /tmp may be too small
            directory = config.http.state_dir if os.path.isdir(config.http.state_dir) else None
            pipe = file
            file = stack.enter_context(tempfile.TemporaryFile(dir=directory))
            shutil.copyfileobj(pipe, file)
            file.flush()
        file = stack.enter_context(unpacking.open_plain(file, path))
        start = 0
        if tarball.is_backup(file):
            with tarball.naming_newer_release(file):
                made = tarball.read(file)
            if not made.history:
                raise OperatorError(f"{path} is a backup without history")
            start = made.history_offset
        selection = is_wanted if wanted or room_id else None
        return await import_export(engine, config, known, file, start, selection)


async def import_export(
    engine: Engine,
    config: Config,
    known: histories.KnownHistories,
    file: BinaryIO,
    start: int,
    selection: Callable[[Room], bool] | None = None,
) -> tuple[dict[str, int], str]:
    """Imports the export that begins at `start`. Returns the result for --json and for people."""
    had = merge.Had(
        identities=list(filter(is_identity, known.locations)),
        clusters={bytes.fromhex(cluster_id(each)) for each in config.application},
        stamps=known.newest_stamps,
    )
    is_wanted = selection or (lambda _: True)
    cutoffs_ms = store.find_cutoffs_ms(config)
    counts = await merge.import_file(
        engine, file, cutoffs_ms, is_wanted, _warn_of_value, had, start
    )
    if selection and not counts["rooms"]:
        raise OperatorError("the file has no such room or application; nothing was imported")
    found = {key: counts[key] for key in IMPORT_NOTES if counts[key]}
    lines = [f"imported {count(counts['imported'], 'record')}"]
    for key, number in found.items():
        nouns = {"records": count(number, "record"), "rooms": count(number, "room")}
        lines.append(IMPORT_NOTES[key].format_map(nouns))
    if problem := await store.check_store(engine, config, known):
        lines.append(problem)
    return {"imported": counts["imported"], **found}, "\n".join(lines)


def _warn_of_value(room: Room, key: str) -> None:
    note = IMPORT_NOTES[key].format(rooms=f"room {room.id.hex()}")
    print(f"warning: {note}", file=sys.stderr)
