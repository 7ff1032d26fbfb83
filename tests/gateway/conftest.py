"""Fixtures of the tests of the gateway for browsers."""

from collections.abc import Callable, Iterator

import pytest

from tests.support.servers.gateway import Gateway
from tests.support.servers.node import Node


@pytest.fixture
def make_gateway() -> Iterator[Callable[..., Gateway]]:
    """Makes a running node with its gateway; takes what Gateway.configure() takes."""
    made: list[Node] = []

    def make(**settings: object) -> Gateway:
        node = Node()
        made.append(node)
        gateway = Gateway(node)
        made.append(gateway)
        gateway.configure(**settings)  # type: ignore[arg-type]
        node.start()
        gateway.start()
        return gateway

    yield make
    for node in made:
        node.close()


@pytest.fixture
def gateway(make_gateway: Callable[..., Gateway]) -> Gateway:
    return make_gateway()
