"""srpnode backup: writes the server into one file."""

import argparse
import signal
import sys
import time
from typing import Any

from rich.text import Text

from srpnode.cli.formatting import show
from srpnode.config import load as configuration
from srpnode.config import locations
from srpnode.config.schema import Config
from srpnode.daemon.health.backup import write_note
from srpnode.daemon.state.owners import acting_as_owner
from srpnode.daemon.status import BackupNote
from srpnode.history.backup.tarball import Backup
from srpnode.process import state_dir
from srpnode.process.units import amount, count
from srpnode.recovery import store
from srpnode.recovery.backup import back_up

NO_CONFIGURATION = (
    "warning: the backup has no configuration, and none of the secrets that one would name; "
    "if the server has such a file, name it with -c"
)


def backup(options: argparse.Namespace) -> int:
    """Fails if the backup is incomplete, but still writes what there is."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the partial file goes
    with store.explaining_errors(options.file):
        loaded = configuration.load(options.config)
        locations.follow_with_gateway(loaded.config)
        path, made, removed = back_up(loaded, options.file, not options.no_history, options.keep)
        size = path.stat().st_size
    if not loaded.files:
        print(NO_CONFIGURATION, file=sys.stderr)
    _tell_node(
        loaded.config, BackupNote(time=time.time(), file=str(path), has_history=bool(made.history))
    )
    lines = [f"wrote and checked {path}: {amount(size, 'B')}, {describe_content(made)}"]
    lines += (f"removed {each}" for each in removed)
    figures = {
        "file": str(path),
        "bytes": size,
        **to_figures(made),
        "removed": [*map(str, removed)],
    }
    show(options, figures, Text("\n".join(lines)))
    return 0


def describe_content(made: Backup) -> str:
    records = f"{count(made.history.records, 'record')} of history" if made.history else ""
    return f"{count(len(made.files), 'file')} and {records or 'no history'}"


def to_figures(made: Backup) -> dict[str, Any]:
    records = made.history.records if made.history else None
    return {**made.about._asdict(), "files": list(made.files), "records": records}


def _tell_node(config: Config, note: BackupNote) -> None:
    try:
        with acting_as_owner(config.state_dir):
            write_note(config.state_dir, note)
    except OSError as error:
        remedy = state_dir.remedy_for(error, config.state_dir)
        print(f"warning: `srpnode status` will not show this backup; {remedy}", file=sys.stderr)
