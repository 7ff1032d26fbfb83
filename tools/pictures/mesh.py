"""Simulates the mesh of pages, draws docs/pictures/mesh.svg and prints its table for the manual:
python -m tools.pictures.mesh [FILE...]

Files with the output of web/sim/run.js take the place of the simulation, which takes a quarter of
an hour.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
from pathlib import Path
from typing import Any

from srpnode.sim.chart import drawing
from tools.node import node, web_dir
from tools.pictures import FOLDER

SEEDS = 3
PAGES = 1000
FILE = FOLDER / "mesh.json"
DRAWN = ("half killed", "partition", "no nodes", "fast churn", "malicious")
HEAD = "| scenario | runs | look-ups | hops | ring | connected | messages | links |"

Run = dict[str, Any]


def simulate() -> list[str]:
    """The output of all scenarios, one line for each run."""
    script = web_dir() / "sim" / "run.js"
    lines = []
    for seed in range(1, SEEDS + 1):
        command = [node(), str(script), "all", str(seed), str(PAGES)]
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
        lines += done.stdout.splitlines()
    return lines


def keep(lines: list[str]) -> None:
    """Writes what the picture and the table show."""
    runs = [json.loads(line) for line in lines]
    figures = {name: summarize([run for run in runs if run["scenario"] == name]) for name in DRAWN}
    figures["churn"] = summarize([run for run in runs if run["scenario"] == "churn"])
    FILE.write_text(json.dumps({"figures": figures}, indent=1) + "\n")


def summarize(runs: list[Run]) -> dict[str, Any]:
    """Means of all runs of a scenario; for `connected` and `linksMost` the worst of them."""
    steps = zip(*(run["rows"] for run in runs), strict=True)
    ring = {rows[0]["s"]: statistics.mean(row["order"] for row in rows) for rows in steps}
    look_ups = sum(run["lookUps"] for run in runs)
    names = ("order", "messagesPerSecond", "links")
    return {
        "runs": len(runs),
        "pages": runs[0]["pages"],
        "lookUps": look_ups,
        "found": sum(run["found"] * run["lookUps"] for run in runs) / look_ups,
        "hops": max(run["hops"] for run in runs),
        "connected": min(run["connected"] for run in runs),
        "linksMost": max(run["linksMost"] for run in runs),
        **{name: statistics.mean(run[name] for run in runs) for name in names},
        "ring": {s: round(order, 4) for s, order in ring.items()},
    }


def draw() -> None:
    """How much of the ring is right, over time."""
    told = json.loads(FILE.read_text())
    with drawing(FOLDER / "mesh.svg") as (axes,):
        axes.set(title="pages linked to their successor, %")
        axes.set(xlabel="seconds", ylim=(50, 101))
        for name in DRAWN:
            ring = told["figures"][name]["ring"]
            axes.plot([int(s) for s in ring], [100 * part for part in ring.values()], label=name)


def print_table() -> None:
    print(HEAD, "|---|" + 7 * "---:|", sep="\n")
    for name, row in json.loads(FILE.read_text())["figures"].items():
        links = f"{row['links']:.1f}, most {row['linksMost']}"
        parts = [f"{100 * row[each]:.2f} %" for each in ("found", "order", "connected")]
        cells = [name, row["runs"], parts[0], row["hops"], *parts[1:]]
        cells += [f"{row['messagesPerSecond']:.1f}", links]
        print(f"| {' | '.join(map(str, cells))} |")


def main() -> None:
    files = [Path(name) for name in sys.argv[1:]]
    keep([line for file in files for line in file.read_text().splitlines()] or simulate())
    draw()
    print_table()


if __name__ == "__main__":
    main()
