"""Fixtures for srpnode.js: a node, and peers of all kinds in one cluster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.browser.scripts import Scripts
from tests.support.clients.fixtures import (
    new_world,
    node,
    reference_process,
    shared_net,
)
from tests.support.servers.fixtures import Net

__all__ = ["new_world", "node", "reference_process", "shared_net"]


@pytest.fixture
def net(shared_net: Net) -> Net:
    return shared_net


@pytest.fixture(scope="module")
def scripts(shared_net: Net) -> Iterator[Scripts]:
    made = Scripts(shared_net)
    try:
        yield made
        errors = made.process.errors()
    finally:
        made.process.close()
    assert not errors, "\n".join(errors)
