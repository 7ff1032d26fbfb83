"""The README's programs for Python and Socket."""

import contextlib
import subprocess
import sys

import pytest

from srpnode import create_secret
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.manual import ROOT, blocks, talking
from tests.support.clients.socket_runtime import PAGE
from tests.support.lab.namespaces import Namespaces
from tests.support.servers.command import EXECUTABLE, clean_environment

pytestmark = pytest.mark.full


@contextlib.contextmanager
def serving(namespace, folder):
    """The last command of `make run`, without the build before it."""
    command = namespace.enter([EXECUTABLE, "run", "--web", "-c", ROOT / "examples/node.toml"])
    with subprocess.Popen(command, cwd=folder, env=clean_environment()) as server:
        try:
            eventually((folder / ".srpnode/http.json").exists, "the HTTP service")
            yield
        finally:
            server.terminate()
            server.wait(DEADLINE_S)


def wait_until_heard(speaker, listeners, line):
    """A broadcast reaches only those who are there, so the speaker repeats it as a user would."""

    def is_heard():
        speaker.type(line)
        return all(listener.find(line) for listener in listeners)

    eventually(is_heard, line, nap_s=0.5)


@needs.root("a network namespace for the ports of `make run`")
def test_python_programs_meet_and_go_on_without_the_server(tmp_path):
    (code,) = blocks("README.md", "python")
    with Namespaces() as namespaces, contextlib.ExitStack() as stack:
        machine = namespaces.add("machine")
        command = machine.enter(
            ["env", f"SRPNODE_SECRET={create_secret()}", sys.executable, "-uc", code]
        )
        with serving(machine, tmp_path):
            programs = [stack.enter_context(talking(command)) for _ in range(3)]
            for number, program in enumerate(programs):
                wait_until_heard(program, {*programs} - {program}, f"hello from {number}")

        programs[0].type("still here")

        programs[1].wait_for("still here")
        programs[2].wait_for("still here")


@needs.root("a network namespace for the ports of `make run`")
def test_the_python_program_ends_quietly_at_the_end_of_its_input(tmp_path):
    (code,) = blocks("README.md", "python")
    with Namespaces() as namespaces:
        machine = namespaces.add("machine")
        command = machine.enter(
            ["env", f"SRPNODE_SECRET={create_secret()}", sys.executable, "-c", code]
        )
        with serving(machine, tmp_path):
            done = subprocess.run(
                command, input=b"bye\n", capture_output=True, timeout=DEADLINE_S, check=False
            )

    assert (done.returncode, done.stderr) == (0, b"")


def test_the_lines_for_socket_are_the_tested_ones():
    assert blocks("README.md", "js") == blocks(PAGE, "js", "Move an existing program")
