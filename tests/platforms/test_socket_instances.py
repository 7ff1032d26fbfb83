"""What socket-runtime.md says about two members on one computer, in the real runtime."""

import contextlib
from pathlib import Path

import pytest

from tests.support.base.waiting import eventually
from tests.support.clients.desktop import Desktop
from tests.support.clients.internet import Internet
from tests.support.clients.socket_runtime import (
    FIRST_PROGRAM,
    IDENTIFIER,
    build,
    fill_in_sample,
    needs_runtime,
    running,
)
from tests.support.lab.fixtures import laboratory

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]

OPEN_SECOND_WINDOW = """
const { index } = globalThis.__args
peer.on('#ready', () => console.log(`window ${index} is ready`))
peer.on('#error', error => console.log(`window ${index}: ${error.message}`))
const { createWindow } = await import('socket:application')
if (index === 0) await createWindow({ index: 1, path: 'index.html' })
"""


def test_two_builds_with_their_own_identifiers_greet_each_other(laboratory, tmp_path):
    """Both run on one desktop, with one home folder."""
    with Internet(link=None) as internet, contextlib.ExitStack() as stack:
        home = internet.home("runtime").namespace
        source = fill_in_sample(internet.server.entries[0]["address"], FIRST_PROGRAM)
        executables = []
        for name in "one", "two":
            (tmp_path / name).mkdir()
            executables.append(build(home, tmp_path / name, source, False, IDENTIFIER + name))
            stack.callback(Path(f"/tmp/{IDENTIFIER}{name}.lock").unlink, missing_ok=True)

        desktop = Desktop(home, tmp_path, ["sh", "-c", '"$0" & "$1"', *executables])
        stack.callback(desktop.close)

        eventually(lambda: desktop.output.count("a member said hello") == 2, "both greetings")


def test_a_second_window_is_told_that_it_has_no_udp(laboratory, tmp_path):
    with Internet(link=None) as internet:
        home = internet.home("runtime").namespace
        source = fill_in_sample(internet.server.entries[0]["address"]) + OPEN_SECOND_WINDOW

        with running(home, tmp_path, source) as application:
            eventually(lambda: "window 1" in application.output, "the second window")

            assert "window 0 is ready" in application.output
            assert "window 1: " in application.output
            assert "gives UDP only to its first window" in application.output
