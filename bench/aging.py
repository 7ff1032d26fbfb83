"""Measures what a long life costs a client: python -m bench.aging python|node

A reader with `state` reads ten rooms of 40 000 events of 200 bytes from a real server, and starts
again. Another client joins 5000 rooms, publishes in each, and forgets it.
"""

import argparse
import json
import subprocess
import tempfile
from pathlib import Path

from tests.support.clients.members import Room
from tests.support.clients.release import TODAY
from tests.support.servers.site import Site
from tools.node import node, web_dir

APPLICATION = """
[[application]]
name = "chat"
history = "30d"
history_source_bytes = "1GB"
gossip = false
"""
EVENT_BYTES = 200
MB = 1e6


def measure(title: str, command: list[str], state: Path, *step: object) -> None:
    words = [*command, str(state), *map(str, step)]
    cost = json.loads(subprocess.run(words, stdout=subprocess.PIPE, check=True).stdout)
    stored = sum(path.stat().st_size for path in state.rglob("*") if path.is_file())
    sizes = cost["rss"], cost.get("live"), stored  # only Node.js tells the size of its heap
    megabytes = ("" if size is None else f"{size / MB:.2f} MB" for size in sizes)
    print(f"| {title} | {cost['cpu_s']:.2f} s | {' | '.join(megabytes)} |", flush=True)


def make_command(client: str) -> list[str]:
    here = Path(__file__).with_name("support")
    if client == "python":
        return [*TODAY.python, str(here / "aging_reader.py")]
    module = web_dir() / "src/node.js"
    return [node(), "--expose-gc", str(here / "aging.mjs"), str(module)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("client", choices=["python", "node"])
    parser.add_argument("--rooms", type=int, default=10)
    parser.add_argument("--events", type=int, default=40_000, help="in each room")
    parser.add_argument("--forgotten", type=int, default=5000, help="rooms")
    options = parser.parse_args()
    with Site(APPLICATION) as site, tempfile.TemporaryDirectory() as folder:
        command = [*make_command(options.client), site.url, "chat"]
        reader, worker = Path(folder, "reader"), Path(folder, "worker")
        print("| client | CPU time | resident | live objects | state |\n|---|---|---|---|---|")
        measure("new", command, worker, "read", options.rooms, 0)
        room = Room(site, None)
        for number in range(options.rooms):
            room.key = f"room {number}"
            room.append(*["x" * EVENT_BYTES] * options.events)
        measure("has read everything", command, reader, "read", options.rooms, options.events)
        measure("starts again", command, reader, "read", options.rooms, 0)
        measure("new, in no room", command, worker, "read", 0)
        if options.forgotten:
            measure("has forgotten its rooms", command, worker, "forget", options.forgotten)
            measure("starts again, in no room", command, worker, "read", 0)


if __name__ == "__main__":
    main()
