"""Prints how long a page takes from its start until it is ready, hears another page, and has a
direct channel to it: python -m tests.browser.timing [BROWSER] [RUNS]"""

import json
import statistics
import sys

from tests.support.clients.internet import Internet

PATH = "/tests/timing.html"


def main(browser: str = "chromium", runs: str = "20") -> None:
    with Internet() as internet:
        peers = json.dumps(internet.server.entries)
        internet.page("chromium", PATH, peers=peers)
        page = internet.page(browser, PATH, peers=peers, again=1)  # the first run fills its cache
        enough = int(runs) + 1
        page.wait(lambda: len(page.events(page.name, "timed")) >= enough, lambda: "a channel", 300)
        rows = [event["at"] for event in page.events(page.name, "timed")][1:enough]
    for name in rows[0]:
        times = sorted(row[name] for row in rows)
        print(f"{name:8}{statistics.median(times):6.0f} ms, {times[0]:.0f} to {times[-1]:.0f}")


if __name__ == "__main__":
    main(*sys.argv[1:])
