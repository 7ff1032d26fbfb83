"""The archives and backups that releases have written open whole, as peers and operators see it."""

import json
import shutil
from contextlib import closing

import pytest

from tests.compat.recorded import releases_with
from tests.compat.stored import stage
from tests.compat.stored.record_archive import (
    ANNALS,
    ANNALS_ROOM,
    CASES,
    ENDINGS,
    REGRETS,
    ROOMS,
    describe_days,
    load_case,
    pin,
    read,
    say,
)
from tests.compat.stored.weeks import APPLICATIONS, DatedNode, on_day, visiting
from tests.support.base.waiting import eventually
from tests.support.clients.release import TODAY
from tests.support.servers.status import read_archive

pytestmark = [pytest.mark.full, pytest.mark.lossless("nothing repairs a retained packet")]


@pytest.fixture(params=releases_with("archive.tar.xz"))
def cases(request, tmp_path):
    """Has a folder for each of record_archive.CASES."""
    shutil.unpack_archive(stage.HERE / request.param / "archive.tar.xz", tmp_path)
    return tmp_path


@pytest.fixture
def upgraded():
    with closing(DatedNode()) as node:
        yield node


def read_seen(folder):
    return json.loads((folder / "seen.json").read_text())


@pytest.mark.parametrize("case", CASES)
def test_a_week_has_the_packets_ages_and_notices_that_its_release_shows(cases, upgraded, case):
    load_case(TODAY, upgraded, cases / case)

    seen = describe_days(TODAY, upgraded)

    lines = [] if case == "backup with purges" else ["first", "second", "größer", "of day 8"]
    assert seen["8.05"]["lines"]["packets"] == lines
    assert seen == read_seen(cases / case)


@pytest.mark.parametrize("case", CASES)
def test_a_purge_is_finished_without_damage_and_its_packets_stay_refused(cases, upgraded, case):
    """The release had deleted the oldest of REGRETS, but not the newest."""
    packets = sum(len(room["packets"]) for room in read_seen(cases / case)["8.05"].values())
    load_case(TODAY, upgraded, cases / case)

    upgraded.boot(TODAY, on_day(8.05))
    eventually(lambda: read_archive(upgraded)["packets"] == packets, "only the visible packets")
    with visiting(upgraded) as visitor:
        say(visitor, ROOMS["purged"], "regretted", "new")
        say(visitor, ROOMS["half purged"], REGRETS[0], "newer")
        held = read(visitor, ROOMS["purged"]) + read(visitor, ROOMS["half purged"])

    counters = read_archive(upgraded)["counters"]
    assert held == ["new", "newer"]
    assert (counters["damaged"], counters["evicted"]) == (0, 0)


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_link_is_read_from_its_cursor_on(cases, upgraded, ending):
    """A reading from the start would bring the packet of ANNALS_ROOM, which lies before it."""
    upgraded.load_files(cases / ending)
    upgraded.peer_ids = read_seen(cases / ending)["peer IDs"]
    with closing(DatedNode(ANNALS)) as linked:
        linked.load_files(cases / ending / "linked")
        linked.boot(TODAY, on_day(8.5))
        with visiting(linked) as visitor:
            say(visitor, ROOMS["linked"], "missed")
            assert read(visitor, ANNALS_ROOM) == ["of day 0 at the linked server"]
        linked.end()
        linked.write(ANNALS, pin(upgraded))
        upgraded.write(APPLICATIONS, ANNALS, pin(linked))

        linked.boot(TODAY, on_day(9))
        upgraded.boot(TODAY, on_day(9))

        with visiting(upgraded) as visitor:
            eventually(lambda: "missed" in read(visitor, ROOMS["linked"]), "the line", nap_s=1)
            assert read(visitor, ROOMS["linked"]) == ["of day 7 at the linked server", "missed"]
            assert read(visitor, ANNALS_ROOM) == []
