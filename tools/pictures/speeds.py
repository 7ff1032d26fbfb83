"""The chart and the table of the node's speed, both from docs/pictures/speed.json."""

import re
import statistics
from typing import Any, NamedTuple

from bench.support.measure import paired
from srpnode.sim.chart import COLOURS, drawing
from tools.pictures import FOLDER

PAGE = FOLDER.parent / "internals/performance.md"
TABLE = re.compile(r"^\| workload \|.*?\n\n", re.M | re.S)
HEAD = "| workload | srpnode | compared with | its rate | ratio (95 % interval) |"
COLOUR = {"baseline": "#7d8590", "srpnode": COLOURS[0], "coturn": COLOURS[3]}

Speeds = dict[str, dict[str, list[int]]]  # by row and program: the rate of each repetition


class Row(NamedTuple):
    title: str
    other: str = "bare"
    other_title: str = "baseline"
    own: str = "srpnode"
    is_drawn: bool = False


ROWS = {
    "ping": Row("ping", is_drawn=True),
    "join": Row("join", is_drawn=True),
    "stream": Row("relay in GSO runs of 32", is_drawn=True),
    "stream-single": Row("relay single datagrams", "bare-single"),
    "duplicate": Row("drop a duplicate", other_title="baseline's echo"),
    "garbage": Row("drop garbage", other_title="baseline's echo"),
    "identities": Row("ping two identities", "srpnode", "one identity", "srpnode-2"),
    "stun": Row("ping, or STUN binding", "coturn", "coturn", is_drawn=True),
    "turn": Row("relay for one pair", "coturn", "coturn"),
    "turn-pairs": Row("relay for 100 pairs", "coturn", "coturn", is_drawn=True),
}
PROGRAMS = sorted({program for row in ROWS.values() for program in (row.own, row.other)})
COMMAND = (
    f"bench/run.py --workload {' '.join(ROWS)} --program {' '.join(PROGRAMS)} "
    "--repetitions 10 --seconds 1"
)


def read(measured: Any) -> Speeds:
    """Datagrams per CPU second, from the JSON of the benchmark."""
    return {
        row["name"]: {
            program: [round(sample["handled_per_cpu_s"]) for sample in samples]
            for program, samples in row["capacity"].items()
        }
        for row in measured["rows"]
    }


def format_rate(rates: list[int]) -> str:
    """The geometric mean, so that two rates divide to the ratio of their repetitions."""
    return f"{float(f'{statistics.geometric_mean(rates):.3g}'):,.0f}".replace(",", " ")


def format_table(speeds: Speeds) -> str:
    lines = [HEAD, "|---|---:|---|---:|---:|"]
    for name, row in ROWS.items():
        own, other = speeds[name][row.own], speeds[name][row.other]
        ratio = paired(own, other)
        assert ratio is not None
        mean = statistics.geometric_mean((ratio.ci_low, ratio.ci_high))
        interval = f"{mean:.2f} ({ratio.ci_low:.2f} to {ratio.ci_high:.2f})"
        cells = row.title, format_rate(own), row.other_title, format_rate(other), interval
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n\n"


def write_table(speeds: Speeds) -> None:
    PAGE.write_text(TABLE.sub(format_table(speeds), PAGE.read_text(), count=1))


def draw(speeds: Speeds) -> None:
    drawn = {name: row for name, row in ROWS.items() if row.is_drawn}
    with drawing(FOLDER / "speed.svg", inches=(8, 4)) as (axes,):
        axes.set(title="datagrams per CPU second")
        for at, (name, row) in enumerate(drawn.items()):
            bars = (-0.2, row.own, "srpnode"), (0.2, row.other, row.other_title)
            for offset, program, title in bars:
                rates = speeds[name][program]
                rate = statistics.geometric_mean(rates)
                axes.barh(at + offset, rate, 0.38, color=COLOUR[title])
                axes.text(rate, at + offset, f" {format_rate(rates)}", va="center", size=9)
        axes.set_yticks(range(len(drawn)), [row.title for row in drawn.values()])
        axes.set_xticks([])
        axes.spines["bottom"].set_visible(False)
        axes.invert_yaxis()
        for title, colour in COLOUR.items():
            axes.barh(0, 0, color=colour, label=title)
