"""Calls beside Socket.IO and NATS, and a newcomer's presence: python -m bench.calls. Needs root.

One client calls another, which returns the 100 bytes of JSON. Socket.IO and NATS pass them through
their server, without TLS; in `socket.io-server`, the server itself responds. CPU time is that of
all processes on the path. All programs run in network namespaces without a way out.
"""

import argparse
import contextlib
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from bench.transfers import HOST, Program, bootstrap, print_row, summarize
from tests.support.base.needs import is_privileged
from tests.support.lab.link import REALISTIC
from tests.support.lab.namespaces import Namespace
from tests.support.lab.nat import NatKind
from tests.support.lab.world import World
from tests.support.servers.cluster import UNPACKED
from tools import node

PEERS = Path(__file__).parent / "support/callers"
SYSTEMS = ("srpnode", "srpnode-python", "socket.io", "socket.io-server", "nats")
FIGURES = ("median latency, ms", "1000 calls per CPU second, one at a time", "the same, 64 at once")
SETTLE_S = 2.0  # for hole punching to finish
WIDTH = 64
SINGLE_CALLS = 4000
WIDE_CALLS = 400 * WIDTH


def command_of(system: str, role: str) -> list[str]:
    if system == "srpnode-python":
        return [sys.executable, str(PEERS / "peer.py"), role, HOST]
    folder = PEERS if system == "srpnode" else node.installed(PEERS)
    return [node.node(), str(folder / "peer.js"), system, role, HOST]


@contextlib.contextmanager
def start(system: str, namespace: Namespace) -> Iterator[list[Program]]:
    """Yields the processes on the path of a call, the caller last."""
    with contextlib.ExitStack() as stack:
        programs = []
        if system.startswith("srpnode"):
            stack.enter_context(bootstrap(system, namespace))
        elif system == "nats":
            command = str(UNPACKED / "usr/sbin/nats-server"), "--log", "/dev/null"
            programs.append(stack.enter_context(Program(namespace, *command)))
        roles = ("server", "callee", "caller") if system == "socket.io" else ("callee", "caller")
        for role in roles:
            programs.append(stack.enter_context(Program(namespace, *command_of(system, role))))
            programs[-1].expect("ready")
        time.sleep(SETTLE_S)
        yield programs


def read_result(program: Program) -> list[float]:
    program.expect("done")
    return [float(word) for word in program.stdout.readline().split()]


def run_calls(programs: list[Program], count: int, width: int) -> tuple[float, float]:
    """Returns the median latency in ms, and thousands of calls per CPU second."""
    before_s = sum(each.cpu_s() for each in programs)
    programs[-1].stdin.write(f"{count} {width}\n".encode())
    [latency_ms] = read_result(programs[-1])
    return latency_ms, count / 1000 / (sum(each.cpu_s() for each in programs) - before_s)


def measure(system: str) -> tuple[float, ...]:
    """Returns FIGURES. The first runs warm up the compiler of Node.js."""
    with World() as world, start(system, world.introducers) as programs:
        run_calls(programs, WIDE_CALLS // 2, WIDTH)
        run_calls(programs, SINGLE_CALLS, 1)
        return *run_calls(programs, SINGLE_CALLS, 1), run_calls(programs, WIDE_CALLS, WIDTH)[1]


def measure_newcomer() -> list[float]:
    """The seconds and kB from join() until ten drivers are listed, behind a NAT on a lossy link."""
    command = node.node(), str(PEERS / "drivers.js")
    with World() as world, bootstrap("srpnode", world.introducers):
        depot = world.site("depot", NatKind.PORT_RESTRICTED).hosts[0]
        home = world.site("home", NatKind.PORT_RESTRICTED, link=REALISTIC).hosts[0]
        with Program(depot.namespace, *command, "drivers", HOST) as drivers:
            drivers.expect("ready")
            time.sleep(SETTLE_S)
            with Program(home.namespace, *command, "newcomer", HOST) as newcomer:
                return read_result(newcomer)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=(*SYSTEMS, "newcomer"))
    parser.add_argument("--repetitions", type=int, default=3, metavar="N")
    options = parser.parse_args()
    if not is_privileged():
        sys.exit("the benchmark of calls creates network namespaces: run it as root")
    chosen = options.only or (*SYSTEMS, "newcomer")
    systems = [each for each in SYSTEMS if each in chosen]
    runs = [{each: measure(each) for each in systems} for _ in range(options.repetitions)]
    print_row("system", *FIGURES)
    print_row("---", *["---:"] * len(FIGURES))
    for system in systems:
        columns = zip(*(run[system] for run in runs), strict=True)
        print_row(system, *(summarize(list(column)) for column in columns))
    if "newcomer" in chosen:
        arrivals = [measure_newcomer() for _ in range(options.repetitions)]
        seconds, size = (summarize(list(column)) for column in zip(*arrivals, strict=True))
        print(f"\nA newcomer lists ten drivers after {seconds} s and {size} kB.")


if __name__ == "__main__":
    main()
