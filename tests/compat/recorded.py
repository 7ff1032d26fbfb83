"""The releases that have recorded some data, and copies of the history that each recorded."""

import shutil

import pytest

from tests.compat.stored import stage
from tests.support.clients.release import OLDEST, RELEASES

RECORDED = sorted(path.parent.name for path in stage.HERE.glob("*/history"))


def releases_with(entry, first=OLDEST):
    """The gate opens the oldest and the newest recording, and the long tier those in between."""
    releases = RELEASES[RELEASES.index(first) :]
    commits = [each.commit for each in releases if (stage.HERE / each.commit / entry).exists()]
    between = commits[1:-1]
    return [pytest.param(each, marks=[pytest.mark.long] * (each in between)) for each in commits]


@pytest.fixture(params=releases_with("history"))
def stored(request, tmp_path):
    folder = shutil.copytree(stage.HERE / request.param, tmp_path / "stored")
    for secret in ("key", "history/node.secret"):
        (folder / secret).chmod(0o600)  # git does not keep the mode
    return folder / "history"
