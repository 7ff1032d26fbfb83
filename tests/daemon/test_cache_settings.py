"""Neither a mistaken retention or size nor a memory limit costs a real node its events."""

import subprocess

import pytest

from tests.daemon.surroundings import run_before_main
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.servers.status import read_archive
from tests.support.wire import used

pytestmark = pytest.mark.full

SMALL_DISK = "from srpnode.process import machine; machine.ARCHIVE_DISK_SHARE = 0"


def read_gauges(node):
    return node.ask("status")["identities"][0]["gauges"]


def list_conditions(node):
    return [each["name"] for each in node.ask("status")["conditions"]]


@pytest.mark.parametrize(
    "setting", ["[cache]\nretention = {}", '[[application]]\nname = "chat"\ncache_retention = {}']
)
def test_a_retention_that_was_meant_as_a_month_keeps_the_week_and_is_refused(make_node, setting):
    node = make_node()
    node.write(setting.format('"1m"'), top="private_network = true")
    node.start()

    assert read_archive(node)["reach_s"] == 7 * 86_400
    assert list_conditions(node) == ["retention_ignored"]
    for command in "check", "reload":
        done = srpnode(command, "-c", str(node.file))
        assert (done.returncode, '"30d" for a month' in done.stderr) == (1, True)

    node.write(setting.format('"7d"'), top="private_network = true")
    node.ask("reload")
    assert list_conditions(node) == []


def test_a_size_without_its_unit_erases_nothing_and_is_refused(make_node):
    """The archive is larger than the default, which is 1.5 MB here."""
    node = make_node()
    used.store(node.directory / "state", used.foreign_packets(["chat"], 3000))
    node.write("[cache]", 'max_bytes = "1MB"', "disk_bytes = 5", top="private_network = true")
    run_before_main(node, SMALL_DISK)
    node.start()

    for command in "check", "reload":
        done = srpnode(command, "-c", str(node.file))
        assert (done.returncode, 'such as "5GB"' in done.stderr) == (1, True)
    assert read_archive(node)["packets"] == 3000
    assert read_archive(node)["max_bytes"] >= read_archive(node)["bytes"] > 1_500_000
    assert list_conditions(node) == ["retention_ignored", "reload_failed"]

    node.write("[cache]", 'max_bytes = "1MB"', 'disk_bytes = "5GB"', top="private_network = true")
    node.ask("reload")
    eventually(lambda: read_archive(node)["max_bytes"] == 5 * 10**9, "the new size")
    assert list_conditions(node) == []


def test_reservations_beyond_the_default_size_are_refused_but_do_not_stop_a_start(make_node):
    node = make_node()
    chat = "[[application]]", 'name = "chat"', 'cache_bytes = "50MB"'
    node.write("[cache]", 'max_bytes = "1MB"', *chat, top="private_network = true")
    run_before_main(node, SMALL_DISK)
    node.start()

    checked = subprocess.run(node.command("check", "-c", node.file), capture_output=True, text=True)

    assert checked.returncode == 1
    assert "set cache.disk_bytes to at least 75096000" in checked.stderr
    assert "do not fit" in srpnode("reload", "-c", str(node.file)).stderr
    assert read_archive(node)["max_bytes"] == 75_096_000


def test_a_node_without_a_disk_deletes_its_files_and_sizes_the_archive_by_its_cache(make_node):
    node = make_node()
    used.store(node.directory / "state", used.foreign_packets(["chat"], 10))
    node.write("[cache]", "on_disk = false", 'max_bytes = "100MB"', 'disk_bytes = "5GB"')

    node.start()

    archive = read_archive(node)
    assert (archive["is_on_disk"], archive["packets"], archive["max_bytes"]) == (False, 0, 150e6)
    assert not list(node.directory.glob("state/archive*"))
    assert any("cache.disk_bytes: has no effect" in line for line in node.lines)


@pytest.mark.parametrize("option", ["-v", "-d"])
def test_a_node_starts_with_small_caches_under_ulimit(make_node, option):
    node = make_node()
    node.write(top="private_network = true")

    node.start(through=["sh", "-c", f'ulimit {option} 500000; exec "$@"', "sh"])

    node.ping()
    assert read_gauges(node)["cache_max_bytes"] == 16_000_000
    assert node.end() == 0
