"""A real node keeps its cache in state_dir, without systemd. tests/core has the rare cases."""

import os
import re
import shutil
import signal
from contextlib import closing

import pytest

from srpnode.config.schema import Cache, Config
from srpnode.daemon.health.cache import find_short_reach
from srpnode.errors import OperatorError
from tests.daemon.surroundings import first_entry, run_before_main
from tests.support.base.c_files import built
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.wire import datagram, used
from tests.support.wire.raw import RawPeer

pytestmark = pytest.mark.relay

CLUSTER = bytes(range(32))
TEXT = b"sealed news"
FULL_DISK = """
import os, shutil, types
def disk_usage(folder):
    return types.SimpleNamespace(free=0 if os.path.exists(f"{folder}/full") else 10**12)
shutil.disk_usage = disk_usage
"""
STALLED_REWRITE = """
import os, threading
def stall(old, new, rename=os.rename):
    if new.endswith(".cache"):
        threading.Event().wait()
    rename(old, new)
os.rename = stall
"""


@pytest.fixture
def node(make_node):
    """A node that has not started yet."""
    node = make_node()
    node.write(top="private_network = true")
    return node


def publish(node):
    entry = first_entry(node)
    packet = datagram.Packet(
        datagram.PUBLISH, hops=1, cluster_id=CLUSTER, packet_id=os.urandom(32), message=TEXT
    )
    with closing(RawPeer("127.0.0.1")) as publisher:
        publisher.connect(entry, cluster_id=CLUSTER)
        publisher.send(packet, entry)
    eventually(lambda: count_cached(node) == [1, 1], "the packet in both caches")


def count_cached(node):
    return [identity["gauges"]["cache_packets"] for identity in node.ask("status")["identities"]]


def list_files(node):
    return sorted(node.directory.glob("state/*.cache"))


def count_saved(node):
    return [path.read_bytes().count(TEXT) for path in list_files(node)]


def read_conditions(node):
    return {each["name"]: each["text"] for each in node.ask("status")["conditions"]}


def test_the_cache_survives_a_crash_and_a_stop_until_it_is_purged(node):
    node.start()
    publish(node)
    eventually(lambda: count_saved(node) == [1, 1], "the packet on the disk")

    for ending in (signal.SIGKILL, signal.SIGTERM):
        node.end(ending)
        node.start()
        assert count_cached(node) == [1, 1]

    assert [path.stat().st_mode & 0o777 for path in list_files(node)] == [0o600, 0o600]
    answer = node.query("purge", cluster=CLUSTER.hex(), room=None, age_s=None, bytes=0)
    assert answer == {"packets": 1, "unsaved": ""}
    assert count_cached(node) == [0, 0]
    eventually(lambda: count_saved(node) == [0, 0], "the purge on the disk")


def test_the_node_starts_with_a_foreign_file_and_deletes_only_its_own_when_turned_off(node):
    node.start()
    publish(node)
    node.end()
    _, second = list_files(node)
    second.write_text("something else")
    (other := second.with_name("other.cache")).write_text("something else")

    node.start()
    assert any(f"b: restored 0 cached packets; {second} is replaced" in at for at in node.lines)
    assert count_cached(node)[0] == 1
    node.end()

    shutil.copy(second, f"{second}.new")  # as after a crash during a rewrite
    node.write("[cache]", "on_disk = false")
    node.start()
    publish(node)
    node.end()
    assert list(node.directory.glob("state/*.cache*")) == [other]


@pytest.mark.full
def test_a_full_disk_is_shown_and_the_file_catches_up(node):
    run_before_main(node, FULL_DISK)
    node.start()

    (node.directory / "state/full").touch()
    eventually(lambda: "cache_unsaved" in read_conditions(node), "the condition")
    publish(node)
    assert "less than 16 MB of its disk free" in read_conditions(node)["cache_unsaved"]
    assert count_saved(node) == [0, 0]

    (node.directory / "state/full").unlink()
    eventually(lambda: not read_conditions(node), "the end of the condition", nap_s=0.5)
    assert count_saved(node) == [1, 1]


@pytest.mark.full
def test_the_node_relays_and_responds_during_a_stalled_rewrite(node):
    node.start()
    node.end()
    run_before_main(node, STALLED_REWRITE)

    node.start()
    eventually(lambda: node.directory.joinpath("state/a.cache.new").exists(), "the rewrite")

    publish(node)
    with pytest.raises(OperatorError, match="its disk is stalled"):
        node.query("purge", cluster=CLUSTER.hex(), room=None, age_s=None, bytes=0)
    eventually(lambda: read_conditions(node), "the condition", nap_s=0.5)
    assert list(read_conditions(node)) == ["cache_unsaved"]


@pytest.mark.parametrize(
    ("cache", "days", "text"),
    [
        (Cache(), 6, ""),
        (Cache(), 2, "the cache reaches back only 2 d of 7 d"),
        (Cache(retention=2 * 86_400), 2, ""),
        (Cache(retention=0), 0.25, ""),
        (Cache(ttl=3600), 1 / 24, ""),
    ],
)
def test_a_reach_well_under_the_week_gets_a_remedy(cache, days, text):
    gauges = {}, {"cache_reach_s": 7 * 86_400}, {"cache_reach_s": days * 86_400}
    status = {"identities": [{"gauges": each} for each in gauges]}

    found = list(find_short_reach(status, Config(cache=cache)))

    assert [each[1].partition(",")[0] for each in found] == ([text] if text else [])


@pytest.mark.full
def test_status_and_metrics_show_the_reach_after_spare_packets_have_given_way(node):
    def start(days, through=()):
        clock = {"LD_PRELOAD": str(built("skew.so")), "SKEW_S": str(days * 86_400)}
        node.start(through=through, environment=clock)

    start(0, used.restoring(node.directory / "old", used.foreign_packets(["chat"], 100)))
    assert "keeps 7 d" in srpnode("status", "--all", "-c", str(node.file), check=True).stdout
    node.end()
    node.write("[cache]", 'max_bytes = "70kB"', top="private_network = true")

    start(3)

    assert "reaches back only 3 d" in read_conditions(node)["cache_full"]
    reach_s = re.findall(r"srpnode_cache_reach_seconds{.*} (\d+)", node.http("/metrics")[1])
    assert [int(each) // 86_400 for each in reach_s] == [3, 3]
    assert node.http("/readyz?strict")[0] == 200
