"""The commands in pipes of lines, and beside join()."""

import asyncio
import pty
import subprocess

import pytest

import srpnode
from srpnode.cli import pipe
from srpnode.cli.main import parse_words
from srpnode.errors import OperatorError
from srpnode.sync import join
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.site import Site
from tests.support.servers.sut import executable

PUBLISH = ["publish", "log", "--cluster=chat"]


async def split(*chunks):
    async def read():
        for chunk in chunks:
            yield chunk

    return [payload async for payload, _ in pipe.split_lines(read())]


def test_lines_end_anywhere_in_the_chunks():
    assert asyncio.run(split(b"a\r", b"\n\nb", b"c\n\xff")) == [b"a", b"", b"bc", b"\xff"]


def test_an_endless_line_is_refused():
    with pytest.raises(OperatorError, match="omit --lines"):
        asyncio.run(split(bytes(9_000_000)))


def test_an_argument_overrides_the_secret_of_the_environment(monkeypatch):
    monkeypatch.setenv("SRPNODE_SECRET", "hidden")

    assert parse_words(PUBLISH).subcluster == "hidden"
    assert parse_words([*PUBLISH, "--subcluster="]).subcluster == ""


def test_a_missing_secret_names_the_variable(monkeypatch, capsys):
    monkeypatch.setenv("SRPNODE_SECRET", "")

    with pytest.raises(SystemExit, match="2"):
        parse_words(PUBLISH)
    assert "set SRPNODE_SECRET" in capsys.readouterr().err


@pytest.mark.full
def test_the_commands_share_events_and_the_fingerprint_with_join(monkeypatch):
    secret = srpnode.create_secret()
    monkeypatch.setenv("SRPNODE_SECRET", secret)
    screen, terminal = pty.openpty()
    with (
        Site("[[application]]", 'name = "chat"', 'history = "7d"', gateway=False) as site,
        join(site.url, "chat", secret) as room,
        open(screen, "rb", 0) as shown,
        open(terminal, "wb") as errors,
    ):
        words = ["log", "--lines", "--cluster=chat", f"--via={site.url}", f"--timeout={DEADLINE_S}"]
        publish = [executable(), "publish", *words]
        with subprocess.Popen(publish, 0, stdin=subprocess.PIPE, stderr=errors) as publishing:
            publishing.stdin.write(b'text\n{"n": 1}\n')
            eventually(lambda: len(room.latest("log", 2)) == 2, "both lines of the open pipe")
        data = [event.data for event in room.latest("log", 2)]
        room.send("log", {"n": 2})
        output = subprocess.check_output([executable(), "listen", "-n3", *words], stderr=errors)

        assert (publishing.returncode, data) == (0, ["text", {"n": 1}])
        assert sorted(output.splitlines()) == [b"text", b'{"n": 1}', b'{"n":2}']
        assert shown.read(4096).decode().count(room.fingerprint) == 2
