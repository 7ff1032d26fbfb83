"""srpnode backup: writes the server into one file."""

import argparse
import signal
import sys
import time
from typing import Any

from rich.text import Text

from srpnode.cli.formatting import show
from srpnode.cli.percentage import Percentage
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
from srpnode.recovery.backup import Wanted, back_up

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
        with Percentage("saving the waiting events") as show_progress:
            wanted = Wanted(not options.no_history, not options.no_events, show_progress)
            path, made, removed = back_up(loaded, options.file, wanted, options.keep)
        size = path.stat().st_size
    if not loaded.files:
        print(NO_CONFIGURATION, file=sys.stderr)
    _tell_node(
        loaded.config, BackupNote(time=time.time(), file=str(path), has_history=bool(made.history))
    )
    lines = [f"wrote and checked {path}: {amount(size, 'B')}, {describe_content(made)}"]
    lines.append(describe_events(made))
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


def describe_events(made: Backup) -> str:
    """Which of the two kinds a backup is."""
    packets, purged, _ = made.events
    text = "it omits the waiting events; for a move, back up the stopped server without --no-events"
    if packets is not None:
        text = f"it has the waiting events of a stopped server: {count(packets, 'packet')}"
    return f"{text}\nit keeps {count(purged, 'purged packet')} from returning" if purged else text


def to_figures(made: Backup) -> dict[str, Any]:
    records = made.history.records if made.history else None
    content = {"files": list(made.files), "records": records, "events": made.events._asdict()}
    return made.about._asdict() | content


def _tell_node(config: Config, note: BackupNote) -> None:
    try:
        with acting_as_owner(config.state_dir):
            write_note(config.state_dir, note)
    except OSError as error:
        remedy = state_dir.remedy_for(error, config.state_dir)
        print(f"warning: `srpnode status` will not show this backup; {remedy}", file=sys.stderr)
