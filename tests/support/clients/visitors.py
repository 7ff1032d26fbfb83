"""Users of the examples, in a browser or in a terminal."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from tests.support.clients.internet import Internet
from tests.support.clients.pages import Page, poll
from tests.support.lab.nat import NatKind

EXAMPLES = Path(__file__).parents[3] / "examples"
KEY = "k7qzm-x3fda-w5nrt-b2yhe-u6pcv"


class Visitor:
    """Somebody who looks at an example in a browser."""

    def __init__(self, page: Page, example: str, name: str) -> None:
        self._page = page
        page.request("visit", url=f"/examples/{example}#{KEY}", **{"as": name})
        connected = re.compile("nobody else|directly connected")
        poll(lambda: connected.search(page.request("text")), f"{example} connected")

    def sees(self, text: str) -> None:
        poll(lambda: text in self._page.request("text"), text)

    def passes_audit(self) -> None:
        assert self._page.request("audit")["found"] == []

    def does(self, what: str, **how: object) -> None:
        self._page.request(what, **how)


def start(internet: Internet, script: str, *words: str) -> subprocess.Popen[str]:
    """An example for terminals, at home behind a NAT."""
    home = internet.world.site(script, NatKind.PORT_RESTRICTED).hosts[0].namespace
    places = [f"{entry['address']}:{entry['port']}" for entry in internet.server.entries]
    return subprocess.Popen(
        home.enter([sys.executable, "-u", str(EXAMPLES / script), *words, *places]),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
