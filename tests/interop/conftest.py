"""Fixtures of the interoperation tests.

Whatever a test starts is stopped, and no honest peer may have noticed anything: an exception or
rejection in a reference client, or a datagram that it could not read, fails the test.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.lab.model.runner import Model
from tests.support.servers.fixtures import Clients, Net, StartNode, raw, start_node
from tests.support.servers.sut import Introducer
from tests.support.wire.reference import CANDIDATE, STABLE, VERSIONS

__all__ = ["raw", "start_node"]

ERRORS_SHOWN = 5


@pytest.fixture
def net() -> Net:
    return Net()


@pytest.fixture
def node(start_node: StartNode) -> Introducer:
    """A node with the default settings."""
    return start_node()


@pytest.fixture(params=[STABLE, pytest.param(CANDIDATE, marks=pytest.mark.full)])
def version(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each test with reference clients runs on both versions; `make test` runs only 0.5.4."""
    monkeypatch.setenv("SRPNODE_REFERENCE", request.param)


@pytest.fixture(
    scope="module",
    params=[pytest.param(each, marks=pytest.mark.xdist_group(each)) for each in VERSIONS],
)
def model(request):
    """Reference peers of each version, in virtual time."""
    return Model(request.param)


@pytest.fixture
def clients(version: None, net: Net, start_node: StartNode) -> Iterator[Clients]:
    made = Clients(net)
    try:
        yield made
        errors = [e for e in made.process.errors() if not any(text in e for text in made.forgiven)]
    finally:
        made.process.close()
    if errors:
        distinct = list(dict.fromkeys(errors))[:ERRORS_SHOWN]
        pytest.fail(
            f"reference clients noticed {len(errors)} things, among them:\n" + "\n".join(distinct)
        )
