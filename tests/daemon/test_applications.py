"""[[application]] as an operator uses it."""

import re
from pathlib import Path

import pytest

from srpnode import Encryption
from srpnode.config.load import load
from srpnode.errors import OperatorError
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Outside
from tests.support.servers.status import read_archive

pytestmark = pytest.mark.full

MANUAL = (Path(__file__).parents[2] / "docs/server/access.md").read_text()
(EXAMPLE,) = re.findall(r"```toml\n(.*?)```", MANUAL.split("## Applications and quotas")[1], re.S)
CHAT = '[[application]]\nname = "chat"\n'


def identity(node):
    return node.query("status")["identities"][0]


def count_stored(node):
    return {name: row["cache_packets"] for name, row in identity(node)["applications"].items()}


def visit(node, cluster):
    with Outside(("127.0.0.1", node.ports[0])) as visitor:
        visitor.join(cluster=Encryption.create_cluster_id(cluster))
        visitor.send(visitor.node, visitor.peer.publish(cluster.encode()))


def test_the_example_serves_its_applications_and_shows_them_by_name(make_node):
    node = make_node()
    node.write(EXAMPLE)
    node.start()
    for cluster in ("srpnode chat", "test", "unlisted"):  # the ID of sensors is that of "test"
        visit(node, cluster)
    eventually(lambda: identity(node)["counters"]["drop_denied_cluster"] >= 2, "refusals")
    eventually(lambda: count_stored(node) == {"chat": 1, "sensors": 1, "other": 0}, "the usage")
    page = node.http("/metrics")[1]
    assert 'srpnode_application_peers{identity="a",application="chat"} 1\n' in page
    for command in (["status", "--all"], ["top", "-n1"]):
        text = srpnode(*command, "-c", str(node.file)).stdout
        assert re.search(r"chat +a +1 of 5.* of 8(\.0+)? MB", text), text


@pytest.mark.relay
def test_a_reload_applies_all_of_a_change_or_nothing(node):
    visit(node, "chat")
    node.write(CHAT, 'cache_bytes = "1MB"')
    assert node.ask("reload")["applied"] == ["application"]
    eventually(lambda: count_stored(node)["chat"] == 1, "the usage")

    node.write(CHAT, 'cache_bytes = "20MB"', "[cache]", 'disk_bytes = "25MB"')
    assert "do not fit" in srpnode("reload", "-c", str(node.file)).stderr
    node.write(CHAT)  # a command needs a valid file to find the node
    assert identity(node)["applications"]["chat"]["cache_max_bytes"] == 1_000_000

    node.write()
    node.ask("reload")
    assert (identity(node)["applications"], read_archive(node)["packets"]) == ({}, 1)


RESERVING = CHAT + 'cache_bytes = "16MB"\n[cache]\n'
MISTAKES = {
    "name: missing": "[[application]]\npeers = 1",
    "stands for all unnamed": '[[application]]\nname = "other"',
    "same name or cluster": CHAT + '[[application]]\nname = "b"\ncluster = "chat"',
    "either cluster or cluster_id": CHAT + f'cluster = "a"\ncluster_id = "{"ab" * 32}"',
    "64 hexadecimal": CHAT + 'cluster_id = "abc"',
    "set cache.disk_bytes to at least 24096000": RESERVING + 'disk_bytes = "24MB"',
    "set cache.max_bytes to at least 16064000": RESERVING + 'on_disk = false\nmax_bytes = "16MB"',
    "at least 2000": CHAT + "bytes_per_second = 10",
    "refuses its cluster": CHAT + f'[access]\nallow_clusters = ["{"ab" * 32}"]',
    "no cluster would be served": "[access]\nonly_applications = true",
    "more than 63": "".join(f'[[application]]\nname = "a{number}"\n' for number in range(64)),
}


@pytest.mark.parametrize("reason", MISTAKES)
def test_a_mistake_is_refused_with_its_line(tmp_path, reason):
    (tmp_path / "a.toml").write_text(MISTAKES[reason])
    with pytest.raises(OperatorError, match=rf"a\.toml:\d+: .*{reason}"):
        load(str(tmp_path / "a.toml"))
