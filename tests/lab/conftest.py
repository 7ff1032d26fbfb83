"""Skips the laboratory's tests loudly where it cannot run."""

import pytest

from tests.support.lab.fixtures import _need, laboratory
from tests.support.lab.requirements import missing_reference

__all__ = ["laboratory"]


@pytest.fixture(scope="session")
def reference_peers(laboratory: None) -> None:
    """The machine can also run reference peers in them."""
    _need(missing_reference())
