"""URLs in Python, Node.js, `srpnode nat` and `srpnode doctor`, with the usual mistakes."""

import asyncio
import contextlib
import json
import re
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from srpnode import ServiceError, network
from tests.support.base.ports import free_port
from tests.support.base.waiting import EXPIRING_S
from tests.support.servers.node import DEADLINE_S
from tests.support.servers.proxies import running
from tests.support.servers.site import Site
from tests.support.servers.sut import executable
from tools.node import node, web_dir

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("url-clients")]

RESPONSES = {
    "html": (200, "<!doctype html>", "content", "HTML"),
    "missing": (404, "", "status", "404"),
    "moved": (301, "", "status", "redirects"),
    "huge": (200, json.dumps({"version": 1, "peers": ["127.0.0.1"] * 9999}), "content", "content"),
    "newer": (200, '{"version": 2}', "content", "upgrade"),
    "invalid": (200, '{"version": 1, "peers": [5]}', "content", "invalid entry"),
    "denied": (403, '{"error": "denied", "message": "ask us"}', "denied", "ask us"),
    "escape": (403, '{"error": "x", "message": "\\u001b[2J"}', "status", "403"),
}


class WrongSite(BaseHTTPRequestHandler):
    def do_GET(self):
        status, body, *_ = RESPONSES[self.path.split("/")[1]]
        with contextlib.suppress(ConnectionError):
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(body.encode())


@pytest.fixture(scope="module")
def wrong_site():
    with ThreadingHTTPServer(("127.0.0.1", 0), WrongSite) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def site():
    with Site(busy="busy") as started:
        yield started


def python(peers, state=None, timeout_s=DEADLINE_S):
    async def connect():
        options = {"peers": peers, "state": state, "timeout_s": timeout_s}
        async with await network(cluster_id=bytes(32), **options) as net:
            await net.ready()
            return net.transport, ""

    try:
        return asyncio.run(connect())
    except ServiceError as error:
        return error.code, str(error)


def nodejs(*arguments):
    return run(node(), web_dir() / "tests/connect.js", *arguments)


def run(*command):
    done = subprocess.run(command, capture_output=True, timeout=2 * DEADLINE_S, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


both = pytest.mark.parametrize("connect", [python, nodejs])


@both
@pytest.mark.parametrize("case", RESPONSES)
def test_a_wrong_response_gives_a_typed_error_with_its_cause(wrong_site, connect, case):
    code, text = connect(f"{wrong_site}/{case}")

    assert code == RESPONSES[case][2]
    assert RESPONSES[case][3] in text


@both
def test_an_untrusted_certificate_is_refused(site, connect):
    with running("nginx", site.port) as front:
        code, text = connect(front.url)

    assert code == "certificate"
    assert "signed" in text.lower()


def test_a_dead_proxy_is_named_without_its_password(monkeypatch):
    monkeypatch.setenv("https_proxy", f"http://user:secret@127.0.0.1:{free_port()}")

    results = nodejs("https://node.invalid"), python("https://node.invalid", timeout_s=EXPIRING_S)

    assert [code for code, _ in results] == ["proxy", "proxy"]
    assert "secret" not in str(results)


@both
def test_a_peer_with_state_starts_while_its_url_is_down(site, connect, tmp_path):
    connect(site.url, tmp_path)
    site.service.end()
    try:
        transport, _ = connect(site.url, tmp_path)
    finally:
        site.service.start()

    assert transport == "udp"


@pytest.mark.parametrize(
    ("without", "state", "cause"),
    [
        ((), "fine", ""),
        (("Upgrade",), "bad", "Upgrade"),
    ],
)
def test_nat_and_doctor_test_the_reverse_proxy(site, monkeypatch, without, state, cause):
    with running("nginx", site.port, without=without) as front:
        monkeypatch.setenv("SSL_CERT_FILE", str(front.certificate))
        report = run(executable(), "nat", "--json", "--via", front.url)
        findings = run(executable(), "doctor", "--json", "-c", site.node.file, "--via", front.url)

    (finding,) = (each for each in findings if each["check"] == "URL")
    assert (finding["state"], report["udp"], report["websocket"]) == (state, True, not cause)
    assert cause in finding["text"]
    assert cause in (report["nodes"][-1]["problem"] or "")


def test_nat_and_doctor_name_a_reverse_proxy_that_is_not_trusted(site, monkeypatch):
    def from_elsewhere(snippet):
        return snippet.replace("proxy_pass", "proxy_bind 127.0.7.1; proxy_pass")

    with running("nginx", site.port, edit=from_elsewhere) as front:
        monkeypatch.setenv("SSL_CERT_FILE", str(front.certificate))
        report = run(executable(), "nat", "--json", "--via", front.url)
        findings = run(executable(), "doctor", "--json", "-c", site.node.file, "--via", front.url)

    (finding,) = (each for each in findings if each["check"] == "URL")
    assert (finding["state"], finding["text"]) == ("warning", report["warnings"][-1])
    assert re.search(r"127\.0\.7\.1.*http\.trusted_proxies", finding["text"])


def test_doctor_tests_the_local_service_by_default(site):
    findings = run(executable(), "doctor", "--json", "-c", site.node.file)

    assert [each["state"] for each in findings if each["check"] == "HTTP service"] == ["fine"]
