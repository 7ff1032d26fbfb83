"""Browsers save what `srpnode send` offers, from one home behind a NAT to another."""

import contextlib
import os
import re
import subprocess
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.support.clients.internet import Internet
from tests.support.clients.pages import poll
from tests.support.lab.fixtures import laboratory
from tests.support.servers.running import SRPNODE, Running, wait_for
from tools.node import web_dir

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("receive")]


@pytest.fixture(scope="module")
def internet(laboratory):
    web_dir()  # the service reads the pages when it starts
    with Internet() as made:
        made.server.set_web(f'[http]\nlisten = "{made.server.address}:3516"')
        made.server.serve_http()
        yield made


@pytest.fixture
def send(internet, tmp_path):
    """Offers a path, always with the same ticket."""
    home = internet.home(f"sender-{len(internet.homes)}").namespace
    words = SRPNODE, "send", "--key-file=key", f"--via=http://{internet.server.address}:3516"
    with contextlib.ExitStack() as stack:
        yield lambda path: stack.enter_context(Running(*home.enter([*words, path]), cwd=tmp_path))


def sees(page, pattern, wait=poll):
    try:
        wait(lambda: re.search(pattern, page.request("text")), pattern)
    finally:
        print(page.request("text"))


def visit(internet, browser, sender, is_local):
    """The test's own web server has the same page, in a frame that the test can operate."""
    page = internet.page(browser, "/tests/visitor.html", is_local)
    link = wait_for(lambda: re.search(r"browser: (\S+?/srp(/\S+))\n", sender.log), "the link")
    with internet.server.namespace.call(build_opener(ProxyHandler({})).open, link[1]) as served:
        assert b"dist/receive.js" in served.read()
    page.request("visit", url=link[2])
    return page


def saved(internet, name):
    folder = internet.programs[-1].downloads
    return wait_for(lambda: [at for at in folder.glob(name) if at.stat().st_size], name)[0]


def test_chromium_saves_a_file_without_rendering_it(internet, send, tmp_path):
    """Over HTTP, Chromium would hold back most other types of file until the user confirms."""
    name, data = "<b>größe.txt", os.urandom(700_000)
    (tmp_path / name).write_bytes(data)
    sender = send(name)
    page = visit(internet, "chromium", sender, is_local=False)
    sees(page, rf"(?s){name}\s+1 file, 700.0 kB.*up to 500.0 MB, in memory")
    assert page.request("audit")["found"] == []
    page.request("click", selector="#save")
    sees(page, f"(?s)Received {name}.*SHA-256 verified")
    assert page.request("audit")["found"] == []
    assert saved(internet, "*größe.txt").read_bytes() == data
    assert sender.finish() == 0
    assert "relayed, SHA-256 verified" in sender.log
    assert "failed" not in sender.log
    page.request("reload")
    sees(page, "Already received")
    assert page.request("audit")["found"] == []


def test_chromium_streams_into_the_file_that_the_user_picks(internet, send, tmp_path):
    text = os.urandom(50_000).hex()
    (tmp_path / "file").write_text(text)
    sender = send("file")
    page = visit(internet, "chromium", sender, is_local=True)
    sees(page, r"1 file, 100.0 kB\s+Save")
    page.request("answerPicker")
    page.request("click", selector="#save")
    sees(page, "SHA-256 verified")
    assert page.request("readPicked") == text
    assert sender.finish() == 0
    sees(visit(internet, "chromium", sender, is_local=True), "Another browser has already received")


@pytest.mark.long
def test_firefox_streams_a_folder_to_disk_across_a_restart_of_the_sender(internet, send, tmp_path):
    (tmp_path / "root/empty").mkdir(parents=True)
    for name, size in {"a": 5, "b": 0, "größe" * 30: 6_000_000, "z": 512}.items():
        (tmp_path / "root" / name).write_bytes(os.urandom(size))
    (tmp_path / "root/link").symlink_to("a")
    first = send("root")
    page = visit(internet, "firefox", first, is_local=True)
    sees(page, r"(?s)root.zip\s+4 files, 6.0 MB.*on disk")
    page.request("click", selector="#save")
    sees(page, "[kM]B of 6.0 MB", wait_for)
    first.terminate()
    second = send("root")
    sees(page, "SHA-256 verified")
    assert second.finish() == 0
    assert "from an earlier attempt" in second.log
    script = 'LC_ALL=C.UTF-8 unzip -q -d in "$0"; diff -r --no-dereference root in/root'
    subprocess.run(["sh", "-ec", script, saved(internet, "root.zip")], cwd=tmp_path, check=True)
