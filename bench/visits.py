"""A repeated visit to a page on a slow phone, beside Socket.IO: python -m bench.visits. Needs root.

Each visit starts Chromium anew with the same profile, so no connection or service worker is left
running. One line is written between two visits. A page has *shown* its data when it has the lines
of the last visit, and is *current* when it has the new line. The bytes are those of both directions
with all headers, until the page is current and a service worker has checked its files.

The link delays packets, because Chromium's own throttling does not delay WebSocket messages.
All programs run in network namespaces without a way out.
"""

import argparse
import asyncio
import contextlib
import json
import re
import statistics
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from bench.support import devtools
from srpnode import connect, create_secret, join
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.internet import Internet
from tests.support.clients.manual import substitute
from tests.support.clients.pages import Browser
from tests.support.lab.link import Link
from tests.support.lab.namespaces import Namespace
from tests.support.lab.world import INTRODUCERS
from tools.node import WEB, installed, node, web_dir

CALLERS = Path(__file__).parent / "support/callers"
LINK = Link(delay_ms=75, mbit=1.6, queue_ms=500)
PAGES_PORT = 9000
PAGES = f"http://{INTRODUCERS[0]}:{PAGES_PORT}"
SERVER = f"http://{INTRODUCERS[0]}:3516"
SECRET = create_secret()
LIST_SECRET = create_secret()
CHANNEL_SECRETS = [create_secret() for _ in range(20)]
LINES = 50
CHANGES = 3000
ITEMS = 40
BATCH = 100
FIRST_VISITS = 3  # which fill the browser's caches, and are not counted
REST_S = 1.5  # for the browser to finish its start, and for the page to store its data
QUIET_BYTES = 1500  # in that time: only keepalives

LOCAL_FIRST = ", { state: location.pathname, localFirst: true })"
REGISTER = """
await navigator.serviceWorker.register('worker.js')
</script>"""
SOCKET_IO = """<script type="module">
import { io } from '/socket.io/socket.io.esm.min.js'
io(OPTIONS).on('lines', lines => (talk.textContent = lines.map(line => line.text).join('\\n')))
</script>"""
CHANNELS = f"""<!doctype html><title>Channels</title><body><script type="module">
import {{ connect }} from '{SERVER}/srp/srpnode.js'
const client = await connect('{SERVER}', 'hello', {{ state: 'channels', localFirst: true }})
for (const secret of {CHANNEL_SECRETS}) {{
  const talk = document.body.appendChild(document.createElement('pre'))
  const show = events => (talk.textContent = events.map(event => event.data.text).join('\\n'))
  const room = await client.join(secret)
  room.watch('said', show, {{ latest: {LINES} }})
}}
</script>"""
# For each text, the milliseconds from the start of the navigation to the frame that has it.
OBSERVER = """
const waitFor = text => new Promise(resolve => {
  const observer = new MutationObserver(() => {
    if (!document.body?.textContent.includes(text)) return
    observer.disconnect()
    requestAnimationFrame(() => resolve(performance.now()))
  })
  observer.observe(document, { childList: true, subtree: true })
})
window.timesMs = Promise.all(TEXTS.map(waitFor))
"""
WORKER_READY = """{
  const workers = navigator.serviceWorker
  workers.getRegistration().then(registration => registration && workers.ready)
}"""


@dataclass(frozen=True)
class Visit:
    shown_ms: float
    current_ms: float
    kilobytes: float


def write_chats(folder: Path) -> dict[str, str]:
    """Writes the chat of first.html in each of its forms, and returns their URLs by title."""
    own = {
        "../dist/": f"{SERVER}/srp/",
        "new URL('../..', location).href": repr(SERVER),
        "join('\\n')))": f"join('\\n')), {{ latest: {LINES} }})",
    }
    plain = substitute((WEB / "examples/first.html").read_text(), own)
    local = substitute(plain, {"slice(1))": f"slice(1){LOCAL_FIRST}"})
    socket_io = plain.partition("<script")[0] + SOCKET_IO
    tuned = socket_io.replace("OPTIONS", "{ transports: ['websocket'] }")
    chats = {  # the page, and the library for its service worker
        "Socket.IO": (socket_io.replace("OPTIONS", ""), None),
        "Socket.IO, WebSocket only, service worker": (tuned, "/socket.io/socket.io.esm.min.js"),
        "srpnode": (plain, None),
        "srpnode, localFirst": (local, None),
        "srpnode, localFirst, service worker": (local, f"{SERVER}/srp/srpnode.js"),
    }
    for number, (page, library) in enumerate(chats.values()):
        write_chat(folder / str(number), page, library)
    return {title: f"{PAGES}/{number}/#{SECRET}" for number, title in enumerate(chats)}


def write_channels(folder: Path) -> dict[str, str]:
    write_chat(folder / "channels", CHANNELS, f"{SERVER}/srp/srpnode.js")
    return {f"srpnode, {len(CHANNEL_SECRETS)} channels": f"{PAGES}/channels/"}


def write_chat(folder: Path, page: str, library: str | None) -> None:
    folder.mkdir()
    if library:
        worker = (WEB / "examples/list/worker.js").read_text()
        files = f"FILES = {json.dumps(['./', library])}"
        (folder / "worker.js").write_text(re.sub(r"FILES = \[.*?\]", files, worker, flags=re.S))
        page = page.replace("</script>", REGISTER)
    (folder / "index.html").write_text(page)


@contextlib.contextmanager
def serve_chats(
    namespace: Namespace, write_pages: Callable[[Path], dict[str, str]]
) -> Iterator[dict[str, str]]:
    with tempfile.TemporaryDirectory() as folder:
        urls = write_pages(Path(folder))
        command = [node(), str(installed(CALLERS) / "chat.js"), folder, str(PAGES_PORT)]
        with subprocess.Popen(namespace.enter(command), stdout=subprocess.PIPE) as server:
            try:
                server.stdout.readline()
                yield urls
            finally:
                server.kill()


async def write_lines(texts: list[str]) -> None:
    """Both systems get the same lines."""
    async with await join(SERVER, "hello", SECRET) as room, aiohttp.ClientSession() as web:
        for text in texts:
            await room.send("said", {"text": text})
            await web.post(f"{PAGES}/{text}")


async def write_to_channels(secrets: list[str], texts: list[str]) -> None:
    async with await connect(SERVER, "hello") as client:
        for secret in secrets:
            room = await client.join(secret)
            await asyncio.gather(*(room.send("said", {"text": text}) for text in texts))


async def write_items(names: list[str]) -> None:
    async with await join(SERVER, "hello", LIST_SECRET) as room:
        for start in range(0, len(names), BATCH):
            items = [{"name": name, "status": "needed"} for name in names[start : start + BATCH]]
            await asyncio.gather(*(room.send("item", item, timeout_s=DEADLINE_S) for item in items))


def count_bytes() -> int:
    """What has crossed the link of this thread's namespace."""
    counters = re.search(r"lan:(.*)", Path("/proc/thread-self/net/dev").read_text())[1].split()
    return int(counters[0]) + int(counters[8])


async def wait_for_quiet() -> None:
    while True:
        before = count_bytes()
        await asyncio.sleep(REST_S)
        if count_bytes() - before < QUIET_BYTES:
            return


async def time_page(url: str, texts: list[str], slowdown: int) -> Visit:
    async with devtools.open_tab() as tab:
        await tab.ask("Page.enable")
        observer = OBSERVER.replace("TEXTS", json.dumps(texts))
        await tab.ask("Page.addScriptToEvaluateOnNewDocument", source=observer)
        await asyncio.sleep(REST_S)
        await tab.ask("Emulation.setCPUThrottlingRate", rate=slowdown)
        before = count_bytes()
        await tab.ask("Page.navigate", url=url)
        shown_ms, current_ms = await tab.evaluate("timesMs")
        await tab.ask("Emulation.setCPUThrottlingRate", rate=1)
        await tab.evaluate(WORKER_READY)
        await wait_for_quiet()
        return Visit(shown_ms, current_ms, (count_bytes() - before) / 1000)


class Phone:
    """A browser profile behind the slow link."""

    def __init__(self, home: Namespace, slowdown: int) -> None:
        secure = f"--unsafely-treat-insecure-origin-as-secure={PAGES},{SERVER}"
        self._home = home
        self._slowdown = slowdown
        self._browser = Browser("chromium", home, "about:blank", flags=[devtools.FLAG, secure])

    def visit(self, url: str, texts: list[str], is_timed: bool) -> Visit:
        slowdown = self._slowdown if is_timed else 1
        self._browser.stop()
        self._browser.start()
        return self._home.call(asyncio.run, time_page(url, texts, slowdown))

    def close(self) -> None:
        self._browser.close()


def measure(phone: Phone, urls: dict[str, str], write: Callable[[str], None], runs: int) -> None:
    """The pages take turns, so that all see the same load of the machine."""
    visits: dict[str, list[Visit]] = {title: [] for title in urls}
    for number in range(FIRST_VISITS + runs):
        texts = [f"news {max(0, number - 1)}.", f"news {number}."]
        write(texts[1])
        for title, url in urls.items():
            visits[title].append(phone.visit(url, texts, is_timed=number >= FIRST_VISITS))
    for title, all_visits in visits.items():
        repeated = all_visits[FIRST_VISITS:]
        shown_ms = [each.shown_ms for each in repeated]
        print(
            f"{title:42} shown after {statistics.median(shown_ms):5.0f} ms "
            f"({min(shown_ms):.0f} to {max(shown_ms):.0f}), "
            f"current after {statistics.median(each.current_ms for each in repeated):5.0f} ms, "
            f"{statistics.median(each.kilobytes for each in repeated):5.1f} kB",
            flush=True,
        )


def measure_chats(phone: Phone, servers: Namespace, runs: int) -> None:
    def write(*texts: str) -> None:
        servers.call(asyncio.run, write_lines(list(texts)))

    with serve_chats(servers, write_chats) as urls:
        write(*(f"line {number} of an ordinary conversation" for number in range(LINES)))
        measure(phone, urls, write, runs)


def measure_channels(phone: Phone, servers: Namespace, runs: int) -> None:
    def write(text: str) -> None:
        servers.call(asyncio.run, write_to_channels(CHANNEL_SECRETS[-1:], [text]))

    lines = [f"line {number} of an ordinary conversation" for number in range(LINES)]
    servers.call(asyncio.run, write_to_channels(CHANNEL_SECRETS, lines))
    with serve_chats(servers, write_channels) as urls:
        measure(phone, urls, write, runs)


def measure_list(phone: Phone, servers: Namespace, runs: int) -> None:
    def write(*names: str) -> None:
        servers.call(asyncio.run, write_items(list(names)))

    write(*(f"item {number % ITEMS}" for number in range(CHANGES)))
    url = f"{SERVER}/srp/examples/list/#{LIST_SECRET}"
    measure(phone, {f"shopping list after {CHANGES} changes": url}, write, runs)


MEASUREMENTS = {"chats": measure_chats, "channels": measure_channels, "list": measure_list}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument("--slowdown", type=int, default=4, help="of the page's main thread")
    parser.add_argument("--only", choices=MEASUREMENTS)
    options = parser.parse_args()
    web_dir()
    with Internet(LINK) as internet:
        internet.server.keep_history("hello")
        home = internet.home("phone").namespace
        with contextlib.closing(Phone(home, options.slowdown)) as phone:
            for name in [options.only] if options.only else MEASUREMENTS:
                MEASUREMENTS[name](phone, internet.server.namespace, options.runs)


if __name__ == "__main__":
    main()
