"""The configuration of each release loads. released/COMMIT.toml has all its keys."""

from pathlib import Path

import pytest

from tests.support.servers.command import srpnode

FILES = sorted(Path(__file__).parent.glob("released/*.toml"))


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_every_released_configuration_key_is_accepted(file):
    done = srpnode("check", "-c", str(file))
    assert done.returncode == 0, done.stderr
