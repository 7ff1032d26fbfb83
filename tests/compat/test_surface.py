"""Everything that a release offered is still there.

released/COMMIT.txt has the facts that a release added to those of all earlier releases, and
COMMIT.toml has all its configuration keys. No fact may leave these files.
"""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.base.ports import free_ports
from tests.support.servers.command import clean_environment, srpnode
from tools.node import node, web_dir

HERE = Path(__file__).parent
RELEASES = sorted(path.stem for path in HERE.glob("released/*.txt"))


@pytest.mark.full
def test_nothing_that_was_released_has_disappeared():
    command = [sys.executable, "-P", HERE / "surface.py", "-", web_dir()]
    ports = " ".join(map(str, free_ports(7)))
    environment = {**clean_environment(), "SRPNODE_NODE": node(), "SRPNODE_PORTS": ports}
    today = set(subprocess.check_output(command, env=environment, text=True).splitlines())
    missing = [
        f"{release}: {fact}"
        for release in RELEASES
        for fact in (HERE / f"released/{release}.txt").read_text().splitlines()
        if fact not in today
    ]
    assert len(RELEASES) >= 2
    assert not missing, "restore these, or add aliases to a compat.py:\n" + "\n".join(missing)


@pytest.mark.parametrize("release", RELEASES)
def test_every_released_configuration_key_is_accepted(release):
    done = srpnode("check", "-c", str(HERE / f"released/{release}.toml"))
    assert done.returncode == 0, done.stderr
