"""Caddy and nginx with the shipped snippets, and tinyproxy. `make proxies` fetches them."""

import contextlib
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.base.ports import free_port
from tests.support.base.waiting import eventually

ROOT = Path(__file__).parents[3]
PATH = f"{ROOT}/build/proxies/usr/bin:{ROOT}/build/proxies/usr/sbin:/usr/bin:/usr/sbin"


class Proxy(NamedTuple):
    url: str
    port: int
    certificate: Path  # self-signed; for reverse proxies


def _caddy(host, port, snippet):
    """Without automatic HTTPS, Caddy contacts no certificate authority."""
    options = "{\nadmin off\nauto_https off\nocsp_stapling off\n}\n"
    site = f"https://:{port} {{\nbind {host}\ntls cert.pem key.pem"
    text = options + snippet("Caddyfile").replace("node.example.org {", site)
    return text, "run --adapter caddyfile --config proxy.conf"


def _nginx(host, port, snippet):
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = " ".join(f"{kind}_temp_path {kind};" for kind in kinds)
    text = f"""daemon off; master_process off; pid nginx.pid; events {{}}
        http {{ access_log off; {paths}
        server {{ listen {host}:{port} ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem;
        {snippet("nginx.conf")} }} }}"""
    return text, "-p . -e stderr -c proxy.conf"


def _tinyproxy(host, port, _snippet):
    """With Bind, its connections survive the loss of another address of the machine."""
    text = f"Listen {host}\nBind {host}\nPort {port}\nTimeout 600\nMaxClients 100\n"
    return text, "-d -c proxy.conf"


KINDS = {"caddy": _caddy, "nginx": _nginx, "tinyproxy": _tinyproxy}


@contextlib.contextmanager
def running(kind, upstream=3516, *, without=(), edit=str, host="127.0.0.1", namespace=None):
    """Runs a proxy. `without` drops lines of the snippet, and `edit` rewrites the rest.

    `upstream` is the service's port; for tinyproxy it may list the only ports that CONNECT reaches.
    """

    def snippet(name):
        lines = (ROOT / "conf" / name).read_text().replace(":3516", f":{upstream}").split("\n")
        return edit("\n".join(at for at in lines if not any(word in at for word in without)))

    def listens():
        assert process.poll() is None, Path(folder, "log").read_text()
        with (namespace or socket).socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
            return probe.connect_ex((host, port)) == 0

    port = free_port()
    text, arguments = KINDS[kind](host, port, snippet)
    if isinstance(upstream, list):
        text += "".join(f"ConnectPort {each}\n" for each in upstream)
    command = [shutil.which(kind, path=PATH), *arguments.split()]
    if not command[0]:
        pytest.skip(f"{kind} is missing: make proxies")
    with tempfile.TemporaryDirectory() as folder, Path(folder, "log").open("w") as log:
        Path(folder, "proxy.conf").write_text(text)
        _make_certificate(folder, host)
        command = namespace.enter(command) if namespace else command
        environment = {"HOME": folder, "PATH": PATH}
        with subprocess.Popen(
            command, cwd=folder, env=environment, stdout=log, stderr=log
        ) as process:
            try:
                eventually(listens, f"{kind} listens")
                scheme = "http" if kind == "tinyproxy" else "https"
                yield Proxy(f"{scheme}://{host}:{port}", port, Path(folder, "cert.pem"))
            finally:
                process.kill()


def _make_certificate(folder, host):
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test "
        f"-keyout key.pem -out cert.pem -addext subjectAltName=DNS:localhost,DNS:node.test,IP:{host}"
    )
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
