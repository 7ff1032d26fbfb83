"""Builds what the tests of the core need beside the package, and sets the stage for attacks."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.hostile.stage import Stage


@pytest.fixture
def stage() -> Iterator[Stage]:
    """A node with the default settings."""
    if os.geteuid() != 0:
        pytest.skip("forging a source address needs a raw socket")
    with Stage() as made:
        yield made
