"""srpnode restore: puts back what a backup has."""

import argparse
import shlex
import time

from rich.text import Text

from srpnode.cli.backup import describe_content, describe_events, to_figures
from srpnode.cli.formatting import show
from srpnode.cli.percentage import Percentage
from srpnode.history.backup.tarball import Backup
from srpnode.recovery import store
from srpnode.recovery.restore import Choices, open_checked, put_back


def restore(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    choices = Choices(*(getattr(options, name) for name in Choices._fields))
    with store.explaining_errors(options.file), open_checked(options.file, options.config) as found:
        figures = to_figures(found.made)
        lines = _describe(found.made)
        if options.check:
            lines += ["the file is intact, and has:", *(f"  {name}" for name in found.made.files)]
        else:
            with Percentage("restoring the waiting events") as show_progress:
                done, report = put_back(found, choices, show_progress)
            figures |= done
            lines += report
    show(options, figures, Text("\n".join(lines)))
    return 0


def _describe(made: Backup) -> list[str]:
    about = made.about
    date = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(about.time))
    lines = [f"backup of {about.host} from {date}: {describe_content(made)}", describe_events(made)]
    lines += (f"peer ID {peer_id}" for peer_id in about.peer_ids)
    lines += (f"the server needs --set {shlex.quote(each)}" for each in about.settings)
    return lines + [f"warning: it is incomplete: {about.problem}"] * bool(about.problem)
