"""The guide's views in real web servers, and in an outage."""

import contextlib
import socket
import sys
import urllib.request

import pytest

from srpnode.sync import connect, create_secret, join
from srpnode.testing import private_server
from tests.support.base.needs import ROOT
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.manual import blocks
from tests.support.servers.running import Running

pytestmark = pytest.mark.full

APP, VIEW = blocks("docs/guide/blocking.md", "python")[:2]
UWSGI = ROOT / "build/uwsgi/usr"
DEBIAN_VENV = ROOT / "build/debian-venv"  # uWSGI embeds Debian's Python


@pytest.fixture(scope="module")
def server():
    with private_server('application = [{name = "hello", history = "1d"}]') as running:
        yield running


@pytest.fixture
def secret(monkeypatch):
    monkeypatch.setenv("SRPNODE_SECRET", made := create_secret())
    return made


@pytest.fixture
def listener(server, secret, tmp_path):
    (tmp_path / "app.py").write_text(APP.replace("http://127.0.0.1:3516", server.url))
    with socket.create_server(("127.0.0.1", 0)) as made:
        yield made


@contextlib.contextmanager
def outage(server):
    server.stop()
    try:
        yield
    finally:
        server.start()


@contextlib.contextmanager
def serving(command, listener, folder):
    with Running(*command, cwd=folder, pass_fds=[listener.fileno()]) as web:
        try:
            yield web
        finally:
            web.terminate()
            assert web.finish() == 0


def post(listener, text):
    url = f"http://127.0.0.1:{listener.getsockname()[1]}/notes"
    urllib.request.urlopen(url, f"text={text}".encode(), DEADLINE_S).close()


def latest(server, secret, name):
    with join(server.url, "hello", secret) as room:
        return room.latest(name, 99)


def test_gunicorn_starts_in_an_outage_and_sends_from_each_worker(
    server, secret, listener, tmp_path
):
    options = "--preload", "--max-requests=1", "--timeout=0", f"--bind=fd://{listener.fileno()}"
    command = sys.executable, "-m", "gunicorn", *options, "--no-control-socket", "app:app"

    with outage(server), serving(command, listener, tmp_path) as web:
        eventually(lambda: "Booting worker" in web.log, "the worker")
        server.start()
        post(listener, "one")
        post(listener, "two")

    one, two = latest(server, secret, "said")
    assert (one.data, two.data) == ({"text": "one"}, {"text": "two"})
    assert one.author != two.author


@pytest.mark.long
@pytest.mark.parametrize("more", ["", "--threads=4", "--lazy-apps", "--py-call-uwsgi-fork-hooks"])
def test_the_workers_of_uwsgi_send(server, secret, listener, tmp_path, more):
    plugin = next(UWSGI.glob("lib/uwsgi/plugins/python3*_plugin.so"))
    command = [UWSGI / "bin/uwsgi-core", "--plugin", plugin, "--virtualenv", DEBIAN_VENV]
    command += ["--module=app:app", f"--http-socket=fd://{listener.fileno()}", "--die-on-term"]
    command += ["--master", "--processes=2", "--enable-threads", *more.split()]

    with serving(command, listener, tmp_path) as web:
        loads = 2 if more == "--lazy-apps" else 1  # a worker that still loads misses its stop
        eventually(lambda: web.log.count(" ready in ") == loads, "the application")
        for text in "abcdef":
            post(listener, text)
        assert "srpnode.sync" not in web.log

    assert [event.data["text"] for event in latest(server, secret, "said")] == list("abcdef")


def test_a_view_returns_in_an_outage_and_the_client_keeps_its_event(server, secret):
    with connect(server.url, "hello") as client:
        exec(VIEW, names := {"client": client})
        with outage(server):
            body, status = names["notify"](secret, "late")

    assert status == 202
    assert [event.id for event in latest(server, secret, "notice")] == [body["id"]]
