"""Tables, bars, progress and colours for all commands.

Only commands import this module, so the node itself does not need rich.
"""

import argparse
import json
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from rich.console import Console, RenderableType
from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn
from rich.segment import Segments
from rich.table import Table
from rich.text import Text
from rich.theme import Theme

from srpnode.terminal import printable

STYLES = {"fine": "green", "warning": "yellow", "bad": "red", "in": "green", "out": "cyan"}
PIPE_COLUMNS = 200  # width without a terminal
NARROWEST = 16  # a wider column may be cut to this width
METER = 12  # width of a meter


def _open_console(stderr: bool = False) -> Console:
    screen = Console(theme=Theme(STYLES), stderr=stderr, highlight=False, markup=False, emoji=False)
    if not screen.is_terminal:
        screen.size = shutil.get_terminal_size((PIPE_COLUMNS, 50))
    return screen


console = _open_console()
BARS, EMPTY = ("▁▂▃▄▅▆▇█", "░") if console.encoding.startswith("utf") else ("_.-:=+*#", ".")


def show(options: argparse.Namespace, value: Any, text: RenderableType) -> None:
    """Prints the result of a command, as JSON or for people."""
    if options.json:
        print(json.dumps(value, indent=2), flush=True)
    else:
        write(text)


def write(text: RenderableType) -> None:
    """Prints text for people, without spaces at the ends of lines."""
    parts = (part._replace(text=printable(part.text)) for part in console.render(text))
    with console.capture() as captured:
        console.print(Segments(parts), crop=False)
    print("\n".join(line.rstrip() for line in captured.get().split("\n")), end="", flush=True)


def table(*heads: str, rows: Iterable[Sequence[str | Text]]) -> Table:
    """A table. A head that begins with > aligns its column to the right.

    The last columns are left out if the terminal is too narrow. Each column is one text, because
    rich needs a millisecond for a row of cells, and a node may know 100 000 peers.
    """
    grid, texts, room = Table.grid(padding=(0, 2)), [], console.width
    for head, *cells in zip(heads, *rows, strict=True):
        title = str(head).lstrip(">")
        width = max(map(len, (title, *cells)))
        if room < min(width, NARROWEST):
            break
        room -= width + 2
        lines = (part for cell in cells for part in ("\n", cell))
        texts.append(Text.assemble((title, "bold"), *lines, overflow="ellipsis"))
        grid.add_column(justify="left" if title == head else "right", no_wrap=True)
    grid.add_row(*texts)
    return grid


def fields(rows: Mapping[str, RenderableType]) -> Table:
    """Two columns: names and values."""
    grid = Table.grid(padding=(0, 2))
    grid.add_column(style="dim", no_wrap=True)
    grid.add_column(overflow="fold")
    for name, value in rows.items():
        grid.add_row(name, value)
    return grid


def spark(values: Sequence[float], style: str) -> Text:
    """A row of bars, the highest one full."""
    most = max(values) or 1.0
    levels = (round(max(value, 0) / most * (len(BARS) - 1)) for value in values)
    return Text("".join(BARS[level] for level in levels), style)


def meter(part: float, whole: float) -> Text:
    """A bar that shows part / whole."""
    filled = round(METER * part / (whole or 1))
    return Text.assemble((BARS[-1] * filled, "out"), (EMPTY * (METER - filled), "dim"))


@contextmanager
def progress(title: str, total: float | None) -> Iterator[Callable[..., None]]:
    """Shows a progress bar on a terminal.

    Yields a function that updates the bar. It takes the amount done so far, and optionally a title.
    """
    screen = _open_console(stderr=True)
    screen.quiet = not screen.is_terminal
    done = (TextColumn("{task.description}", markup=False), BarColumn(), TaskProgressColumn())
    left = (TimeRemainingColumn(), TextColumn("left"))
    with Progress(*done, *left, console=screen, transient=True, auto_refresh=False) as bar:
        task = bar.add_task(printable(title), total=total)
        yield lambda value, now=title: bar.update(
            task, completed=value, description=printable(now), refresh=True
        )
