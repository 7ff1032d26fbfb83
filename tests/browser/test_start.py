"""The pages of the HTTP service, with only loopback and under a path of a reverse proxy."""

import contextlib
import re
import signal
import socket
from types import SimpleNamespace

import pytest

from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.pages import PARTNER, Browser, WebServer, poll
from tests.support.lab.fixtures import laboratory
from tests.support.servers.proxies import running
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

__all__ = ["laboratory"]

HERE = SimpleNamespace(enter=list, socket=socket.socket)  # the namespace of the test's process
PHONE_HEIGHT_PX = 640
ONLY_CHAT = """[access]
only_applications = true
[[application]]
name = "chat"
cluster = "srpnode chat"
"""
TOKENS = "[access]\nrequire_token = true\n"
HELLO = """[[application]]
name = "hello"
history = "30d"
"""


@pytest.fixture
def site(laboratory, config):
    with Site(config) as running_site:
        yield running_site


@pytest.fixture
def visitors(site, browsers):
    """The node's URL, and a page in each browser. The proxy gives page and service one origin."""

    def under_a_path(snippet):
        moved = snippet.replace("location /srp/", "location /node/srp/")
        moved = moved.replace(f":{site.port};", f":{site.port}/srp/;")
        # Under /gone, the server disappears as soon as the page has loaded.
        gone = moved.replace("location /node/", "location /gone/")
        gone += " location ~ ^/gone/srp/(peers|tunnel|dist) { return 444; }"
        return f"{moved} {gone} location / {{ proxy_pass {driver.origin}; }}"

    with contextlib.ExitStack() as stack:
        driver = stack.enter_context(WebServer(HERE, "127.0.39.1", list, port=0))
        front = stack.enter_context(running("nginx", site.port, edit=under_a_path))
        trusted = {front.url.removeprefix("https://"): front.certificate}
        pages = [driver.page(name) for name in ("alice", "bob")[: len(browsers)]]
        for page, kind in zip(pages, browsers, strict=True):
            url = f"{front.url}/tests/visitor.html?name={page.name}"
            stack.callback(Browser(kind, HERE, url, "", trusted).close)
        for page in pages:
            page.wait(lambda at=page: at.events(at.name, "loaded"), lambda: "a page", DEADLINE_S)
        yield f"{front.url}/node", pages


def see(page, text):
    poll(lambda: text in page.request("text"), text)


@pytest.mark.parametrize(("config", "browsers"), [(ONLY_CHAT, ["chromium", PARTNER])], ids=["chat"])
def test_the_start_page_connects_two_tabs_chat_and_a_refused_page_says_why(visitors):
    url, (alice, bob) = visitors

    alice.request("visit", url=f"{url}/srp/", **{"as": ""})
    bob.request("visit", url=f"{url}/srp/examples/chat.html#100%", **{"as": "bob"})
    see(alice, "connected by")
    see(alice, "off for hello")
    assert (
        alice.request("property", selector="#checks li:last-child b", name="innerText") == "limited"
    )
    assert "`" not in alice.request("text")
    assert alice.request("property", selector="#chat", name="href").endswith("/chat.html")
    assert alice.request("property", selector="main", name="scrollHeight") <= 2 * PHONE_HEIGHT_PX
    for number in (1, 2, 3):
        alice.request("click", selector=f"details:nth-of-type({number}) summary")
    see(alice, f"const peers = '{url}'")
    see(alice, f"{url}/srp/srpnode.tgz")
    see(alice, f"await join('{url}', 'hello'")
    see(alice, f'with join("{url}", "hello"')
    assert "failed" not in alice.request("text")
    assert alice.request("audit")["found"] == []
    alice.request("click", selector="a[href*=tutorial]")
    see(alice, "Install the server")
    alice.request(
        "visit", url=f"{url}/srp/examples/manual.html#docs/internals/paths.md:", **{"as": ""}
    )
    see(alice, "Browser mesh")
    assert alice.request("audit")["found"] == []

    alice.request("visit", url=f"{url}/srp/examples/chat.html#100%25", **{"as": "alice"})
    see(alice, "bob is here")
    see(alice, "no history for “srpnode chat”")
    alice.request("type", selector="#say input", text="good morning")
    see(bob, "good morning")

    alice.request("visit", url=f"{url}/srp/examples/files.html#lobby", **{"as": "alice"})
    see(alice, "does not serve this cluster")


@pytest.mark.parametrize("browsers", [["chromium"]], ids=["chromium"])
@pytest.mark.parametrize(
    ("config", "history"),
    [(HELLO, "on for hello"), (TOKENS + HELLO, "not checked without a token")],
    ids=["open", "tokens"],
)
def test_the_server_of_the_tutorial_raises_no_alarm(visitors, history):
    url, (alice,) = visitors

    alice.request("visit", url=f"{url}/srp/", **{"as": ""})

    see(alice, history)
    poll(lambda: "checking" not in alice.request("text"), "all checks")
    assert alice.request("property", selector="#checks .alarm", name="innerText") == ""


def run_checks(page, url):
    """The text of each row, by its title."""
    page.request("discard")
    page.request("visit", url=f"{url}/srp/", **{"as": ""})
    see(page, "History")

    def read(selector):
        return page.request("property", selector=selector, name="innerText")

    poll(lambda: "checking" not in read("#checks"), "all checks")
    rows = [read(f"#checks li:nth-child({number})") for number in (1, 2, 3, 4)]
    return {row.split()[0]: row for row in rows}


@pytest.mark.parametrize(("config", "browsers"), [(HELLO, ["chromium"])], ids=["chromium"])
def test_the_check_names_the_part_that_has_stopped(site, visitors):
    url, (alice,) = visitors

    rows = run_checks(alice, url.replace("/node", "/gone"))
    assert [title for title, row in rows.items() if "cannot reach" not in row] == []

    site.node.process.send_signal(signal.SIGSTOP)
    try:
        rows = run_checks(alice, url)
    finally:
        site.node.process.send_signal(signal.SIGCONT)
    assert re.search(r"srpnode ping [\d.]+:\d+", rows["Node"])

    site.gateway.process.send_signal(signal.SIGSTOP)
    try:
        rows = run_checks(alice, url)
    finally:
        site.gateway.process.send_signal(signal.SIGCONT)
    assert "the gateway is not running" in rows["WebSocket"]
    assert "not checked without a connection" in rows["History"]

    site.gateway.end()
    rows = run_checks(alice, url)
    assert "the gateway is not running" in rows["WebSocket"]
    assert "the gateway is not running" in rows["Node"]
