"""What full access lists cost a server with all three processes: python -m bench.access_lists

Compares a server without rules to one with 10 000 prefixes and 5000 blocks, all of IPv6.
`python -m tests.core.cost` counts what the rules add to a datagram.
"""

import argparse
import statistics
import time
from collections.abc import Callable
from pathlib import Path

from tests.support.servers.lists import long_list, save_blocks, write_lists
from tests.support.servers.site import Site

RUNS = 3


def cpu_s(site: Site) -> float:
    pids = [part.process.pid for part in (site.node, site.gateway, site.service) if part.process]
    threads = [path for pid in pids for path in Path(f"/proc/{pid}/task").glob("*/schedstat")]
    return sum(int(path.read_text().split()[0]) for path in threads) / 1e9


def median_ms(action: Callable[[int], object]) -> str:
    times = []
    for run in range(RUNS):
        started_s = time.monotonic()
        action(run)
        times.append(time.monotonic() - started_s)
    return f"{1000 * statistics.median(times):.0f} ms"


def measure(size: int, idle_s: float) -> dict[str, str]:
    site = Site()
    node = site.node
    save_blocks(node.directory / "state", long_list(size)[1:])

    def reload(run: int) -> None:
        allowed, denied = long_list(size, 1), long_list(size, 2 + run)
        write_lists(node.file, allow_prefixes=allowed, deny_prefixes=denied)
        node.ask("reload")

    with site:
        figures = {"reload": median_ms(reload)}
        before_s = cpu_s(site)
        time.sleep(idle_s)
        return figures | {
            "idle": f"{100 * (cpu_s(site) - before_s) / idle_s:.2f} % of a core",
            "status": median_ms(lambda _: node.query("status")),
            "peers A B": median_ms(lambda _: node.query("explain", peer="::2", other="192.0.2.1")),
            "block": median_ms(lambda _: node.query("block", what="192.0.2.1", seconds=60)),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=30, help="of idleness")
    options = parser.parse_args()
    for name, size in (("no rules", 0), ("full lists", 5000)):
        figures = measure(size, options.seconds)
        print(f"{name}:", ", ".join(f"{what} {figure}" for what, figure in figures.items()))


if __name__ == "__main__":
    main()
