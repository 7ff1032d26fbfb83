"""Replaces exports and backups without ever losing the last good one of a history.

The previous export is always kept, under the first of FILE.earlier, FILE.earlier.earlier and so on
that is free or holds an export which it supersedes. Normally that is FILE.earlier. An export of
another history or of an old copy, or an empty or partial one, never supersedes a good export.

If all KEPT_MAX names are taken, the oldest export that is not good gives way, or else the oldest.
FILE.earlier never does: a server that has lost its own state too takes any store for the right one.

A backup gives way only to backups that lose nothing of it; find_loss() has that rule.
"""

from contextlib import suppress
from dataclasses import dataclass
from itertools import count, islice
from pathlib import Path

from srpnode import disk
from srpnode.core import stamps
from srpnode.errors import OperatorError
from srpnode.history import identity
from srpnode.history.backup import archive, tarball
from srpnode.history.backup.archive import Summary
from srpnode.history.backup.tarball import Backup

SUFFIX = ".earlier"
KEPT_MAX = 8
DATED_NAME = "srpnode-%Y%m%dT%H%M%SZ.tar"
DATED_NAMES = "srpnode-????????T??????Z.tar"


@dataclass(slots=True)
class Kept:
    earlier: Path | None = None  # the last good one of the earlier exports, or else the last
    has_evicted: bool = False


def is_export(path: Path) -> bool:
    """Also true for an empty file, which may be replaced."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(archive.MAGIC)) in (b"", archive.MAGIC)


def read_summary(path: Path) -> Summary | None:
    """None if there is no export that could be imported."""
    if not path.is_file():
        return None
    with path.open("rb") as file:
        return archive.read_summary(file)


def supersedes(newer: Summary | None, older: Summary | None) -> bool:
    if not (older and older.records):
        return True
    if not newer or (_is_good(older) and not _is_good(newer)):
        return False
    is_same = identity.own(newer.identities) == identity.own(older.identities)
    if is_same and stamps.find_lacking(newer.stamps, older.stamps):
        return False
    return identity.continues(newer.identities, older.identities)


def replace(new: Path, path: Path) -> Kept:
    """Moves a finished export to `path`."""
    kept = Kept()
    if previous := read_summary(path):
        names = _list_names(path)
        place = next((name for name in names if _may_overwrite(name, previous)), None)
        kept.has_evicted = place is None
        place = place or min(names[1:], key=_rank)
        path.replace(place)
        kept.earlier = max(names, key=_rank)
    new.replace(path)
    disk.sync_name(path)
    return kept


def _list_names(path: Path) -> list[Path]:
    """The names for earlier exports, leaving out those that other files have taken."""
    names = (Path(f"{path}{SUFFIX * depth}") for depth in count(1))
    return list(islice((name for name in names if is_export(name) or not name.exists()), KEPT_MAX))


def _may_overwrite(path: Path, newer: Summary) -> bool:
    return supersedes(newer, read_summary(path))


def _rank(path: Path) -> tuple[bool, int]:
    """A good export is worth more than any other, and a newer one more than an older one."""
    summary = read_summary(path)
    return (_is_good(summary), path.stat().st_mtime_ns) if summary else (False, 0)


def _is_good(summary: Summary) -> bool:
    is_complete = summary.is_whole and not summary.is_selection and not summary.lacks_history
    return is_complete and summary.records > 0


def read_backup(path: Path) -> Backup | None:
    """Reads only the end of its history. None if there is no backup that could be restored."""
    if path.is_file():
        with suppress(OperatorError), path.open("rb") as file:
            return tarball.read(file, checks_history=False)
    return None


def find_loss(newer: Backup, older: Backup) -> str:
    """Why one backup cannot take the place of another. Empty if it can."""
    if newer.about.problem and not older.about.problem:
        return f"the new backup is incomplete: {newer.about.problem}"
    if older.about.configuration and not newer.about.configuration:
        return "it has a configuration, and the command has found none (see -c)"
    if not set(older.about.peer_ids) <= set(newer.about.peer_ids):
        return "it has keys that this server lacks"
    if not supersedes(newer.history, older.history):
        return "it has history that the new backup lacks"
    return ""


def prune(path: Path, made: Backup, keep: int) -> list[Path]:
    """Removes each backup beside the new one at `path` that `keep` newer ones can replace."""
    kept = [made]
    removed = []
    for other in sorted(path.parent.glob(DATED_NAMES), reverse=True):
        if other == path or not (older := read_backup(other)):
            continue
        if sum(not find_loss(newer, older) for newer in kept) >= keep:
            other.unlink(missing_ok=True)
            removed.append(other)
        else:
            kept.append(older)
    return removed
