"""Skips the laboratory's tests loudly where it cannot run."""

import pytest

from tests.support.lab.requirements import missing


def _need(reason: str | None) -> None:
    if reason is not None:
        pytest.skip(f"NO NAT LABORATORY HERE: {reason}")


@pytest.fixture(scope="session")
def laboratory() -> None:
    """The machine can build worlds."""
    _need(missing())
