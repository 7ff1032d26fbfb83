"""Puts back the files, the history, the purges and the waiting events of a backup.

It checks the whole backup, plans every change, and only then writes. It can be repeated after an
interruption. A backup may be forged, so own_places.py limits where it writes.
"""

import asyncio
import contextlib
import os
import shlex
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from srpnode import disk
from srpnode.config import installation, locations
from srpnode.config import load as configuration
from srpnode.config.load import Loaded
from srpnode.config.schema import DEFAULT_FILE, Config
from srpnode.daemon.health import backup, sandbox
from srpnode.daemon.state import own_places, server_files
from srpnode.daemon.state.owners import acting_as_owner
from srpnode.daemon.state.server_files import CONFIGURATION, MEMORY, Place
from srpnode.errors import OperatorError
from srpnode.history.backup import tarball
from srpnode.history.backup.tarball import Backup
from srpnode.history.engines import create_engine, database_path, engine_name
from srpnode.process import gateway, service, state_dir
from srpnode.recovery import events, imports, store, unpacking

RUNNING = "the server is running; stop it first, with the packages by `systemctl stop srpnode`"
NOT_IMPORTED = (
    "the history was not imported, because the NATS servers may still have it; "
    "if they have lost it, run this again with --with-history"
)
NO_MOVE = (
    "nothing was restored, because --move needs a complete backup with the waiting events; "
    "stop the old server and back it up again, or restore this file without --move"
)
TIMER_NOTE = f"nightly backups are off; once the server runs, {backup.TURN_ON}"
ADDRESS_NOTE = "the configuration names an address; change it if this machine has another"


class Change(NamedTuple):
    """A file whose content on this machine is not that in the backup."""

    name: str  # in the backup
    place: Place
    old: bytes | None
    new: bytes | None  # None for a drop-in that the backup lacks

    @property
    def is_configuration(self) -> bool:
        return self.name.startswith(CONFIGURATION)


class Choices(NamedTuple):
    """What the operator has asked for, as the options of the same names say."""

    config: str | None
    replace: bool
    with_history: bool
    allow: list[str]
    move: bool
    no_events: bool
    over_limit: bool


class Checked(NamedTuple):
    """A backup that is intact, with the configuration and the places that it would restore."""

    file: BinaryIO
    made: Backup
    config: Config
    places: dict[str, Place]


class Plan(NamedTuple):
    """What a restore would write."""

    changes: list[Change]
    credentials: list[Change]  # files that come from systemd's LoadCredential=
    targets: list[str]  # all paths that it would write, except those of the configuration
    has_import: bool


@contextlib.contextmanager
def open_checked(path: Path, config_path: str | None) -> Iterator[Checked]:
    """Changes nothing. Raises OperatorError or OSError."""
    if path.exists() and not path.is_file():
        raise OperatorError(f"{path} is not a regular file; name the backup itself")
    with path.open("rb") as given, contextlib.ExitStack() as stack:
        try:
            file = stack.enter_context(unpacking.open_plain(given, path))
            with tarball.naming_newer_release(file):
                made = tarball.read(file)
                config, places = _interpret(made, config_path or made.about.configuration or None)
        except (OperatorError, ValueError) as error:
            raise OperatorError(f"{path}: {error}") from None
        yield Checked(file, made, config, places)


def _interpret(made: Backup, path: str | None) -> tuple[Config, dict[str, Place]]:
    """The configuration after a restore to `path`, and the place of each file.

    Raises OperatorError, or ValueError for a path that no file can have.
    """
    if bool(made.about.configuration) != (CONFIGURATION in made.files):
        raise OperatorError(tarball.DAMAGED)
    places = {}
    if made.about.configuration and path:
        found = filter(None, map(server_files.DROP_IN.fullmatch, made.files))
        places = server_files.locate_configuration([path, *(f"{path}.d/{at[1]}" for at in found)])
        contents = {place.path: made.files[name] for name, place in places.items()}
        config = configuration.preview(path, contents, made.about.settings).config
    else:
        config = configuration.load(path, made.about.settings).config
    locations.follow_with_gateway(config)
    places |= server_files.locate(config)
    if any("\0" in place.path for place in places.values()):
        raise ValueError("a path in its configuration has a NUL character")
    if strays := made.files.keys() - places.keys():
        raise OperatorError(f"{min(strays)} is no file of a server with this configuration")
    peer_ids = server_files.find_peer_ids(config, made.files)
    if not peer_ids or peer_ids != made.about.peer_ids:
        raise OperatorError(tarball.DAMAGED)
    return config, {name: place for name, place in places.items() if name in made.files}


def put_back(
    checked: Checked, options: Choices, show_progress: events.ShowProgress
) -> tuple[dict[str, Any], list[str]]:
    """Returns what it has done, for --json and for people."""
    file, made, config, _ = checked
    if options.move and (made.events.packets is None or made.about.problem or options.no_events):
        raise OperatorError(NO_MOVE)
    path = _choose_path(made, options)
    present = _load_present(options.config)
    with contextlib.ExitStack() as locks:
        if present:
            _refuse_running(present)
            _lock(locks, present.state_dir)
        plan = _plan(checked, path, present, options)
        _refuse_foreign(plan.targets, path, present, options.allow)
        if not options.replace:
            _refuse_used(plan.changes, config)
        if not options.no_events:
            events.check_fit(config, file, made, may_evict=options.over_limit)
        if locations.is_default(path):
            _make_state_dirs(config, plan.targets)
        if not present or os.path.realpath(present.state_dir) != os.path.realpath(config.state_dir):
            _lock(locks, config.state_dir)
        kept = _apply(plan.changes, is_packaged=locations.is_default(path))
        figures, lines = _report_files(plan.changes, kept)
        if plan.has_import:
            imported, text = _import(config, file, made, lines)
            figures |= imported
            lines.append(text)
        elif made.history:
            lines.append(NOT_IMPORTED)
        figures["restored_packets"] = _add_events(checked, options, show_progress, lines)
    return figures, [*lines, *_report_next_steps(config, path, plan)]


def _choose_path(made: Backup, options: Choices) -> str:
    """Where the configuration goes."""
    if not options.config and made.about.configuration not in ("", DEFAULT_FILE):
        name = shlex.quote(os.path.basename(made.about.configuration))
        raise OperatorError(f"this server ran from a folder; restore it in one, with -c {name}")
    return options.config or DEFAULT_FILE


def _refuse_running(present: Config) -> None:
    if service.read_status(present.http) or gateway.read_status(present.web):
        raise OperatorError(RUNNING)


def _load_present(path: str | None) -> Config | None:
    """None if this machine's configuration is missing or broken, which a restore repairs."""
    try:
        config = configuration.load(path).config
    except OperatorError:
        return None
    locations.follow_with_gateway(config)
    return config


def _lock(locks: contextlib.ExitStack, directory: str) -> None:
    """Also keeps the node from starting meanwhile."""
    if os.path.isdir(directory):
        with acting_as_owner(directory):
            try:
                locks.enter_context(state_dir.lock(directory, ""))
            except state_dir.InUseError:
                raise OperatorError(RUNNING) from None


# --- planning ---


def _plan(checked: Checked, path: str, present: Config | None, options: Choices) -> Plan:
    _, made, config, places = checked
    changes = _find_changes(made, places)
    credentials = [each for each in changes if server_files.find_lender(each.place.path)]
    for each in credentials:  # systemd makes these files, so they are no reason to refuse
        if own_places.find_foreign([each.place.path], path, present, options.allow):
            changes.remove(each)
    has_import = bool(made.history) and (engine_name(config) == "sqlite" or options.with_history)
    targets = [change.place.path for change in changes if not change.is_configuration]
    targets.append(os.path.join(config.state_dir, "lock"))
    if has_import and engine_name(config) == "sqlite":
        targets.append(str(database_path(config)))
    return Plan(changes, credentials, targets, has_import)


def _find_changes(made: Backup, places: dict[str, Place]) -> list[Change]:
    changes = {
        os.path.abspath(at.path): Change(name, at, server_files.read(at.path), made.files[name])
        for name, at in places.items()
    }
    if CONFIGURATION in places:
        for path in configuration.list_drop_ins(places[CONFIGURATION].path)[0]:
            extra = Change(CONFIGURATION, Place(path), server_files.read(path), None)
            changes.setdefault(os.path.abspath(path), extra)
    differing = [change for change in changes.values() if change.old != change.new]
    if any(change.name.endswith(".key") and change.old for change in differing):
        return differing
    # It is the same server, which knows its blocks and its traffic better than the backup does.
    return [change for change in differing if change.name not in MEMORY or change.old is None]


def _refuse_foreign(
    targets: list[str], path: str, present: Config | None, allowed: list[str]
) -> None:
    if foreign := own_places.find_foreign(targets, path, present, allowed):
        lines = (
            "nothing was restored, because the backup names files outside the server's own places:",
            *(f"  {each}" for each in foreign),
            "if you expect them there, name each file or its folder with --allow",
        )
        raise OperatorError("\n".join(lines))


def _refuse_used(changes: list[Change], config: Config) -> None:
    """An installation is new while nobody has configured it or stored history in it."""
    template = server_files.read(installation.TEMPLATE)
    replaced = [change for change in changes if change.old is not None]
    is_configured = any(each.is_configuration and each.old != template for each in replaced)
    if is_configured or (replaced and store.read_known(config).locations):
        lines = (
            "nothing was restored, because this server is in use, and these files differ:",
            *(f"  {change.place.path}" for change in replaced),
            "--replace restores them, and keeps the present ones under another name",
        )
        raise OperatorError("\n".join(lines))


# --- writing ---


def _make_state_dirs(config: Config, targets: list[str]) -> None:
    """Those that get a file. On a new volume, they would otherwise belong to root."""
    used = {os.path.dirname(os.path.abspath(path)) for path in targets}
    directories = config.state_dir, config.web.state_dir, config.http.state_dir
    for unit, path in zip(("srpnode", "srpnode-web", "srpnode-http"), directories, strict=True):
        if os.path.abspath(path) in used:
            store.make_state_dir(path, unit)


def _apply(changes: list[Change], is_packaged: bool) -> dict[str, str]:
    """Returns the new names of the replaced files. On a full disk, it replaces none."""
    suffix = time.strftime(".before-restore-%Y%m%dT%H%M%SZ", time.gmtime())
    kept = {}
    with contextlib.ExitStack() as cleanup:
        staged = [_stage(change, is_packaged, cleanup) for change in changes]
        for change, temporary in zip(changes, staged, strict=True):
            path = change.place.path
            with acting_as_owner(os.path.dirname(path)):
                if os.path.lexists(path):
                    kept[path] = path + suffix
                    while os.path.lexists(kept[path]):
                        kept[path] += "-2"
                    os.rename(path, kept[path])
                if temporary:
                    os.rename(temporary, path)
                disk.sync_name(path)
    return kept


def _stage(change: Change, is_packaged: bool, cleanup: contextlib.ExitStack) -> str | None:
    """Writes the new content beside its place, for the services that read it."""
    if change.new is None:
        return None
    path = os.path.abspath(change.place.path)
    directory = os.path.dirname(path)
    is_configuration = change.is_configuration
    with acting_as_owner(directory):
        store.make_directory(
            Path(directory), 0o755 if is_configuration or change.place.group else 0o700
        )
        temporary = state_dir.write_temporary(path, change.new)
        cleanup.callback(Path(temporary).unlink, missing_ok=True)
        if is_packaged and (is_configuration or change.name == server_files.AUTHORITIES):
            os.chmod(temporary, 0o644)
        elif is_packaged and change.place.group and os.geteuid() == 0:
            with contextlib.suppress(LookupError):  # that service is not installed
                shutil.chown(temporary, group=change.place.group)
                os.chmod(temporary, 0o640)
    return temporary


def _import(
    config: Config, file: BinaryIO, made: Backup, lines: list[str]
) -> tuple[dict[str, Any], str]:
    """`lines` say what has been restored so far."""
    known = store.read_known(config)
    directory = config.http.state_dir

    async def run() -> tuple[dict[str, Any], str]:
        try:
            await engine.prepare([])
            return await imports.import_export(engine, config, known, file, made.history_offset)
        finally:
            await engine.close()

    try:
        with store.explaining_errors(directory):
            engine = create_engine(config)
            with acting_as_owner(directory):
                if engine_name(config) == "sqlite":
                    store.make_directory(Path(directory).absolute(), 0o700)
                return asyncio.run(run())
    except OperatorError as error:
        remedy = "run this again once that is solved"
        failure = f"the files are restored, but not the history: {error}; {remedy}"
        raise OperatorError("\n".join([*lines, failure])) from None


def _add_events(
    checked: Checked, options: Choices, show_progress: events.ShowProgress, lines: list[str]
) -> int:
    """Extends `lines`, which say what has been restored so far. Returns the number of packets."""
    file, made, config, _ = checked
    try:
        added, report = events.restore(
            config,
            file,
            made,
            show_progress,
            is_move=options.move,
            has_packets=not options.no_events,
        )
    except OperatorError as error:
        cause = f"the files are restored, but not the purges and waiting events: {error}"
        failure = f"{cause}; run this again once that is solved"
        raise OperatorError("\n".join([*lines, failure])) from None
    lines += report
    return added


# --- reporting ---


def _report_files(changes: list[Change], kept: dict[str, str]) -> tuple[dict[str, Any], list[str]]:
    written = [change.place.path for change in changes if change.new is not None]
    lines = [_describe_change(change, kept) for change in changes] or ["no file differs"]
    return {"written": written, "kept": kept}, lines


def _report_next_steps(config: Config, path: str, plan: Plan) -> Iterator[str]:
    """What the operator still has to do."""
    if any(at.advertise != "auto" or at.address != "0.0.0.0" for at in config.listen):
        yield ADDRESS_NOTE
    yield from map(_describe_credential, plan.credentials)
    if locations.is_default(path) and sandbox.find_user("srpnode"):
        yield from (f"warning: {each}" for each in sandbox.find_problems(Loaded(config, (path,))))
        if backup.describe(config.state_dir, is_service=True)["timer"] == "off":
            yield TIMER_NOTE


def _describe_change(change: Change, kept: dict[str, str]) -> str:
    path = change.place.path
    if path not in kept:
        return f"wrote {path}"
    done = (
        f"replaced {path}" if change.new is not None else f"removed {path}, which the backup lacks"
    )
    return f"{done}; the previous file is now {os.path.basename(kept[path])}"


def _describe_credential(change: Change) -> str:
    cause = f"{change.place.path} comes from LoadCredential=, which a restore does not set up"
    command = f"tar -xOf BACKUP {shlex.quote(change.name)}"
    return f"{cause}; `{command}` prints the secret for the file that this setting names"
