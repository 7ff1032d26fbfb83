"""Copies of the history that each release recorded."""

import shutil

import pytest

from tests.compat.stored import stage

RECORDED = sorted(path.parent.name for path in stage.HERE.glob("*/history"))


@pytest.fixture(params=RECORDED)
def stored(request, tmp_path):
    folder = shutil.copytree(stage.HERE / request.param, tmp_path / "stored")
    for secret in ("key", "history/node.secret"):
        (folder / secret).chmod(0o600)  # git does not keep the mode
    return folder / "history"
