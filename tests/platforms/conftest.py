"""A Windows Python in Wine, with the wheel installed. `make platforms` prepares its files."""

import os
import subprocess

import pytest

from tests.platforms.wine import (
    WINDOWS,
    WINDOWS_PYTHON,
    require,
)
from tests.support.base.needs import ROOT

WINE = {
    "WINEPREFIX": str(WINDOWS / "wine"),
    "WINEDEBUG": "-all",
    "WINEDLLOVERRIDES": "mscoree,mshtml=",  # or Wine offers to download .NET and a browser
}


def stop_wine():
    """Wine's server opens all sockets, so each network namespace needs a new one."""
    for option in ("--kill", "--wait"):
        subprocess.run(["wineserver", option], env=os.environ | WINE)


@pytest.fixture(scope="session")
def windows_packages(tmp_path_factory):
    """The folder into which pip for Windows has installed the wheel and its dependencies."""
    wheelhouse = WINDOWS / "wheelhouse"
    require(wheelhouse)
    (wheel,) = ROOT.glob("dist/windows/*.whl")
    (pip,) = wheelhouse.glob("pip-*.whl")
    packages = tmp_path_factory.mktemp("packages")
    options = ["--no-index", "--no-compile", "--find-links", wheelhouse, "--target", packages]
    install = [*WINDOWS_PYTHON, pip / "pip", "install", *options, f"{wheel}[lan]"]
    done = subprocess.run(install, env=os.environ | WINE, input="", capture_output=True, text=True)
    stop_wine()
    assert done.returncode == 0, done.stdout + done.stderr
    return packages


@pytest.fixture
def wine(windows_packages):
    """The environment for programs in Wine."""
    yield WINE | {"PYTHONPATH": f"Z:{windows_packages}"}
    stop_wine()
