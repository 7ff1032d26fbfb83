"""The library leaves other packages alone, and what needs Linux says so."""

import subprocess
import sys

import pytest

from tests.support.base.needs import ROOT

# The standard library has to be imported while it still sees the real system.
ELSEWHERE = "import asyncio, ctypes, ifaddr, shutil, sys, uuid; sys.platform = '{}'\n"
LINUX_ONLY = ("net.driver", "net.loop", "net.netlink", "net.linux", "quic.engine")


def run(program):
    command = [sys.executable, "-c", program]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True)


def test_the_client_reads_its_addresses_without_pyroute2():
    done = run(
        "import sys; sys.modules['pyroute2'] = None\n"
        "from srpnode import network\n"
        "from srpnode.net.system import system\n"
        "assert system.read_addresses() and sys.modules['pyroute2'] is None"
    )
    assert done.returncode == 0, done.stderr


def test_the_library_loads_no_part_for_linux_elsewhere():
    done = run(ELSEWHERE.format("darwin") + "from srpnode import *\nprint(*sys.modules)")
    assert "srpnode.net.portable.driver" in done.stdout.split(), done.stderr
    assert not {f"srpnode.{name}" for name in LINUX_ONLY} & set(done.stdout.split())


@pytest.mark.parametrize("module", ["srpnode.testing", "srpnode.transfer"])
def test_a_module_for_linux_says_so(module):
    done = run(ELSEWHERE.format("darwin") + f"import {module}")
    assert f"{module} runs only on Linux" in done.stderr.splitlines()[-1]


@pytest.mark.parametrize("words", [["run"], ["receive", "TICKET"]])
def test_a_command_says_in_one_sentence_that_it_needs_linux(words):
    program = f"from srpnode.cli.main import main; sys.exit(main({words}))"
    done = run(ELSEWHERE.format("win32") + program)
    (sentence,) = done.stderr.splitlines()
    assert (done.returncode, "runs only on Linux" in sentence) == (1, True)


def test_macos_builds_only_the_extensions_of_the_client():
    done = run(
        "import runpy, sys, multiprocessing, setuptools.command.build_ext, Cython.Build\n"
        "sys.platform = 'darwin'\n"
        "Cython.Build.cythonize = lambda wanted, **_: wanted\n"
        "setuptools.setup = lambda ext_modules, **_: print(*(each.name for each in ext_modules))\n"
        "runpy.run_path('setup.py')"
    )
    built = {name.removeprefix("srpnode.") for name in done.stdout.split()}
    assert built == {"core.codec", "core.node", "net.stepper", "peer.frames"}, done.stderr
