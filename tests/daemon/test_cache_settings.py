"""Neither a mistaken retention nor a memory limit costs a real node its cache."""

import pytest

from tests.support.servers.command import srpnode

pytestmark = pytest.mark.full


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

    assert read_gauges(node)["cache_reach_s"] == 7 * 86_400
    assert list_conditions(node) == ["retention_ignored"]
    for command in "check", "reload":
        done = srpnode(command, "-c", str(node.file))
        assert (done.returncode, '"30d" for a month' in done.stderr) == (1, True)

    node.write(setting.format('"7d"'), top="private_network = true")
    node.ask("reload")
    assert list_conditions(node) == []


@pytest.mark.parametrize("option", ["-v", "-d"])
def test_a_node_starts_with_small_caches_under_ulimit(make_node, option):
    node = make_node()
    node.write(top="private_network = true")

    node.start(through=["sh", "-c", f'ulimit {option} 500000; exec "$@"', "sh"])

    node.ping()
    assert read_gauges(node)["cache_max_bytes"] == 16_000_000
    assert node.end() == 0
