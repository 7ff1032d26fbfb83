"""Fixtures of the tests of the HTTP service."""

import pytest

from tests.support.servers.site import Site


@pytest.fixture(scope="package")
def site():
    """Shared, so each test uses client addresses of its own."""
    rules = ("[access]", 'deny_prefixes = ["192.0.2.0/24", "127.0.9.0/24"]')
    with Site(*rules, web={"sessions_per_address": 2}) as running:
        yield running
        assert running.count("errors") == 0, running.service.wait_for("trouble")
