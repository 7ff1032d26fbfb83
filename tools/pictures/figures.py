"""Charts of long measurements. Their results are kept beside the pictures."""

import itertools
import json
import statistics
import subprocess
import sys
from pathlib import Path
from typing import Any

from srpnode.daemon.units import amount
from srpnode.sim.chart import COLOURS, drawing
from tests.lab.nat import NatKind
from tools.pictures import FOLDER

COMMANDS = {
    "nat": "-m tests.lab --clients srpnode,srpnode --tries 4 --worlds 2",
    "speed": "bench/run.py --workload ping publish-room stream join stun"
    " --repetitions 3 --seconds 0.4",
}
PROGRAMS = {"bare": "#7d8590", "srpnode": COLOURS[0], "coturn": COLOURS[3], "reference": COLOURS[1]}
WORKLOADS = {"ping": "ping", "publish-room": "publish", "stream": "stream", "join": "join"}


def measure(name: str) -> None:
    """Runs a measurement of some minutes, and keeps what its picture shows."""
    file = Path("build") / f"{name}.json"
    subprocess.run([sys.executable, *COMMANDS[name].split(), "--json", str(file)], check=True)
    keep(name, json.loads(file.read_text()))


def keep(name: str, measured: Any) -> None:
    """Writes the figures of a picture."""
    read = {"nat": read_meetings, "speed": read_speeds}[name]
    told = {"command": f"python {COMMANDS[name]}", "figures": read(measured)}
    (FOLDER / f"{name}.json").write_text(json.dumps(told, indent=1) + "\n")


def read_meetings(measured: Any) -> dict[str, Any]:
    """For each pair of NATs: median milliseconds until both are connected, and the path."""
    return {
        " ".join(pair["setup"]["kinds"]): {
            "ms": round(pair["joinMs"]["median"]),
            "path": max(pair["paths"], key=pair["paths"].get),
            "guessed": pair["opened"] > 0,
        }
        for pair in measured["pairs"]
    }


def read_speeds(measured: Any) -> dict[str, Any]:
    """For each workload and program: datagrams a second, the median of all runs."""
    speeds: dict[str, Any] = {}
    for row in measured["rows"]:
        for program, samples in row["capacity"].items():
            median = statistics.median(sample["handled_per_s"] for sample in samples)
            if row["name"] != "stun" and program in PROGRAMS:
                speeds.setdefault(row["name"], {})[program] = round(median)
            elif program == "coturn":
                speeds["ping"][program] = round(median)
    return speeds


def load(name: str) -> Any:
    """The results that a picture shows."""
    return json.loads((FOLDER / f"{name}.json").read_text())["figures"]


def draw_meetings() -> None:
    """The matrix of NATs: how two peers are connected, and how fast."""
    figures = load("nat")
    kinds = list(NatKind)
    ways = {
        "direct": COLOURS[2],
        "direct, by port guessing": COLOURS[3],
        "relayed": COLOURS[4],
    }
    with drawing(FOLDER / "nat.svg", inches=(8, 3.8)) as (axes,):
        axes.set(title="milliseconds until two peers are connected")
        axes.set_xticks(range(len(kinds)), [kind.replace("-", "\n") for kind in kinds])
        axes.set_yticks(range(len(kinds)), kinds)
        axes.tick_params(length=0)
        axes.spines[:].set_visible(False)
        axes.invert_yaxis()
        for row, column in itertools.combinations_with_replacement(range(len(kinds)), 2):
            found = figures[f"{kinds[row]} {kinds[column]}"]
            way = "relayed" if found["path"] == "proxy" else "direct"
            if way == "direct" and found["guessed"]:
                way = "direct, by port guessing"
            axes.bar(row, 0.92, 0.96, column - 0.46, color=ways[way], alpha=0.45)
            axes.text(row, column, str(found["ms"]), ha="center", va="center")
        for way, colour in ways.items():
            axes.bar(0, 0, color=colour, alpha=0.45, label=way)


def draw_speeds() -> None:
    """How fast each program is, for each workload."""
    figures = load("speed")
    with drawing(FOLDER / "speed.svg", inches=(8, 4)) as (axes,):
        axes.set(title="datagrams a second on one core", xscale="log")
        row, names = 0, []
        for workload, speeds in figures.items():
            names.append((row + (len(speeds) - 1) / 2, WORKLOADS[workload]))
            for program in sorted(speeds, key=[*PROGRAMS].index):
                speed = speeds[program]
                axes.barh(row, speed, color=PROGRAMS[program])
                axes.text(1.05 * speed, row, amount(speed), va="center", size=9)
                row += 1
            row += 1
        axes.set_yticks([at for at, _ in names], [name for _, name in names])
        axes.invert_yaxis()
        for program, colour in PROGRAMS.items():
            axes.barh(0, 0, color=colour, label=program)
