"""Benchmarks of srpnode.js in real browsers behind NATs. Needs root.

python -m bench.pages messages        small messages from page to page, beside PeerJS
python -m bench.pages stream          20 MB from page to page, beside PeerJS
python -m bench.pages yjs [SECONDS]   delay of Yjs updates, beside y-webrtc
python -m bench.pages megabyte        1 MB by peer.emit between pages, Node.js and Python
python -m bench.pages pairings        10 MB in a session stream between them, at 20 Mbit/s and 40 ms

All programs run in network namespaces, with local signalling and STUN servers only.
"""

import contextlib
import itertools
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.clients.internet import HOME_LINK, Internet
from tests.support.clients.pages import Handler, Page
from tests.support.clients.pairings import BROWSERS, gather, set_links
from tests.support.lab.link import LOSSLESS, Link
from tools.node import installed, node, npm_run

SOURCES = Path(__file__).parent / "support/web"
PORT = 9000
PEER_SERVER = ["-e", f"require('peer').PeerServer({{host: '0.0.0.0', port: {PORT}}})"]
YJS_SERVER = ["node_modules/y-webrtc/bin/server.js"]
MESSAGES = 10_000
MESSAGE_BYTES = 100
STREAM_BYTES = 20_000_000
RUNS = 5
UPDATES_PER_SECOND = 30
STEP_S = 10


class BenchHandler(Handler):
    """Also serves bench/support/web."""

    def translate_path(self, path: str) -> str:
        return super().translate_path(path).replace(f"{self.directory}/bench", str(SOURCES))


@contextlib.contextmanager
def two_pages(
    link: Link | None, signalling: list[str], operation: str, libraries: list[str]
) -> Iterator[list[Page]]:
    """Two pages in Chromium, which `operation` has connected with each library."""
    npm_run(installed(SOURCES), "run", "build")
    with Internet(link=link) as internet, ThreadPoolExecutor() as pool:
        internet.web.RequestHandlerClass = BenchHandler
        command = internet.server.namespace.enter(["env", f"PORT={PORT}", node(), *signalling])
        server = subprocess.Popen(command, cwd=SOURCES, stdout=subprocess.DEVNULL)
        try:
            pages = [internet.page("chromium", "/bench/page.html") for _ in range(2)]
            for library in libraries:
                lab = {"library": library, "peers": internet.server.entries, "port": PORT}
                second = pool.submit(pages[1].request, operation, **lab)
                pages[0].request(operation, isFirst=True, **lab)
                second.result()
            yield pages
        finally:
            server.kill()
            server.wait()


def messages() -> None:
    rates: dict[str, list[float]] = {"srpnode": [], "peerjs": []}
    with two_pages(None, PEER_SERVER, "connect", list(rates)) as (sender, receiver):
        for library in RUNS * list(rates):
            start_ms = sender.request("send", library=library, count=MESSAGES, size=MESSAGE_BYTES)
            end_ms = receiver.request("collect", count=MESSAGES)
            rates[library].append(1000 * MESSAGES / (end_ms - start_ms))
    for library, runs in rates.items():
        median = statistics.median(runs)
        print(f"{library:10}{median:7.0f} messages/s ({min(runs):.0f} to {max(runs):.0f})")


def stream() -> None:
    """Both libraries are connected beforehand, and the receiver ends with one buffer."""
    rates: dict[str, list[float]] = {"srpnode-stream": [], "peerjs": []}
    with two_pages(None, PEER_SERVER, "connect", list(rates)) as (sender, receiver):
        for library in RUNS * list(rates):
            start_ms = sender.request("send", library=library, count=1, size=STREAM_BYTES)
            end_ms = receiver.request("collect", count=1)
            rates[library].append(STREAM_BYTES / 1000 / (end_ms - start_ms))
    for library, runs in rates.items():
        median = statistics.median(runs)
        print(f"{library:16}{median:5.1f} MB/s ({min(runs):.1f} to {max(runs):.1f})")


def yjs(seconds: str = "120") -> None:
    steps, count = max(1, int(seconds) // STEP_S), STEP_S * UPDATES_PER_SECOND
    libraries = ["srpnode", "y-webrtc"]
    with two_pages(HOME_LINK, YJS_SERVER, "share", libraries) as (writer, reader):
        for _ in range(steps):
            writer.request("edit", count=count, perSecond=UPDATES_PER_SECOND)
        time.sleep(3)
        for library, delays in reader.request("delays").items():
            cuts = statistics.quantiles(delays, n=100)
            print(
                f"{library:10}{len(delays)} of {steps * count} updates, "
                f"median {cuts[49]:.1f} ms, 99th percentile {cuts[98]:.0f} ms"
            )


def megabyte() -> None:
    route = ["chromium", "firefox", "chromium", "python", "node", "node2", "python", "chromium"]
    with Internet() as internet:
        pages = {browser: internet.page(browser) for browser in BROWSERS}
        for path in ("direct", "relayed"):
            members = gather(internet, pages, path == "direct")
            for source, target in itertools.pairwise(route):
                sender, receiver = members[source], members[target]
                start_s = time.monotonic()
                sent = sender.send(receiver, [1_000_000])
                sender.flush()
                elapsed_s = time.monotonic() - start_s
                assert receiver.received(sender) == sent
                print(f"{path:8}{source:>9} to {target:9}{elapsed_s:5.1f} s", flush=True)
            for member in members.values():
                member.close()


def pairings() -> None:
    """From opening the stream to the server's response. Pages use their gateway."""
    route = ["python", "node", "node2", "python", "chromium", "node", "firefox", "python"]
    size = 10_000_000
    with Internet() as internet:
        members = gather(internet, {each: internet.page(each) for each in BROWSERS}, True)
        set_links(internet, LOSSLESS)
        for source, target in itertools.pairwise(route):
            start_s = time.monotonic()
            assert members[source].act("upload", members[target], size=size) == size
            share = 8e-6 * size / (time.monotonic() - start_s) / LOSSLESS.mbit
            print(f"{source:>9} to {target:9}{share:5.2f} of the line", flush=True)


BENCHMARKS = {
    "messages": messages,
    "stream": stream,
    "yjs": yjs,
    "megabyte": megabyte,
    "pairings": pairings,
}

if __name__ == "__main__":
    name, *arguments = sys.argv[1:] or [""]
    if name not in BENCHMARKS:
        sys.exit(__doc__)
    BENCHMARKS[name](*arguments)
