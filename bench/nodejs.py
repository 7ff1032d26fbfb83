"""Measures a long outage and many tiny transfers in Node.js: python -m bench.nodejs [EVENTS]

The client queues a day of events while the server is away, restarts, and sends them.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.servers.site import Site
from tools.node import node

PROGRAM = Path(__file__).parent / "support/nodejs.mjs"
DAY_S = 86_400


def main() -> None:
    events = int(sys.argv[1]) if sys.argv[1:] else DAY_S
    site = Site('[[application]]\nname = "bench"\nhistory = "7d"', gateway=False)
    with tempfile.TemporaryDirectory() as state:

        def run(part: str, count: int) -> None:
            subprocess.run([node(), PROGRAM, part, site.url, state, str(count)], check=True)

        run("queue", events)
        with site:
            run("drain", events)
            for count in (100, 1000, 2000):
                run("transfers", count)


if __name__ == "__main__":
    main()
