"""A node on an internet of namespaces, with peers that talk behind all kinds of NAT."""

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from tests.support.lab.namespaces import Namespace
from tests.support.lab.nat import NatKind
from tests.support.lab.world import INTRODUCERS, World
from tests.support.servers.node import Node

CLUSTERS = ("chat", "files", "game")
PEERS = 4  # behind each NAT

CONFIGURATION = """
state_dir = "{directory}/state"
[[listen]]
address = "{addresses[0]}"
[[listen]]
address = "{addresses[1]}"
[control]
socket = "{directory}/control.sock"
"""


def start_node(stack: ExitStack, inside: Namespace, addresses: Sequence[str]) -> Node:
    """A node as an operator runs it, with the usual ports."""
    node = Node()
    stack.callback(node.close)
    text = CONFIGURATION.format(directory=node.directory, addresses=addresses)
    node.file.write_text(text)
    node.start(through=inside.enter([]))
    return node


@contextmanager
def town() -> Iterator[tuple[Node, Namespace, str]]:
    """The node, the namespace that it runs in, and another indexed peer as HOST:PORT."""
    with ExitStack() as stack:
        world = stack.enter_context(World())
        node = start_node(stack, world.introducers, INTRODUCERS)
        other = world.site("other", NatKind.NONE)
        start_node(stack, other.edge, [other.address] * 2)
        known = [
            f"{address}:{port}" for address, port in zip(INTRODUCERS, (3511, 3512), strict=True)
        ]
        for number, kind in enumerate(NatKind):
            host = world.site(f"site{number}", kind).hosts[0].namespace
            words = ["tools.pictures.talker", CLUSTERS[number % 3], str(PEERS), *known]
            talker = subprocess.Popen(host.enter([sys.executable, "-m", *words]))
            stack.callback(talker.wait)
            stack.callback(talker.kill)
        yield node, world.introducers, f"{other.address}:3511"
