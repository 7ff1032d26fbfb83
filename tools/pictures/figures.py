"""Charts of long measurements. Their results are kept beside the pictures."""

import itertools
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from srpnode.sim.chart import COLOURS, drawing
from tests.support.lab.nat import NatKind
from tools.pictures import FOLDER, speeds

COMMANDS = {
    "nat": "-m tests.lab --clients srpnode,srpnode --tries 4 --worlds 2",
    "speed": speeds.COMMAND,
}


def measure(name: str) -> None:
    """Runs a measurement of some minutes, and keeps what its picture shows."""
    file = Path("build") / f"{name}.json"
    subprocess.run([sys.executable, *COMMANDS[name].split(), "--json", str(file)], check=True)
    keep(name, json.loads(file.read_text()))


def keep(name: str, measured: Any) -> None:
    """Writes the figures of a picture."""
    read = {"nat": read_meetings, "speed": speeds.read}[name]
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
        axes.set_xticks(range(len(kinds)), kinds, rotation=30, ha="right", rotation_mode="anchor")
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
