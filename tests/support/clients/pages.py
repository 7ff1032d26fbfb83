"""Real browsers in network namespaces, and the web server of their pages."""

from __future__ import annotations

import functools
import hashlib
import http.server
import json
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests.support.base.waiting import IS_LONG, eventually
from tests.support.lab.namespaces import Namespace
from tests.support.wire.reference import Driver
from tests.support.wire.vectors import DIRECTORY as VECTORS
from tools.node import web_dir

# The partner of Chromium where the kind of browser matters little. Firefox costs twice as much.
PARTNER = "firefox" if IS_LONG else "chromium"
POLL_S = 20.0
STOP_S = 10.0
PORT = 8080
FIREFOX_SETTINGS = {
    "app.normandy.enabled": False,
    "app.update.enabled": False,
    "browser.shell.checkDefaultBrowser": False,
    "datareporting.policy.dataSubmissionEnabled": False,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "toolkit.telemetry.enabled": False,
    # The rest saves work at start-up that no page can observe.
    "browser.aboutwelcome.enabled": False,
    "browser.backup.enabled": False,
    "browser.ml.enable": False,
    "browser.newtab.preload": False,
    "browser.newtabpage.enabled": False,
    "browser.pagethumbnails.capturing_disabled": True,
    "browser.preonboarding.enabled": False,
    "browser.region.update.enabled": False,
    "browser.startup.homepage_override.mstone": "ignore",
    "browser.translations.enable": False,
    "browser.urlbar.quicksuggest.enabled": False,
    "datareporting.healthreport.uploadEnabled": False,
    "dom.ipc.processPrelaunch.enabled": False,
    "layout.frame_rate": 5,
    "services.settings.server": "data:,#remote-settings-dummy/v1",
    "ui.prefersReducedMotion": 1,
}
# Chromium renders parts of its own window as web pages, even when it is headless.
CHROMIUM_UNUSED = (
    "InitialWebUI",
    "OptimizationHints",
    "PreloadTopChromeWebUI",
    "SpareRendererForSitePerProcess",
    "Translate",
    "WebUIOmniboxAimPopup",
    "WebUIOmniboxFullPopup",
    "WebUIOmniboxPopup",
    "WebUIReloadButton",
)
ENVIRONMENT = {
    "LANG": "C.UTF-8",
    "MOZ_REMOTE_SETTINGS_DEVTOOLS": "1",  # or Firefox ignores services.settings.server
    "PATH": "/usr/bin:/bin",
}

# Waits for a lasting state of a page. Each question costs its browser two HTTP requests.
poll = functools.partial(eventually, nap_s=0.25)


class Page(Driver):
    """Peers in one page of a browser."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name
        self._requests: list[str] = []
        self._sent = 0
        self._requested = threading.Condition()

    def send(self, line: str) -> None:
        with self._requested:
            self._requests.append(line)
            self._requested.notify_all()

    def poll(self, after: int | None) -> str:
        """The requests from a position on. A page that has just loaded knows no position.

        Chromium aborts a poll when the network changes, so only the next poll confirms receipt.
        """
        with self._requested:
            start = self._sent if after is None else after
            self._requested.wait_for(lambda: len(self._requests) > start, POLL_S)
            self._sent = end = len(self._requests)
            return f'{{"next": {end}, "requests": [{",".join(self._requests[start:])}]}}'


class Handler(http.server.SimpleHTTPRequestHandler):
    """Serves the folder web/, the vectors, and what pages and tests say to each other."""

    server: WebServer
    protocol_version = "HTTP/1.1"

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments, directory=str(web_dir()))

    def end_headers(self) -> None:
        self.send_header("Cache-Control", "max-age=600" if "/dist/" in self.path else "no-store")
        super().end_headers()

    def log_message(self, *_: object) -> None:
        pass

    def translate_path(self, path: str) -> str:
        if path.startswith("/vectors/"):
            return str(VECTORS / Path(urlsplit(path).path).name)
        return super().translate_path(path)

    def do_GET(self) -> None:
        if self.server.is_lost and not self.path.startswith(("/requests?", "/tests/")):
            self.close_connection = True
            return
        if self.path == "/examples/peers.json":
            self._answer(json.dumps(self.server.entries()).encode())
            return
        if self.path == "/released/tests/driven.js":  # it must match this server
            self.path = "/tests/driven.js"
        if not self.path.startswith("/requests?"):
            super().do_GET()
            return
        after = parse_qs(urlsplit(self.path).query).get("after")
        self._answer(self._page().poll(int(after[0]) if after else None).encode())

    def do_POST(self) -> None:
        text = self.rfile.read(int(self.headers["Content-Length"])).decode()
        for line in text.split("\n"):
            self._page().take(line)
        self._answer(b"")

    def _page(self) -> Page:
        return self.server.pages[parse_qs(urlsplit(self.path).query)["page"][0]]

    def _answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class WebServer(http.server.ThreadingHTTPServer):
    """A web server in a namespace.

    entries    what the examples find in peers.json
    port       0 in the tests' own namespace, which workers without privileges share
    is_lost    only what drives the pages is there
    """

    daemon_threads = True

    def __init__(
        self,
        namespace: Namespace,
        address: str,
        entries: Callable[[], list[dict[str, Any]]],
        port: int = PORT,
    ) -> None:
        super().__init__((address, port), Handler, bind_and_activate=False)
        self.socket.close()
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self.socket = namespace.socket(family, socket.SOCK_STREAM)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind((address, port))  # server_bind() would query the machine's DNS
        port = self.socket.getsockname()[1]
        self.server_activate()
        self.pages: dict[str, Page] = {}
        self.is_lost = False
        self.entries = entries
        self.origin = f"http://[{address}]:{port}" if ":" in address else f"http://{address}:{port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def page(self, name: str) -> Page:
        """A page that a browser is about to load."""
        return self.pages.setdefault(name, Page(name))

    def handle_error(self, *arguments: Any) -> None:
        if not isinstance(sys.exception(), ConnectionError):  # a closed page ends its poll
            super().handle_error(*arguments)

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


def _proxy_settings(https_proxy: str) -> dict[str, object]:
    if not https_proxy:
        return {}
    host, port = https_proxy.split(":")
    return {"network.proxy.type": 1, "network.proxy.ssl": host, "network.proxy.ssl_port": int(port)}


def _list_exceptions(certificates: dict[str, Path]) -> str:
    """Firefox's certificate exceptions. The OID stands for SHA-256."""
    lines = []
    for endpoint, file in certificates.items():
        digest = hashlib.sha256(ssl.PEM_cert_to_DER_cert(file.read_text())).digest()
        lines.append(f"{endpoint}:\tOID.2.16.840.1.101.3.4.2.1\t{digest.hex(':').upper()}\t\n")
    return "".join(lines)


class Browser:
    """A headless browser in a namespace that shows one page.

    https_proxy    HOST:PORT
    trusted        self-signed certificates, by HOST:PORT
    flags          further ones for Chromium
    """

    def __init__(
        self,
        kind: str,
        namespace: Namespace,
        url: str,
        https_proxy: str = "",
        trusted: dict[str, Path] | None = None,
        *,
        flags: Sequence[str] = (),
    ) -> None:
        self._profile = Path(tempfile.mkdtemp(prefix=f"{kind}-"))
        self.downloads = self._profile / "Downloads"
        self.downloads.mkdir()
        if kind == "chromium":
            command = [
                "chromium",
                "--headless=new",
                "--no-sandbox",
                "--disable-gpu",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-extensions",
                "--disable-software-rasterizer",
                "--no-first-run",
                f"--disable-features={','.join(CHROMIUM_UNUSED)}",
                f"--user-data-dir={self._profile}",
                *([f"--proxy-server=https={https_proxy}"] if https_proxy else []),
                *(["--ignore-certificate-errors"] if trusted else []),
                *flags,
                url,
            ]
        else:
            lines = [
                f"user_pref({json.dumps(name)}, {json.dumps(value)});"
                for name, value in (FIREFOX_SETTINGS | _proxy_settings(https_proxy)).items()
            ]
            (self._profile / "user.js").write_text("\n".join(lines))
            (self._profile / "cert_override.txt").write_text(_list_exceptions(trusted or {}))
            command = ["firefox-esr", "--headless", "--no-remote", "--profile", str(self._profile)]
            command.append(url)
        self._command = namespace.enter(command)
        self.start()

    def start(self) -> None:
        """After stop(), the browser has the data that its pages have stored."""
        self._process = subprocess.Popen(
            self._command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env={"HOME": str(self._profile), **ENVIRONMENT},
        )

    def stop(self) -> None:
        self._process.send_signal(signal.SIGTERM)
        try:
            self._process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    def close(self) -> None:
        self.stop()
        shutil.rmtree(self._profile, ignore_errors=True)
