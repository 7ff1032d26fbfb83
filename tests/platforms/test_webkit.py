"""Pages in WebKitGTK, which has the engine of Safari but no WebRTC."""

import asyncio
import json
import sysconfig
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from srpnode import network
from tests.platforms.restart import run_once
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.desktop import Desktop
from tests.support.clients.internet import CLUSTER, Internet
from tests.support.clients.pages import WebServer, poll
from tests.support.clients.visiting import sees, visit
from tests.support.lab.fixtures import laboratory
from tests.support.lab.link import OUTAGE

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, pytest.mark.xdist_group("webkit")]

BROWSER = Path("/usr/lib", sysconfig.get_config_var("MULTIARCH"), "webkit2gtk-4.1/MiniBrowser")
# Without resets, the connections from an old address fall silent, as they do on a phone.
NO_RESETS = """table inet silence { chain input {
    type filter hook input priority 0; tcp flags & rst == rst drop
}; }
"""


class Phone:
    """A machine behind a NAT. Its pages come over loopback, so a test can drive them offline."""

    def __init__(self, internet, folder):
        self._namespace = internet.home(folder.name).namespace
        self._folder = folder
        self._web = WebServer(self._namespace, "127.0.0.1", lambda: internet.url)
        self.site = internet.homes[folder.name]
        self.browser = None

    def start(self, **variables):
        """Starts the browser, or kills it and starts it again. Returns its page."""
        if self.browser:
            self.browser.close()
        page = self._web.page(f"webkit-{len(self._web.pages)}")
        url = f"{self._web.origin}/tests/visitor.html?name={page.name}"
        self.browser = Desktop(self._namespace, self._folder, [BROWSER, url], **variables)
        poll(lambda: page.events(page.name, "loaded"), url)
        return page

    def close(self):
        self.browser.close()
        self._web.server_close()


@pytest.fixture(scope="module")
def internet(laboratory):
    if not BROWSER.exists():
        pytest.skip("WebKitGTK is missing: make platforms")
    with Internet() as made:
        made.url = made.server.keep_history(CLUSTER, "hello", "srpnode chat", "srpnode messenger")
        yield made


@pytest.fixture
def phone(internet, tmp_path):
    with closing(Phone(internet, tmp_path)) as made:
        yield made


def open_desk(page, **options):
    visit(page, "/tests/desk.html")
    sees(page, "desk")
    do = partial(page.request, "desk", tab="tab")
    do(action="open", **options)
    return do


def test_a_page_does_the_main_job(internet, phone, tmp_path):
    partner = internet.home("partner").namespace
    start_partner = partial(network, peers=internet.url, timeout_s=DEADLINE_S)

    def run_page(run):
        page = phone.start()

        def do_job():
            visit(page, f"/tests/mainjob.html?{run}")
            report = json.loads(sees(page, "}"))
            assert "error" not in report
            return report

        job = run_once(start_partner, partial(asyncio.to_thread, do_job), tmp_path, run)
        return partner.call(asyncio.run, job)

    first = run_page("first")
    internet.server.kill()
    internet.server.start()
    again = run_page("again")

    assert (again["peerId"], again["transport"]) == (first["peerId"], "websocket")


def test_the_state_outlives_the_network_process(internet, phone):
    page = phone.start()
    options = {"title": "outlives", "peers": internet.url, "state": "notes"}
    do = open_desk(page, **options)
    poll(lambda: do(action="look")["synced"], "the document")

    for word in ("one ", "two "):
        phone.browser.end_network_process()
        do(action="type", text=word)
        do(action="flush")
    with phone.site.uplink.changed(OUTAGE):
        do(action="type", text="three")
        do(action="close")
        do = open_desk(page, **options)

    poll(lambda: do(action="look")["text"] == "one two three", "the stored word")


def test_lines_flow_after_each_change_of_network(phone):
    phone.site.hosts[0].namespace.nft(NO_RESETS)
    page = phone.start()
    visit(page, "/examples/chat.html", "alice")
    sees(page, "nobody else")

    for number in range(4):
        phone.site.change_address()
        page.request("type", selector="#say input", text=f"line {number}")

        sees(page, f"line {number}")
        poll(lambda: not page.request("has", selector=".unsent"), "the confirmation")


def test_the_examples_explain_lockdown_mode(phone):
    page = phone.start(JSC_useWasm="0")

    for name in ("chat.html", "editor.html", "editor.html?protected", "messenger.html", "host/"):
        visit(page, f"/examples/{name}")
        sees(page, "Lockdown Mode")
