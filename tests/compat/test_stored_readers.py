"""A reader continues from the place that a release has saved, on a server that is upgraded too."""

import json
import shutil
from contextlib import closing

import pytest

from tests.compat.recorded import releases_with
from tests.compat.stored import stage
from tests.compat.stored.record_readers import (
    LANGUAGES,
    MEMORIES,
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


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_client_gets_exactly_the_events_that_it_has_missed(upgraded, tmp_path, language):
    application = stage.Application(language, TODAY, tmp_path)
    plan = [["receive", len(MISSED)]]

    delivered = run_client(upgraded, application, RETURN_S, plan, state=language)

    assert sorted(delivered) == sorted(MISSED)


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("memory", MEMORIES)
def test_a_socket_program_gets_the_events_that_it_has_missed(upgraded, tmp_path, memory, version):
    """In localStorage, 0.20.0 has kept only a time, which is six hours before its visit."""
    saved = {memory: json.loads((tmp_path / f"{version}.json").read_text())[memory]}

    result = run_socket_program(upgraded, TODAY, version, RETURN_S, saved)

    assert sorted(result["delivered"]) == sorted(MISSED if memory == "state" else RECENT + MISSED)
