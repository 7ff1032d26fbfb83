"""What people see of the commands: the same at any width, on any terminal, and without a node."""

import os
import pty
import re
import subprocess
import sys
from collections.abc import Callable

import pytest

from tests.cli import screens
from tests.support.servers.command import EXECUTABLE, clean_environment, srpnode
from tests.support.servers.node import DEADLINE_S, Node

pytestmark = pytest.mark.full


@pytest.mark.parametrize("width", screens.WIDTHS)
@pytest.mark.parametrize("command", screens.SCREENS)
def test_the_screen_of_each_command(command: str, width: int) -> None:
    """After a change: python -m tests.cli.screens, then look at the difference."""
    assert screens.draw(command, width) == screens.path(command, width).read_text()


@pytest.mark.parametrize("command", screens.SCREENS)
def test_a_window_of_40_columns_shows_whole_words(command: str) -> None:
    lines = screens.draw(command, 40).split("\n")
    assert max(map(len, lines)) <= 40
    assert "…" not in "".join(lines)


def on_terminal(*words: str, **environment: str) -> str:
    """What a command writes to a terminal of 80 columns."""
    terminal, device = pty.openpty()
    process = subprocess.Popen(
        [EXECUTABLE, *words],
        env={**clean_environment(), **environment},
        stdin=device,
        stdout=device,
        stderr=device,
    )
    os.close(device)
    got = b""
    try:
        while piece := os.read(terminal, 65_536):
            got += piece
    except OSError:  # the end of a terminal
        pass
    assert process.wait() == 0
    os.close(terminal)
    return got.decode()


def test_colours_are_for_terminals_that_want_them(node: Node) -> None:
    words = ("peers", "-c", str(node.file))
    green = "\x1b[32mserver"
    assert green in on_terminal(*words, TERM="xterm")
    assert green not in on_terminal(*words, TERM="xterm", NO_COLOR="1")
    assert "\x1b" not in srpnode(*words).stdout


def test_a_terminal_without_utf_8_gets_letters(node: Node) -> None:
    ascii_only = {"PYTHONIOENCODING": "ascii", "NO_COLOR": "1"}
    shown = on_terminal("top", "-n", "1", "-c", str(node.file), **ascii_only)
    assert "............" in shown


def test_a_reader_may_go_away(node: Node) -> None:
    command = f"{EXECUTABLE} status -c {node.file} | true; echo ${{PIPESTATUS[0]}}"
    done = subprocess.run(
        ["bash", "-c", command], capture_output=True, text=True, timeout=DEADLINE_S
    )
    assert (done.stdout, done.stderr) == ("0\n", "")


def test_top_without_a_node_says_so_in_one_line(make_node: Callable[[], Node]) -> None:
    node = make_node()
    node.write()
    done = srpnode("top", "-c", str(node.file))
    assert (done.returncode, done.stdout) == (1, "")
    assert re.fullmatch(r".*: no srpnode is running there; start it, .*\n", done.stderr)


def test_the_node_loads_no_large_unused_package(make_node: Callable[[], Node]) -> None:
    node = make_node()
    node.write()
    node.start(environment={"PYTHONPROFILEIMPORTTIME": "1"})
    loaded = {line.rpartition("|")[2].strip() for line in node.lines if "import time:" in line}
    assert "srpnode.daemon.main_loop" in loaded
    assert "rich" not in loaded
    assert "asyncio" not in loaded
    assert "pyroute2" not in loaded  # because it is bound to loopback


def test_only_a_snapshot_of_the_addresses_loads_pyroute2() -> None:
    modules = "srpnode.gateway.service, srpnode.service.process, srpnode.cli.status"
    check = "from srpnode.cli.main import main; main(['check', '-c', '/dev/null'])"
    program = f"import sys, {modules}; {check}; sys.exit('pyroute2' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True, timeout=DEADLINE_S)
