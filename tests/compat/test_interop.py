"""Peers, nodes and stored state of earlier releases work with today's."""

import json
import os
import subprocess
from contextlib import ExitStack, closing
from itertools import permutations, product

import pytest

from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.release import BEST_EFFORT, RELEASES, TODAY, Peers, ReleasedNode, case
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Gateway, Outside
from tests.support.servers.sut import Settings, SrpNode

pytestmark = [pytest.mark.full, pytest.mark.lossless("bd12910 repairs no direct messages")]


@pytest.fixture(
    scope="module",
    params=[case(each, marks=[pytest.mark.xdist_group(str(each))]) for each in RELEASES],
    ids=str,
)
def release(request):
    request.param.require()
    return request.param


@pytest.fixture(scope="module")
def old_node(shared_net, release):
    with closing(ReleasedNode(shared_net, release=release)) as made:
        yield made


@pytest.fixture(scope="module")
def kinds(shared_net, release):
    with ExitStack() as stack:
        yield {
            f"{age} {language}": stack.enter_context(
                closing(Peers(shared_net, language, release if age == "old" else TODAY))
            )
            for age, language in product(("old", "new"), ("python", "javascript"))
        }


def join_all(kinds, node, cluster):
    members = [
        peers(node, cluster=cluster, name=f"{kind} {os.urandom(2).hex()}")
        for kind, peers in kinds.items()
    ]
    for member in members:
        member.ready()
        member.listen("room", "news")
    return members


def test_the_fixture_runs_the_release(release):
    program = "import srpnode.core.node as node; print(node.__file__)"
    path = subprocess.check_output([*release.python, "-c", program], text=True)
    assert path.startswith(str(release.build))


@pytest.mark.parametrize("through", ["node", "old_node"])
def test_old_and_new_peers_exchange_events(kinds, through, node, old_node, release):
    node, cluster = (node if through == "node" else old_node), f"{through} {release}"
    members = join_all(kinds, node, cluster)
    for one, other in permutations(members, 2):
        one.wait_join(other)
    published = []
    for (sender, receiver), size in product(permutations(members, 2), (20, 3000)):
        published.append(os.urandom(size))
        sender.emit("room", "news", published[-1])
        assert receiver.wait_message(published[-1])["isTagged"]
        streamed = os.urandom(size)
        sender.stream("room", "news", streamed, to=receiver)
        assert receiver.wait_message(streamed)["isTagged"]
    for member in members:
        member.close()

    latecomers = join_all(kinds, node, cluster)
    for member, data in product(latecomers, published):
        member.wait_message(data)
    for member in latecomers:
        member.close()


def test_an_old_and_a_new_node_federate(kinds, net, release):
    with ExitStack() as stack:
        old_node = stack.enter_context(closing(ReleasedNode(net, 2, release)))
        settings = Settings(peers=tuple(old_node.entries))
        new_node = SrpNode((net.host(), net.host()), net.pinger, settings)
        stack.callback(new_node.close)
        old_node.set_peers(new_node.entries)
        members = [kinds["old python"](new_node), kinds["new python"](old_node)]
        for member in members:
            member.ready()
            member.listen("room", "news")
        for sender, receiver in permutations(members):
            sender.wait_join(receiver)
            data = os.urandom(3000)
            sender.emit("room", "news", data)
            receiver.wait_message(data)


def test_commands_of_both_versions_exchange_a_pipe(old_node, node):
    for sender, receiver in permutations([old_node.command(), node.command()]):
        # bd12910 publishes before a node has validated it, and confirms only its last packet.
        data = os.urandom(500 if sender == BEST_EFFORT.srpnode else 100_000)
        where = ["file", f"--cluster={data[:8].hex()}", "--subcluster=room"]
        where += [f"--timeout={DEADLINE_S}", *(f"--via={at.endpoint}" for at in old_node.entries)]
        subprocess.run([*sender, "publish", *where], input=data, check=True)
        assert subprocess.check_output([*receiver, "listen", "--raw", "-n1", *where]) == data


def test_the_commands_read_a_running_node_of_the_release(make_node, release):
    node = make_node()
    node.write()
    node.command = lambda *words: [*release.srpnode, *words]
    node.start()
    answer = node.query("status")

    def run(*words):
        return srpnode(*words, "-c", str(node.file), check=True).stdout

    assert json.loads(run("status", "--json")).keys() == answer.keys()
    assert f"process {answer['pid']}" in run("status")
    assert f"process {answer['pid']}" in run("top", "--frames", "1")
    assert f"process {answer['pid']}" in run("doctor")
    assert "applied" in run("reload")


def test_the_state_of_the_release_opens_whole(make_node, release):
    node = make_node()
    with closing(Gateway(node)) as gateway, Outside(("127.0.0.1", node.ports[0])) as peer:
        gateway.configure()
        node.command = lambda *words: [*release.srpnode, *words]
        gateway.command = lambda _, *words: [*release.srpnode, "web", *words]
        node.start()
        gateway.start()
        peer.join()
        srpnode("block", "127.9.0.0/16", "-c", str(node.file), check=True)
        eventually(lambda: node.ask("status")["volume"]["used"], "counted traffic")
        before = node.ask("info")
        assert (gateway.end(), node.end()) == (0, 0)
        volume = json.loads((node.directory / "state/volume.json").read_text())["data"]

        del node.command, gateway.command
        node.start()
        gateway.start()
        after = node.ask("info")
        assert [entry["peerId"] for entry in after] == [entry["peerId"] for entry in before]
        assert after[0]["web"]["fingerprint"] == before[0]["web"]["fingerprint"]
        assert [row["what"] for row in node.ask("blocks")] == ["127.9.0.0/16"]
        assert node.ask("status")["volume"]["used"] >= volume["used"] > 0
        node.wait_for("a: pinging 1 saved peers")
        assert not list(node.directory.glob("state/*corrupt*"))
