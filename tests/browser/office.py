"""An office that reaches only a CONNECT proxy, and a server behind Caddy and nginx.

python -m tests.browser.office    prints how long each kind of peer takes to become ready there
"""

import contextlib
import statistics
import sys
import tempfile
import time
from pathlib import Path

from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.internet import Internet
from tests.support.clients.pages import Browser, WebServer
from tests.support.lab.networks import allow_udp
from tests.support.lab.world import INTRODUCERS
from tests.support.servers.proxies import running
from tests.support.wire.reference import Client, ReferenceProcess
from tools.node import node, web_dir

KINDS = ("python", "nodejs", "chromium", "firefox")
FIREWALL = """table inet restriction {{ chain forward {{
    type filter hook forward priority 0; policy drop; tcp dport {0} accept; tcp sport {0} accept
}}; }}
"""


class Url(str):
    def wire(self):
        return self


class Office(contextlib.ExitStack):
    """`urls` has the server's URL at each reverse proxy."""

    def __init__(self, internet):
        super().__init__()
        self.internet = internet
        self.namespace = internet.home("office").namespace
        self._drivers = {}
        self._count = 0
        internet.server.serve_http()
        internet.server.namespace.sysctl({"ipv4/conf/wan/promote_secondaries": 1})
        where = {"host": INTRODUCERS[1], "namespace": internet.server.namespace}
        fronts = {kind: self.enter_context(running(kind, **where)) for kind in ("caddy", "nginx")}
        # Browsers would also send ICE-TCP through a proxy that allows the gateway's port.
        ports = [front.port for front in fronts.values()]
        self._proxy = self.enter_context(running("tinyproxy", ports, **where))
        self.urls = {kind: front.url for kind, front in fronts.items()}
        self._trusted = {f"{INTRODUCERS[1]}:{at.port}": at.certificate for at in fronts.values()}
        authorities = Path(self.enter_context(tempfile.TemporaryDirectory()), "trusted.pem")
        authorities.write_text("".join(file.read_text() for file in self._trusted.values()))
        self.environment = [
            *("env", "no_proxy=", "NO_PROXY=", f"https_proxy={self._proxy.url}"),
            *(f"{name}={authorities}" for name in ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS")),
        ]
        self._pages = internet.local_webs["office"] = WebServer(self.namespace, "127.0.0.1", list)
        internet.homes["office"].edge.run("nft", "-f", "-", stdin=FIREWALL.format(self._proxy.port))

    def open_firewall(self):
        allow_udp(self.internet.homes["office"])

    def driver(self, kind):
        """The program or page that hosts all peers of a kind."""
        if kind not in self._drivers:
            self._drivers[kind] = self._run(kind) if kind in KINDS[:2] else self._browse(kind)
        return self._drivers[kind]

    def peer(self, kind, *urls, more=None):
        self._count += 1
        name = f"{kind}-{self._count}"
        return Client(self.driver(kind), name, "0.0.0.0", map(Url, urls), more=more)

    def _run(self, kind):
        command = {
            "python": [sys.executable, "-m", "tests.support.clients.driver"],
            "nodejs": [node(), str(web_dir() / "tests/driver.js")],
        }[kind]
        process = ReferenceProcess(self.namespace.enter([*self.environment, *command]))
        self.internet.programs.append(process)
        return process

    def _browse(self, kind):
        page, url = self._pages.page(kind), f"{self._pages.origin}/tests/page.html?name={kind}"
        proxy = self._proxy.url.removeprefix("http://")
        self.internet.programs.append(Browser(kind, self.namespace, url, proxy, self._trusted))
        page.wait(lambda: page.events(kind, "loaded"), lambda: f"a page in {kind}", DEADLINE_S)
        return page


def _time_start(office, kind):
    office.driver(kind).errors()  # the program has loaded
    started_s = time.monotonic()
    peer = office.peer(kind, office.urls["caddy"])
    peer.ready()
    took_s = time.monotonic() - started_s
    peer.close()
    return took_s


def main():
    with Internet() as internet, Office(internet) as office:
        for kind in KINDS:
            times = [_time_start(office, kind) for _ in range(3)]
            print(f"{kind}: first {times[0]:.2f} s, median {statistics.median(times):.2f} s")


if __name__ == "__main__":
    main()
