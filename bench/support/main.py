"""The performance table.

Every workload is measured with several programs under the same load, one after the other and again
(A B C A B C …), the server pinned to one core and the load to another, in a network namespace of
its own. Ratios are taken within a repetition; the table shows medians.
"""

import argparse
import fcntl
import json
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

from bench.support import browsers, footprint, instructions, programs, servers
from bench.support.contest import FIRST_PORT, Contest
from bench.support.report import Result, comparison, machine, table
from bench.support.rows import ROWS, Row
from srpnode.cli.formatting import progress
from tests.support.base.needs import is_privileged

INSIDE = "SRPNODE_BENCH_NAMESPACE"
BARS: dict[str, footprint.Bars] = {footprint.NAME: footprint.BARS, browsers.NAME: browsers.BARS}
SHEETS = {True: [*BARS], False: [browsers.NAME]}  # of a run that names no workload, by --all


def enter_namespace() -> bool:
    """Runs this program again in a network namespace of its own. False: not allowed."""
    if os.environ.get(INSIDE) or not shutil.which("unshare"):
        return bool(os.environ.get(INSIDE))
    as_user = [] if is_privileged() else ["--user", "--map-root-user"]
    command = ["unshare", *as_user, "--net"]
    if subprocess.run([*command, "true"], capture_output=True, check=False).returncode != 0:
        return False
    sys.stdout.flush()
    return os.execvpe(
        command[0],
        [*command, sys.executable, str(Path(__file__).parents[1] / "run.py"), *sys.argv[1:]],
        {**os.environ, INSIDE: "1"},
    )


def loopback_up() -> None:
    """Sets the loopback interface of the namespace up."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        fcntl.ioctl(s, 0x8914, struct.pack("16sH22x", b"lo", 0x1 | 0x8 | 0x40))


def parser() -> argparse.ArgumentParser:
    p = argparse.ArgumentParser(
        prog="bench", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [*(row.name for row in ROWS), footprint.NAME, browsers.NAME]
    p.add_argument(
        "--workload",
        nargs="+",
        choices=names,
        metavar="NAME",
        help="only these: " + ", ".join(names),
    )
    p.add_argument(
        "--program",
        nargs="+",
        metavar="LABEL",
        help="only these programs, for example bare srpnode",
    )
    p.add_argument(
        "--against",
        type=Path,
        metavar="DIR",
        help="compare with the node of another built checkout",
    )
    p.add_argument(
        "--aged",
        action="store_true",
        help="with --against: start with an archive that is full of yesterday's packets",
    )
    p.add_argument("--all", action="store_true", help="also the long workloads (peers, cache)")
    p.add_argument("--quick", action="store_true", help="3 short repetitions: a look, not a figure")
    p.add_argument(
        "--repetitions", type=int, default=0, metavar="N", help="default 5, with --against 7"
    )
    p.add_argument(
        "--seconds",
        type=float,
        default=0.0,
        metavar="S",
        help="measured time of one repetition, default 1",
    )
    p.add_argument(
        "--json", type=Path, metavar="FILE", help="write everything measured; - is standard output"
    )
    p.add_argument(
        "--callgrind",
        action="store_true",
        help="instructions for each datagram instead of time (valgrind)",
    )
    p.add_argument("--no-namespace", action="store_true", help="stay in this network namespace")
    p.add_argument("--server-core", type=int, metavar="CORE")
    p.add_argument("--load-core", type=int, metavar="CORE")
    return p


def parse() -> argparse.Namespace:
    """The arguments, with the defaults that depend on each other.

    Exits with status 2 when they make no sense.
    """
    p = parser()
    arguments = p.parse_args()
    arguments.repetitions = arguments.repetitions or (
        3 if arguments.quick else 7 if arguments.against else 5
    )
    arguments.seconds = arguments.seconds or (0.4 if arguments.quick else 1.0)
    if not 1 <= arguments.repetitions <= 1000 or not 0.05 <= arguments.seconds <= 60:
        p.error("1 to 1000 repetitions, 0.05 to 60 seconds")
    if arguments.aged and not arguments.against:
        p.error("--aged needs --against")
    if arguments.against:
        arguments.against = arguments.against.resolve()
        if not (arguments.against / ".venv/bin/python").exists():
            p.error(f"{arguments.against} is not a built checkout: run `make build` there")
    return arguments


def move_to_quiet_place(arguments: argparse.Namespace) -> None:
    """Continues in a network namespace, which has no way to a registry: what has to be installed is
    installed before.
    """
    compares_reference = not (arguments.callgrind or arguments.against)
    if compares_reference and (not arguments.program or "reference" in arguments.program):
        try:
            servers.install_reference()
        except RuntimeError as error:
            print(f"bench: no reference peer: {error}", file=sys.stderr)
    if not arguments.no_namespace:
        if enter_namespace():
            loopback_up()
        else:
            print(
                "bench: no network namespace of its own: others' traffic may disturb",
                file=sys.stderr,
            )


def choose_rows(arguments: argparse.Namespace, bare: Path) -> list[Row]:
    if arguments.workload:
        return [row for row in ROWS if row.name in arguments.workload]
    rows = [row for row in ROWS if row.default or arguments.all]
    if arguments.against:  # the others compare nodes with each other, or with other programs
        rows = [
            replace(row, latency=False)
            for row in rows
            if any(c.label == "bare" for c in row.contestants(bare))
        ]
    return rows


Sheet = dict[str, list[float]]  # figures that are compared with no other program


def measure_sheet(contest: Contest, name: str) -> Sheet | None:
    """Start and memory of a node, or the gateway for browsers; None when it failed."""
    contest.tell(name)
    repetitions = min(contest.arguments.repetitions, 5)
    try:
        if name == browsers.NAME:
            return browsers.measure(contest.server_core, repetitions)
        return footprint.measure(
            contest.paths["load"], FIRST_PORT, contest.server_core, repetitions
        )
    except (RuntimeError, OSError, subprocess.SubprocessError) as error:
        print(f"{name}: {error}", file=sys.stderr)
        return None


@contextmanager
def telling(steps: int) -> Iterator[Callable[[str], None]]:
    """Yields the function that hears what runs next: a bar on a terminal, elsewhere a line each."""
    done = count()
    with progress("bench", steps) as show_done:

        def tell(text: str) -> None:
            number = next(done)
            show_done(number, text)
            if not sys.stderr.isatty():
                print(f"[{number + 1}/{steps}] {text}", file=sys.stderr, flush=True)

        yield tell


def as_json(results: list[Result], sheets: dict[str, Sheet]) -> str:
    everything: dict[str, Any] = {"machine": machine(), "rows": [r.as_dict() for r in results]}
    for name, sheet in sheets.items():
        everything[name] = footprint.as_dict(sheet, BARS[name])
    return json.dumps(everything, indent=1) + "\n"


def as_text(contest: Contest, results: list[Result], sheets: dict[str, Sheet]) -> str:
    facts, arguments = machine(), contest.arguments
    parts = [
        f"{facts['cpu']}, {facts['cores']} cores, Linux {facts['kernel']}, "
        f"{facts['date']}, {facts['commit']}\n"
        f"medians of {arguments.repetitions} runs of {arguments.seconds:g} s, "
        f"server on core {contest.server_core}, load on core {contest.load_core}\n"
        f"srpnode's configuration: {', '.join(facts['raised'])}; all else as shipped"
    ]
    if results:
        parts.append(comparison(results) if arguments.against else table(results))
    parts += [footprint.text(sheet, BARS[name]) for name, sheet in sheets.items()]
    return "\n\n".join(parts) + "\n"


def main() -> int:
    arguments = parse()
    move_to_quiet_place(arguments)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # cleans up as after Ctrl-C
    try:
        paths = programs.build()
    except RuntimeError as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    rows = choose_rows(arguments, paths["bare"])
    contest = Contest(arguments, paths)
    if arguments.callgrind:
        return instructions.main(
            paths["load"], {row.name: contest.contestants(row) for row in rows}
        )
    steps = sum(
        len(contest.contestants(row)) * (arguments.repetitions + row.latency) for row in rows
    )
    results: list[Result] = []
    sheets: dict[str, Sheet] = {}
    wanted = [name for name in BARS if name in (arguments.workload or SHEETS[arguments.all])]
    with telling(steps + len(wanted)) as contest.tell:
        try:
            for row in rows:
                results.append(contest.measure(row))
            for name in wanted:
                if sheet := measure_sheet(contest, name):
                    sheets[name] = sheet
        except KeyboardInterrupt:
            print("interrupted: what there is", file=sys.stderr)
    if arguments.json:
        text = as_json(results, sheets)
        if str(arguments.json) == "-":
            print(text, end="")
            return 0
        arguments.json.write_text(text)
    print(as_text(contest, results, sheets), end="")
    complete = len(results) == len(rows) and len(sheets) == len(wanted)
    return 0 if complete and not any(result.errors for result in results) else 1
