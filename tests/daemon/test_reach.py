"""The status says how far back the archive reaches, and warns if that is too little."""

import re

import pytest

from srpnode.daemon.health.archive import find_short_reach
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.servers.status import read_archive, read_conditions
from tests.support.wire import used

HOUR_S, DAY_S = 3600, 86_400
WEEK_S = 7 * DAY_S
SOUND = {
    "is_open": True,
    "is_on_disk": True,
    "is_disk_tight": False,
    "bytes": 1000,
    "max_bytes": 1000,
    "retention_s": WEEK_S,
    "reach_s": WEEK_S,
    "has_loss": False,
    "eviction_age_s": 0,
}


def judge(largest_room=None, **changes):
    status = {"archive": SOUND | changes, "identities": [{"largest_room": largest_room}]}
    return [(text, remedy) for _, text, remedy in find_short_reach(status)]


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"reach_s": 6 * DAY_S}, ""),
        ({"reach_s": 2 * DAY_S}, "reaches back only 2 d of 7 d"),
        ({"reach_s": 2 * DAY_S, "retention_s": 2 * DAY_S}, ""),
        ({"reach_s": 6 * HOUR_S, "retention_s": 6 * HOUR_S}, ""),
        ({"reach_s": 5 * HOUR_S, "retention_s": 6 * HOUR_S}, "reaches back only 5 h of 6 h"),
        ({"reach_s": HOUR_S, "retention_s": HOUR_S}, ""),
        ({"reach_s": 0, "is_open": False}, ""),
        ({"reach_s": 60, "has_loss": True}, ""),
        ({"reach_s": 60, "has_loss": True, "eviction_age_s": 120}, "evicts events after 2 min"),
    ],
)
def test_a_reach_well_under_the_retention_is_reported(changes, words):
    assert [words in text for text, _ in judge(**changes)] == ([True] if words else [])


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({}, "raise cache.disk_bytes"),
        ({"max_bytes": 10**9}, "the archive has space"),  # as after the import of a full cache
        ({"is_disk_tight": True}, "make room on the disk"),
        ({"is_on_disk": False}, "raise cache.max_bytes"),
    ],
)
def test_the_remedy_names_what_limits_the_archive(changes, words):
    ((_, remedy),) = judge(reach_s=DAY_S, **changes)

    assert words in remedy


@pytest.mark.parametrize("change", [{"has_ttl": True}, {"has_large_events": True}, {"bytes": 10}])
def test_a_ttl_is_not_advised_where_it_would_not_help(change):
    ids = {"application": "", "cluster": "ab" * 32, "room": "cd" * 32}
    room = {**ids, "bytes": 900, "has_ttl": False, "has_large_events": False, **change}

    ((text, remedy),) = judge(room, reach_s=DAY_S)

    assert f"of cluster {'ab' * 8} takes most" in text
    assert "ttl" not in remedy


@pytest.mark.full
@pytest.mark.relay
def test_status_and_metrics_show_the_reach_after_a_reload_has_shrunk_the_archive(make_node):
    node = make_node()
    node.write(top="private_network = true")
    used.store(node.directory / "state", used.foreign_packets(["chat"], 2000), 3 * DAY_S + 60)
    node.start()
    assert read_archive(node)["packets"] == 2000
    assert re.search(r"archive +2\.\d MB of .* keeps 7 d\n", show(node))
    assert read_conditions(node) == {}

    node.write("[cache]", 'disk_bytes = "1MB"', top="private_network = true")
    assert node.ask("reload")["applied"] == ["cache.disk_bytes"]

    eventually(lambda: read_archive(node)["bytes"] <= 1_000_000, "the smaller archive")
    assert re.search(r" 3 d .*of 7 d", read_conditions(node)["cache_full"])
    assert re.search(r"of 1\.0 MB, keeps 3 d", show(node, "--all"))
    page = node.http("/metrics")[1]
    reach_s = re.findall(r"srpnode_cache_reach_seconds{.*} (\d+)", page)
    assert [int(each) // DAY_S for each in reach_s] == [3, 3]
    assert "\nsrpnode_archive_max_bytes 1000000\n" in page
    assert node.http("/readyz?strict")[0] == 200


def show(node, *options):
    return srpnode("status", *options, "-c", str(node.file), check=True).stdout
