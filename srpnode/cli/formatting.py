"""Tables, bars, progress and colours for all commands.

Only commands import this module, so the node itself does not need rich.
"""

import argparse
import json
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from rich.cells import cell_len, set_cell_size
from rich.console import Console, ConsoleOptions, RenderableType
from rich.measure import Measurement
from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn
from rich.segment import Segment, Segments
from rich.table import Table
from rich.text import Text
from rich.theme import Theme

from srpnode.terminal import printable

STYLES = {
    "fine": "green",
    "note": "cyan",
    "skipped": "cyan",
    "warning": "yellow",
    "bad": "red",
    "in": "green",
    "out": "cyan",
}
PIPE_COLUMNS = 200  # width without a terminal
NARROWEST = 16  # a wider column may be cut to this width
GAP = "  "  # between columns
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


class Rows:
    """A table with one line for each row.

    The tables of rich need a millisecond for a row, and a node may know 100 000 peers.
    """

    def __init__(self, heads: Sequence[str], rows: Iterable[Sequence[str | Text]]) -> None:
        self._rows = [[Text(head.lstrip(">"), "bold") for head in heads], *rows]
        self.columns: list[tuple[int, bool]] = []  # width, and whether it aligns to the right
        room = console.width
        for head, cells in zip(heads, zip(*self._rows, strict=True), strict=True):
            width = max(cell_len(str(cell)) for cell in cells)
            if room < min(width, NARROWEST):
                break
            self.columns.append((min(width, room), head.startswith(">")))
            room -= width + len(GAP)

    def __rich_measure__(self, _console: Console, _options: ConsoleOptions) -> Measurement:
        width = sum(width + len(GAP) for width, _ in self.columns) - len(GAP)
        return Measurement(width, width)

    def __rich_console__(self, screen: Console, _options: ConsoleOptions) -> Iterator[Segment]:
        for row in self._rows:
            plain = ""  # adjacent cells without a style are one segment
            gap = ""
            for cell, (width, is_right) in zip(row, self.columns, strict=False):
                missing = width - cell_len(str(cell))
                plain += gap + " " * (missing if is_right else 0)
                if missing < 0:
                    plain += set_cell_size(str(cell), width - 1) + "…"
                elif isinstance(cell, Text):
                    yield Segment(plain)
                    yield from Segment.apply_style(
                        cell.render(screen), screen.get_style(cell.style)
                    )
                    plain = ""
                else:
                    plain += cell
                gap = " " * (0 if is_right else missing) + GAP
            yield Segment(plain + "\n")


def table(*heads: str, rows: Iterable[Sequence[str | Text]]) -> Rows:
    """A table. A head that begins with > aligns its column to the right.

    The last columns are left out if the terminal is too narrow.
    """
    return Rows(heads, rows)


def fit_table(
    heads: Sequence[str], rows: Sequence[Sequence[str | Text]], ranks: Sequence[str]
) -> tuple[Rows, list[str]]:
    """A table with the columns that fit, taken in the order of `ranks`, and the omitted names."""
    names = [head.lstrip(">") for head in heads]
    widths = [max(map(cell_len, map(str, cells))) for cells in zip(names, *rows, strict=True)]
    widths[-1] = min(widths[-1], NARROWEST + len("…"))  # only the last column may be cut
    room = console.width
    kept = []
    for column in sorted(range(len(names)), key=lambda column: ranks.index(names[column])):
        if widths[column] <= room:
            kept.append(column)
            room -= widths[column] + len(GAP)
    kept.sort()
    shown = Rows([heads[i] for i in kept], ([row[i] for i in kept] for row in rows))
    return shown, [name for column, name in enumerate(names) if column not in kept]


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
