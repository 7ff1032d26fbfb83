"""Prints the IP traffic of an idle srpnode.js peer, with default settings, in seven minutes.

python -m tests.browser.idle [nodejs|chromium|firefox] [direct|relay]
"""

import sys
import time

from tests.browser.recovery import start
from tests.support.base.waiting import eventually
from tests.support.clients.internet import EVENT, SUBCLUSTER, Internet, settle
from tests.support.lab.link import OUTAGE
from tests.support.lab.traffic import DAY_S, count_bytes
from tests.support.wire.reference import Client

SETTLE_S = 140
MEASURE_S = 240
OTHERS = 9
FOREIGN_BYTES_PER_SECOND = 800


def main(kind="nodejs", path="direct"):
    more = {"direct": path == "direct"}
    with Internet() as quiet, Internet() as busy:

        def add(internet, name, kind=kind, **options):
            return start(internet, kind, internet.home(name).namespace, **options)

        member, other = add(quiet, "member", more=more), add(quiet, "others", more=more)
        for i in range(1, OTHERS):
            settle(Client(other.process, f"other{i}", "::", quiet.server.entries, more=more))
        publisher = add(busy, "publisher", "nodejs")
        add(busy, "alone", cluster="alone")
        add(busy, "metered", cluster="metered", more={"metered": True})
        sites = {
            "a silent room of ten": quiet.homes["member"],
            "alone, another application publishes": busy.homes["alone"],
            "the same, metered": busy.homes["metered"],
        }
        time.sleep(SETTLE_S)
        before = {name: count_bytes(site) for name, site in sites.items()}
        began_s = time.monotonic()
        for second in range(1, MEASURE_S + 1):
            publisher.emit(SUBCLUSTER, EVENT, bytes(FOREIGN_BYTES_PER_SECOND))
            time.sleep(max(0, began_s + second - time.monotonic()))
        for name, site in sites.items():
            megabytes = (count_bytes(site) - before[name]) * DAY_S / MEASURE_S / 1e6
            print(f"{kind:<10}{name:<40}{megabytes:5.0f} MB a day")

        assert (len(member.info()["peers"]), member.events("leave")) == (OTHERS, [])
        quiet.homes["others"].uplink.set(OUTAGE)
        began_s = time.monotonic()
        eventually(lambda: len(member.events("leave")) == OTHERS, "#leave of all others")
        print(f"{kind:<10}{'the last #leave after a crash':<40}{time.monotonic() - began_s:5.0f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
