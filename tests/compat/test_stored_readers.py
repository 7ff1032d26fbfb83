"""A reader continues from the place that a release has saved, on a server that is upgraded too."""

import json
import shutil
from contextlib import closing

import pytest

from tests.compat.recorded import releases_with
from tests.compat.stored import stage
from tests.compat.stored.record_readers import (
    LANGUAGES,
    MISSED,
    RECENT,
    run_client,
    run_socket_program,
)
from tests.compat.stored.weeks import DatedNode, on_day
from tests.support.clients.release import TODAY
from tests.support.wire.reference import VERSIONS

pytestmark = [pytest.mark.full, pytest.mark.lossless("the order of events is compared")]

RETURN_S = on_day(5)


@pytest.fixture(params=releases_with("readers.tar.xz"))
def upgraded(request, tmp_path):
    """Today's node with the recorded files. Those of the readers are in tmp_path."""
    shutil.unpack_archive(stage.HERE / request.param / "readers.tar.xz", tmp_path)
    with closing(DatedNode("")) as node:
        node.load_files(tmp_path / "server")
        node.boot(TODAY, RETURN_S)
        yield node


def resume(node, folder, version, memory):
    """Returns what a Socket program gets that has only its `state` or its `storage`."""
    saved = {memory: json.loads((folder / f"{version}.json").read_text())[memory]}
    return sorted(run_socket_program(node, TODAY, version, RETURN_S, saved)["delivered"])


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_client_gets_exactly_the_events_that_it_has_missed(upgraded, tmp_path, language):
    application = stage.Application(language, TODAY, tmp_path)
    plan = [["receive", len(MISSED)]]

    delivered = run_client(upgraded, application, RETURN_S, plan, state=language)

    assert sorted(delivered) == sorted(MISSED)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_socket_program_with_a_state_gets_the_events_that_it_has_missed(
    upgraded, tmp_path, version
):
    assert resume(upgraded, tmp_path, version, "state") == sorted(MISSED)


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("upgraded", ["291aece7"], indirect=True)
def test_a_socket_program_continues_from_a_time_in_local_storage(upgraded, tmp_path, version):
    """0.20.0 has kept only that time, which is six hours before its visit.

    Later releases also need IndexedDB, so tests/socket/test_stored_memory.py has their storage.
    """
    assert resume(upgraded, tmp_path, version, "storage") == sorted(RECENT + MISSED)
