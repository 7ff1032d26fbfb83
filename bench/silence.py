"""Measures the traffic of silent clients in eight minutes: python -m bench.silence

Real Python and Node.js clients with default timers sit behind kernel NATs, on links without loss.
They share one server with two identities. The figures are the counters of each client's router, in
both directions and with IP headers. It needs root.
"""

import asyncio
import json
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from srpnode import Encryption, network
from tests.support.base.needs import is_privileged
from tests.support.clients.internet import Internet
from tests.support.lab.traffic import DAY_S, count_bytes
from tools.node import node, web_dir

SETTLE_S = 240
MEASURE_S = 288  # a multiple of every keep-alive interval
FURTHER_ROOMS = 20
MEMBERS = 10
WITH_HISTORY = "kept"
SILENT_NODEJS = Path(__file__).parent / "support/silence.mjs"


async def stay_silent(plan: dict[str, Any]) -> None:
    """The Python client. silence.mjs is the same for Node.js."""
    for _ in range(plan["clients"]):
        cluster_id = Encryption.create_cluster_id(plan["cluster"])
        net = await network(cluster_id=cluster_id, peers=plan["peers"], metered=True)
        for name in plan["rooms"]:
            room = await net.subcluster(Encryption.create_shared_key(name))
            room.on("event", print)
    await asyncio.Event().wait()


def main() -> None:
    if not is_privileged():
        sys.exit("the network namespaces need root with all its capabilities")
    programs = {
        "Python": [sys.executable, "-m", "bench.silence"],
        "Node.js": [node(), SILENT_NODEJS, web_dir() / "src/node.js"],
    }
    with Internet(link=None) as internet, ExitStack() as stack:
        url = internet.server.keep_history(WITH_HISTORY)
        entries = [entry.wire() for entry in internet.server.entries]
        processes = []

        def start(program: str, home: str, rooms: list[str], **more: Any) -> None:
            plan = {"clients": 1, "cluster": "plain", "peers": entries, "rooms": rooms, **more}
            command = [*map(str, programs[program]), json.dumps(plan)]
            namespace = internet.home(f"{program} {home}").namespace
            processes.append(stack.enter_context(subprocess.Popen(namespace.enter(command))))
            stack.callback(processes[-1].kill)

        for program in programs:
            for kind, more in (("plain", {}), ("history", {"cluster": WITH_HISTORY, "peers": url})):
                for count in (1, 1 + FURTHER_ROOMS):
                    rooms = [f"{program} {kind} {count} {number}" for number in range(count)]
                    start(program, f"{kind} {count}", rooms, **more)
            start(program, "member", [program])
            start(program, "others", [program], clients=MEMBERS - 1)
        time.sleep(SETTLE_S)
        before = {name: count_bytes(site) for name, site in internet.homes.items()}
        time.sleep(MEASURE_S)
        used = {
            name: (count_bytes(site) - before[name]) * DAY_S / MEASURE_S / 1e6
            for name, site in internet.homes.items()
        }
        if any(process.poll() is not None for process in processes):
            sys.exit("a client has ended")

    def print_row(title: str, home: str, less: str = "", share: int = 1) -> None:
        cells = [(used[f"{p} {home}"] - used.get(f"{p} {less}", 0)) / share for p in programs]
        print(f"| {title} | {' | '.join(f'{cell:.2f}' for cell in cells)} |")

    print(f"| MB a day | {' | '.join(programs)} |\n|---|---:|---:|")
    print_row("a `metered` client alone in one room", "plain 1")
    print_row("each further room", f"plain {1 + FURTHER_ROOMS}", "plain 1", FURTHER_ROOMS)
    print_row("the same client with history", "history 1")
    print_row("each further room", f"history {1 + FURTHER_ROOMS}", "history 1", FURTHER_ROOMS)
    print_row("a room of ten, direct", "member")


if __name__ == "__main__":
    if sys.argv[1:] and sys.argv[1].startswith("{"):
        asyncio.run(stay_silent(json.loads(sys.argv[1])))
    elif sys.argv[1:]:
        print(__doc__)
    else:
        main()
