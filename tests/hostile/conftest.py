"""Builds what the tests of the core need beside the package, and sets the stage for attacks."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.hostile.stage import Stage
from tests.support.base import needs


@pytest.fixture
def stage() -> Iterator[Stage]:
    """A node with the default settings."""
    needs.require_root("forging a source address")
    with Stage() as made:
        yield made
