"""The HTTP service behind real proxies, certificates and names, and as the wheel installs it."""

import asyncio
import gzip
import json
import re
import shutil
import ssl
import subprocess
import sys
from http.client import HTTPSConnection
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest

from srpnode import parse
from srpnode.core.logwire import LogError
from srpnode.peer.transport import netcheck, web
from tests.support.base.coroutines import asynchronous
from tests.support.servers import proxies
from tests.support.servers.site import Site
from tests.support.wire.log_client import Client

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("surroundings")]
ROOT = Path(__file__).parents[2]
BALANCER, CLIENT = "127.0.8.1", "198.51.100.7"


@pytest.fixture(scope="module")
def site():
    lines = '[history]\nhosts = ["Bücher.test"]', '[[application]]\nname = "chat"\nhistory = "1d"'
    trusted = {"trusted_proxies": ["127.0.0.1", BALANCER, "10.0.0.0/24"]}
    with Site(*lines, http=trusted, gateway=False) as running:
        yield running


@pytest.mark.parametrize("path", ["/srp/srpnode.js", "/srp/peers"])
def test_the_cookies_of_single_sign_on_pass(site, path):
    cookies = "; ".join(f"session{number}={'a' * 3000}" for number in range(10))
    assert site.get(path, {"Cookie": cookies}).status == 200


def test_the_manuals_caddy_passes_on_the_client_behind_a_load_balancer(site):
    manual = (ROOT / "docs/reference/deployment.md").read_text()
    block = re.search(r"reverse_proxy [^{\n]*(\{.*?\})", manual, re.S)[1]
    block = block.replace("10.0.0.0/24", BALANCER)
    with proxies.running(
        "caddy", site.port, edit=lambda text: text.replace(f":{site.port}", f":{site.port} {block}")
    ) as front:
        context = ssl.create_default_context(cafile=front.certificate)
        client = HTTPSConnection(
            "localhost", front.port, source_address=(BALANCER, 0), context=context
        )
        client.request("GET", "/srp/peers", headers={"X-Forwarded-For": CLIENT})
        assert json.load(client.getresponse())["client"] == CLIENT
        client.close()


def test_caddy_compresses_the_operators_own_pages(site, tmp_path):
    script = b"console.log('a bundle')\n" * 1000
    (tmp_path / "index.js").write_bytes(script)
    with proxies.running(
        "caddy", site.port, edit=lambda text: text.replace("/var/www/srpnode", str(tmp_path))
    ) as front:
        context = ssl.create_default_context(cafile=front.certificate)
        client = HTTPSConnection("localhost", front.port, context=context)
        client.request("GET", "/index.js", headers={"Accept-Encoding": "gzip"})
        assert gzip.decompress(client.getresponse().read()) == script
        client.close()


def test_a_client_with_the_address_of_a_trusted_proxy_causes_warnings(site):
    passed_on = site.get("/srp/peers", {"X-Forwarded-For": f"{CLIENT}, 10.0.0.5"})
    replaced = site.get("/srp/peers", {"X-Forwarded-For": "10.0.0.5"})

    services = (
        SimpleNamespace(url=site.url, listing=json.loads(at.body)) for at in (passed_on, replaced)
    )
    silent, warning = map(netcheck.explain_hidden_clients, services)
    assert (silent, "trusted_proxies" in warning) == (None, True)
    site.service.wait_for("that of the trusted proxy 10.0.0.5")


def test_a_plain_authority_passes_where_python_verifies_strictly(site, tmp_path, monkeypatch):
    """Python 3.13 sets this flag by default."""

    def strict(*arguments, create=ssl.create_default_context, **keys):
        context = create(*arguments, **keys)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for rest in (
        "-subj /CN=ca -keyout ca.key -out ca.pem",
        "-subj /CN=test -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key "
        "-addext subjectAltName=IP:127.0.0.1",
    ):
        subprocess.run(f"{request} {rest}".split(), cwd=tmp_path, check=True, capture_output=True)
    monkeypatch.setattr(ssl, "create_default_context", strict)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    monkeypatch.setattr(
        proxies,
        "_make_certificate",
        lambda to, _: shutil.copytree(tmp_path, to, dirs_exist_ok=True),
    )
    with proxies.running("nginx", site.port) as front:
        with pytest.raises(ssl.SSLCertVerificationError):
            HTTPSConnection("127.0.0.1", front.port, context=strict()).connect()
        assert asyncio.run(web.get(front.url, "/srp/peers"))["version"] == 1


@asynchronous
async def test_history_hosts_matches_every_spelling_of_a_name(site):
    async with aiohttp.ClientSession() as session:
        for host in ("bücher.test", "xn--bcher-kva.test", "bu\u0308cher.test."):
            await (await Client.connect(session, site.url, "chat", host)).socket.close()
        with pytest.raises(LogError, match=r"history\.hosts"):
            await Client.connect(session, site.url, "chat", "bucher.test")


@pytest.mark.parametrize(
    ("text", "spelling"), [("Faß.de", "xn--fa-hia.de"), ("2001:DB8:0::1", "2001:db8::1")]
)
def test_a_host_is_spelled_as_browsers_spell_it(text, spelling):
    assert parse.ascii_host(text) == spelling


def test_no_text_advises_installing_our_name_from_a_registry():
    pattern = re.compile(r"(pipx?|npm) install ['\"`]?srpnode\b(?!-\*)|srpnode\[\w+\]")
    files = [
        *ROOT.glob("srpnode/**/*.py"),
        *ROOT.glob("docs/*/*.md"),
        *ROOT.glob("web/src/**/*.js"),
    ]
    assert [str(file) for file in files if pattern.search(file.read_text())] == []


def test_a_build_on_windows_says_where_to_get_the_wheel():
    script = "import runpy, sys, multiprocessing, shutil, subprocess; sys.platform = 'win32'; "
    command = [sys.executable, "-c", script + "runpy.run_path('setup.py')"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert (done.returncode, "make windows-wheel" in done.stderr) == (1, True)
    assert "Traceback" not in done.stderr
