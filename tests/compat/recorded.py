"""The releases that have recorded some data, and copies of the history that each recorded."""

import shutil

import pytest

from tests.compat.stored import stage
from tests.support.clients.release import COMMITS


def releases_with(entry, first="0.1.0"):
    """The gate opens the oldest and the newest recording, and the long tier those in between."""
    later = list(COMMITS.values())[list(COMMITS).index(first) :]
    commits = [commit for commit in later if (stage.HERE / commit / entry).exists()]
    marks = {commits[-1]: [pytest.mark.second], commits[0]: []}
    return [pytest.param(each, marks=marks.get(each, [pytest.mark.long])) for each in commits]


@pytest.fixture(params=releases_with("history"))
def stored(request, tmp_path):
    folder = shutil.copytree(stage.HERE / request.param, tmp_path / "stored")
    for secret in ("key", "history/node.secret"):
        (folder / secret).chmod(0o600)  # git does not keep the mode
    return folder / "history"
