"""The peers, nodes and commands of the last release work with today's."""

import json
import os
import subprocess
from contextlib import ExitStack, closing
from itertools import permutations, product

import pytest

from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.release import RELEASED, TODAY, Peers, ReleasedNode
from tests.support.servers.command import srpnode
from tests.support.servers.sut import Settings, SrpNode

pytestmark = [
    pytest.mark.full,
    pytest.mark.lossless("nothing repairs an event that a latecomer gets from a cache"),
    pytest.mark.xdist_group("released peers"),
]


@pytest.fixture(scope="module", autouse=True)
def _built():
    RELEASED.require()


@pytest.fixture(scope="module")
def old_node(shared_net):
    with closing(ReleasedNode(shared_net)) as made:
        yield made


@pytest.fixture(scope="module")
def kinds(shared_net):
    with ExitStack() as stack:
        yield {
            f"{age} {language}": stack.enter_context(
                closing(Peers(shared_net, language, RELEASED if age == "old" else TODAY))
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


def test_the_fixture_runs_the_release():
    program = "import srpnode.core.node as node; print(node.__file__)"
    path = subprocess.check_output([*RELEASED.python, "-c", program], text=True)
    assert path.startswith(str(RELEASED.build))


@pytest.mark.parametrize("through", ["node", "old_node"])
def test_old_and_new_peers_exchange_events(kinds, through, node, old_node):
    node, cluster = (node if through == "node" else old_node), through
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


def test_an_old_and_a_new_node_federate(kinds, net):
    with ExitStack() as stack:
        old_node = stack.enter_context(closing(ReleasedNode(net, 2)))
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
        data = os.urandom(100_000)
        where = ["file", f"--cluster={data[:8].hex()}", "--subcluster=a-secret-of-enough-length"]
        where += [f"--timeout={DEADLINE_S}", *(f"--via={at.endpoint}" for at in old_node.entries)]
        subprocess.run([*sender, "publish", *where], input=data, check=True)
        assert subprocess.check_output([*receiver, "listen", "--raw", "-n1", *where]) == data


def test_the_commands_read_a_running_node_of_the_release(make_node):
    node = make_node()
    node.write()
    node.command = lambda *words: [*RELEASED.srpnode, *words]
    node.start()
    answer = node.query("status")

    def run(*words):
        return srpnode(*words, "-c", str(node.file), check=True).stdout

    assert json.loads(run("status", "--json")).keys() == answer.keys()
    assert f"process {answer['pid']}" in run("status")
    assert f"process {answer['pid']}" in run("top", "--frames", "1")
    assert f"process {answer['pid']}" in run("doctor")
    assert "applied" in run("reload")
