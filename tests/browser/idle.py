"""Prints the IP traffic of an idle srpnode.js peer, with default settings, in seven minutes.

python -m tests.browser.idle [nodejs|chromium|firefox] [direct|relay]
"""

import sys
import time

from tests.browser.recovery import start
from tests.support.base.waiting import eventually
from tests.support.clients.internet import Internet, settle
from tests.support.lab.link import OUTAGE
from tests.support.lab.traffic import DAY_S, count_bytes
from tests.support.wire.reference import Client

SETTLE_S = 140
MEASURE_S = 240
OTHERS = 9


def main(kind="nodejs", path="direct"):
    more = {"direct": path == "direct"}
    with Internet() as quiet:
        member, other = (
            start(quiet, kind, quiet.home(name).namespace, more=more)
            for name in ("member", "others")
        )
        for i in range(1, OTHERS):
            settle(Client(other.process, f"other{i}", "::", quiet.server.entries, more=more))
        time.sleep(SETTLE_S)
        before = count_bytes(quiet.homes["member"])
        time.sleep(MEASURE_S)
        megabytes = (count_bytes(quiet.homes["member"]) - before) * DAY_S / MEASURE_S / 1e6
        print(f"{kind:<10}{'a silent room of ten':<40}{megabytes:5.0f} MB a day")

        assert (len(member.info()["peers"]), member.events("leave")) == (OTHERS, [])
        quiet.homes["others"].uplink.set(OUTAGE)
        began_s = time.monotonic()
        eventually(lambda: len(member.events("leave")) == OTHERS, "#leave of all others")
        print(f"{kind:<10}{'the last #leave after a crash':<40}{time.monotonic() - began_s:5.0f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
