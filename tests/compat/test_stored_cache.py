"""The cache files that releases have written open whole, as a peer sees it on the wire."""

import json
import shutil
from contextlib import closing

import pytest

from srpnode.core import codec
from tests.compat.recorded import releases_with
from tests.compat.stored import stage
from tests.compat.stored.record_week import (
    ENDINGS,
    LATER_DAYS,
    ROOMS,
    SERVED,
    describe_rooms,
    say,
)
from tests.compat.stored.weeks import HOUR_S, DatedNode, named, on_day, visiting
from tests.support.base.waiting import eventually
from tests.support.clients.release import TODAY

pytestmark = [pytest.mark.full, pytest.mark.lossless("nothing repairs a retained packet")]


@pytest.fixture(params=releases_with("week.tar.xz"))
def endings(request, tmp_path):
    """Has a folder for each of record_week.ENDINGS."""
    shutil.unpack_archive(stage.HERE / request.param / "week.tar.xz", tmp_path)
    return tmp_path


@pytest.fixture
def upgraded():
    with closing(DatedNode()) as node:
        yield node


def list_pushed(node, room, served_id, count):
    """The packets that a plain peer gets which has been served, and those that a new one gets."""
    with (
        visiting(node, address="127.251.3.1", peer_id=served_id) as served,
        visiting(node, address="127.251.4.1") as new,
    ):
        served.join(room)
        new.join(room)
        eventually(lambda: len(new.arrivals(codec.PUBLISH)) >= count, "the retained packets")
        served.ping(served.entry)
        return served.list_frames(codec.PUBLISH), new.list_frames(codec.PUBLISH)


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_week_has_the_packets_ages_and_notices_that_its_release_shows(endings, upgraded, ending):
    expected = json.loads((endings / ending / "seen.json").read_text())
    upgraded.load_files(endings / ending)

    seen = {}
    for day in LATER_DAYS:
        upgraded.boot(TODAY, on_day(day))
        seen[str(day)] = describe_rooms(upgraded)
        upgraded.end()

    assert seen["8.05"]["lines"]["packets"] == ["first", "second", "größer", "of day 8"]
    assert seen == expected


def test_a_purged_packet_stays_refused_and_a_served_peer_gets_no_second_copy(endings, upgraded):
    upgraded.load_files(endings / "stop")
    upgraded.boot(TODAY, on_day(8.01))

    with visiting(upgraded) as visitor:
        visitor.publish(ROOMS["purged"], b"regretted")
        say(visitor, "purged", "new")
        held = [each["message"] for each in visitor.fetch_room(ROOMS["purged"])]
    served, new = list_pushed(upgraded, ROOMS["board"], SERVED, 2)

    assert held == [b"new"]
    assert (served, [each["message"] for each in new]) == ([], [b"rules", b"agenda"])


@pytest.mark.parametrize("name", ["1", "2"], ids=["without a seal", "with a seal"])
@pytest.mark.parametrize(("hours", "retained", "others"), [(1, 2, 4), (5 * 24 + 1, 0, 2)])
def test_each_kind_of_chunk_and_record_is_read(name, hours, retained, others):
    """The first file is of 0.19.0. All but two of its six packets are two days old.

    Most of them name no room, so that only a purge can count them.
    """
    folder = stage.HERE / "cache_file" / name
    recorded = json.loads((folder / "recorded.json").read_text())
    purged = dict(zip(("first purge", "second purge"), recorded["purged"], strict=True))

    with closing(DatedNode('[[application]]\nname = "chat"\ncache_retention = "7d"')) as node:
        for identity in "ab":
            shutil.copy(folder / "a.cache", node.state / f"{identity}.cache")
        node.boot(TODAY, recorded["wall_ms"] // 1000 + hours * HOUR_S)
        served, new = list_pushed(node, ("chat", "sub"), recorded["served"], retained)
        with visiting(node) as visitor:
            for cluster, text in purged.items():
                fields = {"packet_id": bytes.fromhex(text), "usr1": named("event")}
                visitor.publish((cluster, None), bytes(20), **fields)
            visitor.ping(visitor.entry)
        counts = {cluster: node.purge(cluster) for cluster in ("chat", "other", *purged)}

    assert served == []
    assert [each["packet_id"].hex() for each in new] == recorded["retained"][:retained]
    assert (counts["chat"], counts["other"], counts["second purge"]) == (retained, others, 0)
    assert counts["first purge"] == 0 or not retained  # its ID may end with its week
