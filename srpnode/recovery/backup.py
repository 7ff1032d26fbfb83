"""Writes the server into one file, and never at the cost of a good backup."""

import asyncio
import contextlib
import copy
import errno
import fcntl
import io
import os
import socket
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from srpnode import __version__, disk
from srpnode.config import load as configuration
from srpnode.config import locations
from srpnode.config.load import Loaded
from srpnode.config.schema import DEFAULT_FILE, Config
from srpnode.daemon.state import issuers, server_files
from srpnode.daemon.state.owners import acting_as_owner
from srpnode.errors import OperatorError
from srpnode.history.backup import backups, tarball
from srpnode.history.backup.export import Export
from srpnode.history.backup.tarball import CHUNK_BYTES, About, Backup
from srpnode.history.engines import create_engine, database_path, engine_name
from srpnode.history.engines.sqlite import LOW_BYTES
from srpnode.process import state_dir
from srpnode.process.units import amount
from srpnode.recovery import events, exports, remedies, store

PARTIAL = ".srpnode-partial-"


class Wanted(NamedTuple):
    """What goes into a backup besides the server's files and its purges."""

    history: bool
    events: bool  # that wait in the archive, if the node is stopped
    show_progress: events.ShowProgress


class Outcome(NamedTuple):
    path: Path
    made: Backup
    removed: list[Path]  # the earlier backups that it has replaced


def back_up(loaded: Loaded, target: str, wanted: Wanted, keep: int) -> Outcome:
    """Raises OperatorError if the backup is incomplete, but still writes what there is."""
    is_folder = os.path.isdir(target) or target.endswith("/")
    path = _choose_path(Path(target), is_folder)
    made, repair = _make(loaded, path, wanted)
    removed = backups.prune(path, made, keep) if is_folder else []
    if made.about.problem:
        raise OperatorError(f"wrote {path}, but it is incomplete: {made.about.problem}{repair}")
    return Outcome(path, made, removed)


def _choose_path(given: Path, is_folder: bool) -> Path:
    if given == store.STDIO:
        raise OperatorError("a backup is read back, so it needs a file or a folder, not a pipe")
    if not is_folder:
        is_free = not given.exists() or (given.is_file() and not given.stat().st_size)
        if not is_free and not backups.read_backup(given):
            raise OperatorError(f"{given} exists and is no readable backup; choose another name")
        return given.resolve()
    while (path := given.resolve() / time.strftime(backups.DATED_NAME, time.gmtime())).exists():
        time.sleep(0.1)
    return path


def _make(loaded: Loaded, path: Path, wanted: Wanted) -> tuple[Backup, str]:
    """Also returns how to repair any damage. After an error, `path` is as it was."""
    with _open_partial(path.parent, loaded.config) as (file, partial):
        damage = _write(loaded, file, wanted)
        repair = remedies.for_damage(loaded, path, damage.damaged_room) if damage else ""
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # read from the disk
        try:
            made = tarball.read(file)
        except OperatorError:
            raise OperatorError(
                f"the backup cannot be read back; check the disk of {path}"
            ) from None
        if (previous := backups.read_backup(path)) and (loss := backups.find_loss(made, previous)):
            refusal = f"{path} stays as it is, because {loss}; choose another name"
            raise OperatorError(refusal + repair)
        partial.replace(path)
    disk.sync_name(path)
    return made, repair


def _write(loaded: Loaded, file: BinaryIO, wanted: Wanted) -> Export | None:
    """Returns the export if it has found damage."""
    config = loaded.config
    writer = tarball.Writer(file)
    places = server_files.locate_configuration([*loaded.files]) | server_files.locate(config)
    lent = _find_credentials([place.path for place in places.values()])
    files = {}
    problems = []
    for name, place in places.items():
        if (content := server_files.read(lent.get(place.path, place.path))) is not None:
            files[name] = content
            writer.add(name, content)
            if issuers.is_damaged(config, place.path, content):
                problems.append(f"{place.path} holds no valid secret; bring the right file back")
        elif name not in (server_files.CERTIFICATE, *server_files.MEMORY):
            problems.append(remedies.for_missing(place.path))
    if not (peer_ids := server_files.find_peer_ids(config, files)):
        remedy = "start the server once, or name its configuration with -c in its folder"
        raise OperatorError(f"{config.state_dir} has no key of a server; {remedy}")
    carried, lack = events.add(
        config,
        writer,
        _find_room_bytes(file.fileno(), config),
        wanted.show_progress,
        has_packets=wanted.events and not events.is_node_running(config.state_dir),
    )
    problem, damage = _add_history(config, writer, lent) if wanted.history else ("", None)
    problems += filter(None, (problem, lack))
    path = loaded.files[0] if loaded.files else ""
    about = About(
        time=int(time.time()),
        host=socket.gethostname(),
        release=__version__,
        configuration=DEFAULT_FILE if locations.is_default(path) else path,
        settings=configuration.list_settings(),
        peer_ids=peer_ids,
        problem="; ".join(problems),
    )
    writer.finish(about, carried)
    return damage


def _find_credentials(paths: list[str]) -> dict[str, str]:
    """Our copies of the credentials that systemd shows only to other services, by their paths."""
    if not (folder := os.environ.get("CREDENTIALS_DIRECTORY")):
        return {}
    theirs = {*filter(server_files.find_lender, paths)}
    ours = {path: os.path.join(folder, os.path.basename(path)) for path in theirs}
    copies = [*ours.values()]
    return {path: at for path, at in ours.items() if copies.count(at) == 1 and os.path.exists(at)}


def _add_history(
    config: Config, writer: tarball.Writer, lent: dict[str, str]
) -> tuple[str, Export | None]:
    """Returns what the export lacks, and the export if that is damage. A relay has none."""
    known = store.read_known(config)
    directory = config.http.state_dir
    config = copy.deepcopy(config)
    is_lent = False
    for key, path in server_files.nats_files(config).items():
        if path in lent:
            setattr(config.history, key.removeprefix("history."), lent[path])
            is_lent = True
        elif server_files.find_lender(path) and not os.path.exists(path):
            raise OperatorError(remedies.for_missing(path))
    engine = create_engine(config)

    async def fill(export: Export) -> tuple[str, Export | None]:
        try:
            _, harm, missing = await exports.fill_export(engine, config, known, export)
            return harm or missing, export if harm else None
        finally:
            await engine.close()

    # Only root can read our credentials, and NATS needs nothing in the directory.
    with contextlib.nullcontext() if is_lent else acting_as_owner(directory):
        if engine_name(config) == "nats":
            has_store = bool(known.locations) or configuration.has_history(config)
        elif has_store := disk.exists(database_path(config)):
            _require_writable(directory)
        if not has_store:
            return store.describe_missing(config, known, []), None
        with writer.add_stream(tarball.HISTORY) as file:
            return asyncio.run(fill(Export(file)))


def _require_writable(directory: str) -> None:
    """SQLite writes beside its file even for a reader, and would not say why it cannot."""
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        remedy = f"add ReadWritePaths={directory} with `systemctl edit srpnode-backup`"
        raise OperatorError(f"{directory} is read-only; {remedy}")


def _find_spare_bytes(descriptor: int, config: Config) -> int:
    """What a file may still take before history would lack space.

    Subvolumes share space without sharing a device number. So this does not ask whether the two
    disks are one, but whether both are nearly full.
    """
    disks = [os.fstatvfs(descriptor)]
    # Where NATS keeps its files is unknown, so any disk may be that of history.
    if engine_name(config) == "sqlite":
        with contextlib.suppress(OSError):  # the node's user can reach only its folder
            disks.append(os.statvfs(database_path(config).parent))
    return max(each.f_bavail * each.f_frsize for each in disks) - LOW_BYTES


def _find_room_bytes(descriptor: int, config: Config) -> int:
    """What a _SparingFile can still take."""
    own = os.fstatvfs(descriptor)
    allowed_bytes = max(_find_spare_bytes(descriptor, config), CHUNK_BYTES)
    return min(allowed_bytes, own.f_bavail * own.f_frsize)


class _SparingFile(io.FileIO):
    """Stops before history would lack space."""

    def __init__(self, descriptor: int, config: Config) -> None:
        super().__init__(descriptor, "r+")
        self._config = config

    def write(self, data: Any) -> int:
        is_small = self.tell() + len(data) <= CHUNK_BYTES  # keys and configuration may always go
        if not is_small and len(data) > _find_spare_bytes(self.fileno(), self._config):
            reason = f"the backup would leave less than {amount(LOW_BYTES, 'B')} for history"
            raise OSError(errno.ENOSPC, reason)
        return super().write(data)


@contextlib.contextmanager
def _open_partial(folder: Path, config: Config) -> Iterator[tuple[BinaryIO, Path]]:
    """A private file, which is removed unless the caller has renamed it. Its writer locks it."""
    for stale in folder.glob(f"{PARTIAL}*"):  # of a backup that was killed
        with contextlib.suppress(OSError), open(os.open(stale, state_dir.READ), "rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            stale.unlink()
    try:
        descriptor, name = tempfile.mkstemp(prefix=PARTIAL, dir=folder)
    except OSError as error:
        if remedy := remedies.for_timer(error, folder):
            raise OperatorError(f"{folder}: {remedy}") from None
        raise OSError(error.errno, error.strerror, str(folder)) from None
    try:
        with io.BufferedRandom(_SparingFile(descriptor, config), CHUNK_BYTES) as file:
            with contextlib.suppress(OSError):  # the file system has no locks
                fcntl.flock(file, fcntl.LOCK_EX)
            yield file, Path(name)
    finally:
        Path(name).unlink(missing_ok=True)
