"""An internet for pages: a server, and homes behind NATs with browsers."""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any
from urllib.parse import urlencode

from tests.support.base import replay
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.pages import Browser, Page, WebServer, poll
from tests.support.lab.link import REALISTIC, Link
from tests.support.lab.namespaces import Namespace
from tests.support.lab.nat import NatKind
from tests.support.lab.world import INTERNET, INTRODUCERS, Host, Site, World
from tests.support.servers.command import await_entries
from tests.support.servers.sut import executable
from tests.support.wire import used
from tests.support.wire.reference import Client, Driver, ReferenceProcess

CLUSTER = "cluster"
SUBCLUSTER = "subcluster"
EVENT = "news"
HOME_LINK = REALISTIC.half()  # two homes are one realistic link apart


class PageEntry(dict[str, Any]):
    """An entry of `srpnode info`, with the gateway for pages."""

    def wire(self) -> dict[str, Any]:
        return dict(self)


class Server:
    """A machine with a used node and its gateway for pages. It may know another one."""

    def __init__(self, namespace: Namespace, address: str, known: Server | None = None) -> None:
        self.namespace = namespace
        self.address = address
        self._directory = Path(tempfile.mkdtemp(prefix="srpnode-"))
        self._config = self._directory / "srpnode.toml"
        replay.follow(self._directory / "log")
        listen = "".join(
            f'[[listen]]\nname = "{name}"\nport = {port}\nprobe_port = {port + 2}\n'
            f'advertise = "{address}"\n'
            for name, port in (("a", 3511), ("b", 3512))
        )
        peers = "".join(
            f'[[peer]]\naddress = "{entry["address"]}"\nport = {entry["port"]}\n'
            f'peer_id = "{entry["peerId"]}"\n'
            for entry in (known.entries if known else [])
        )
        self._config.write_text(
            f'state_dir = "{self._directory}/state"\n{listen}{peers}'
            f"[cache]\nmax_bytes = {used.CACHE_BYTES}\n"
            f'[metrics]\nlisten = ""\n[control]\nsocket = "{self._directory}/node.sock"\n'
            f'[web]\nstate_dir = "{self._directory}/web"\n'
            f'status_file = "{self._directory}/web.json"\n'
        )
        self._processes: list[subprocess.Popen[bytes]] = []
        self.entries: list[PageEntry] = []
        used.fill(self._directory / "state", CLUSTER)
        self._commands = ["run", "web"]
        self._traffic = None
        self.start()

    def start(self) -> None:
        """Starts node and gateway; returns when both serve."""
        (self._directory / "web.json").unlink(missing_ok=True)  # left by a killed gateway
        with (self._directory / "log").open("ab") as log:
            self._processes = [
                subprocess.Popen(
                    self.namespace.enter([executable(), command, "-c", str(self._config)]),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )
                for command in self._commands
            ]
        eventually(self._has_gateway, "node and gateway")
        local = used.read_entry({**self.entries[0], "address": "127.0.0.1"})
        self._traffic = used.Traffic(local, used.PUBLISHER, CLUSTER, self.namespace.socket)

    def _has_gateway(self) -> bool:
        if any(process.poll() is not None for process in self._processes):
            self.kill()
            raise RuntimeError(f"the server has exited: {(self._directory / 'log').read_text()}")
        if not (self._directory / "web.json").exists():
            return False
        self.entries = [PageEntry(entry) for entry in await_entries(self._config)]
        return any("web" in entry for entry in self.entries)

    def set_web(self, line: str) -> None:
        """Restarts with one more setting of the gateway, the last section of the file."""
        self.kill()
        self._config.write_text(f"{self._config.read_text()}{line}\n")
        self.start()

    @contextlib.contextmanager
    def web_setting(self, line: str) -> Iterator[None]:
        """set_web() for the duration of a `with` statement."""
        before = self._config.read_text()
        self.set_web(line)
        try:
            yield
        finally:
            self.kill()
            self._config.write_text(before)
            self.start()

    def serve_http(self) -> None:
        """Restarts with the HTTP service, on its default port of loopback."""
        self.kill()
        self._commands.append("http")
        self.start()

    def hide(self, address: str, settings: str) -> None:
        """Like serve_http(), but it advertises another address, and its file starts with settings."""
        first, rest = self._config.read_text().replace(self.address, address).split("\n", 1)
        self._config.write_text(f"{first}\n{settings}{rest}")
        self.serve_http()

    def forget_keys(self) -> None:
        """Stops. The next start has new peer IDs and a new certificate."""
        self.kill()
        for name in ("state", "web"):
            shutil.rmtree(self._directory / name)

    def keep_history(self, *clusters: str, last: str = "") -> str:
        """Restarts with a public HTTP service that has history, and returns its URL.

        `last` has further settings of the last application.
        """
        listen = f"{self.address}:3516"
        with self._config.open("a") as config:
            config.write(f'[http]\nlisten = "{listen}"\n')
            for i, name in enumerate(clusters):
                config.write(f'[[application]]\nname = "a{i}"\ncluster = "{name}"\n')
                config.write('history = "7d"\n')
            config.write(f"{last}\n")
        self.serve_http()
        return f"http://{listen}"

    def run(self, *words: str) -> bytes:
        """Runs a command of srpnode on this server, and returns its output."""
        command = self.namespace.enter([executable(), *words, "-c", str(self._config)])
        return subprocess.run(command, capture_output=True, timeout=DEADLINE_S, check=True).stdout

    def move(self, address: str) -> None:
        """Restarts with the same identities at a new address of the interface `wan`."""
        self.kill()
        self.namespace.ip(
            f"addr del {self.address}/24 dev wan",
            f"addr add {address}/24 dev wan",
            "route replace default dev wan",
        )
        self._config.write_text(self._config.read_text().replace(self.address, address))
        self.address = address
        self.start()

    def kill(self) -> None:
        """Ends both at once, without a farewell."""
        if self._traffic:
            self._traffic.close()
        for process in self._processes:
            process.kill()
            process.wait()
        self._processes = []

    def close(self) -> None:
        self.kill()
        shutil.rmtree(self._directory, ignore_errors=True)


class Internet:
    """Homes, each with a browser, a server with a node, and a web server; a context manager."""

    def __init__(self, link: Link | None = HOME_LINK) -> None:
        self.link = link  # of each new home
        self.homes: dict[str, Site] = {}
        self.world = World()
        self.programs: list[Browser | ReferenceProcess] = []
        self.extend_world()
        self.server = Server(self.world.introducers, INTRODUCERS[0])
        self.web = self._serve_pages(self.world.introducers, INTRODUCERS[0])
        self.local_webs: dict[str, WebServer] = {}

    def extend_world(self) -> None:
        """A subclass adds here what the server must find when it starts."""

    def __enter__(self) -> Internet:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        for program in self.programs:
            program.close()
        self.server.close()
        for web in (self.web, *self.local_webs.values()):
            web.server_close()
        self.world.close()

    def _serve_pages(self, namespace: Namespace, address: str) -> WebServer:
        return WebServer(namespace, address, lambda: [*self.server.entries])

    def home(self, name: str, nat: NatKind = NatKind.PORT_RESTRICTED) -> Host:
        """A machine behind a new router."""
        self.homes[name] = self.world.site(name, nat, link=self.link)
        return self.homes[name].hosts[0]

    def page(
        self,
        browser: str,
        path: str = "/tests/page.html",
        is_local: bool = False,
        **query: object,
    ) -> Page:
        """A page in a new browser (chromium or firefox) of a new home.

        is_local    it comes from a web server at home, so the browser trusts it like https://
        """
        name = f"{browser}-{len(self.programs)}"
        home = self.home(name)
        web = self.web
        if is_local:
            web = self.local_webs[name] = self._serve_pages(home.namespace, "127.0.0.1")
        page = web.page(name)
        url = f"{web.origin}{path}?{urlencode({'name': name, **query})}"
        self.programs.append(Browser(browser, home.namespace, url))
        page.wait(lambda: page.events(name, "loaded"), lambda: f"{url} in {browser}", DEADLINE_S)
        return page

    def terminal(self, command: Sequence[str], nat: NatKind = NatKind.PORT_RESTRICTED) -> Driver:
        """A driver of peers in a program at home, started by a command."""
        home = self.home(f"terminal-{len(self.programs)}", nat)
        command = home.namespace.enter(["env", f"JSREF_NETS={INTERNET}", *command])
        process = ReferenceProcess(command)
        self.programs.append(process)
        return process


def settle(client: Client) -> Client:
    """The same peer, ready, as a member that listens."""
    client.listen(SUBCLUSTER, EVENT)
    client.ready()
    return client


def is_direct(client: Client, other: Client) -> bool:
    """Whether a page has a channel to another one, without a server."""
    return any(peer["direct"] for peer in client.info()["peers"] if peer["peerId"] == other.peer_id)


def wait_direct(pages: list[Client]) -> None:
    """Waits until each page has a channel to all others."""
    for page, other in itertools.permutations(pages, 2):
        poll(functools.partial(is_direct, page, other), f"{page} directly to {other}")


def exchange(clients: list[Client], size: int = 2_000) -> None:
    """Every event of each arrives at all others."""
    sent = [(client, os.urandom(size)) for client in clients]
    for client, data in sent:
        client.emit(SUBCLUSTER, EVENT, data)
    for client, data in sent:
        for other in clients:
            if other is not client:
                other.wait_message(data)


def assert_talking(pair: list[Client]) -> None:
    """Events and direct messages arrive in both directions."""
    exchange(pair)
    for sender, receiver in (pair, pair[::-1]):
        data = os.urandom(5000)
        sender.stream(SUBCLUSTER, EVENT, data, to=receiver)
        receiver.wait_message(data)
