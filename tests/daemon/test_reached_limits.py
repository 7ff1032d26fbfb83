"""A client that a connection limit turns away shows in the node's conditions."""

import pytest

from srpnode.daemon.health.reached_limits import Ceilings


@pytest.mark.parametrize(
    ("part", "counter", "setting"),
    [
        ("http", "drop_address_limit", "http.connections_per_address"),
        ("http", "drop_connection_limit", "http.connections"),
        ("web", "drop_sessions", "web.sessions"),
        ("web", "drop_address", "web.sessions_per_address"),
        ("web", "drop_prefix", "web.sessions_per_prefix"),
    ],
)
def test_a_connection_limit_raises_limit_reached(part, counter, setting):
    status = {"identities": [], "uptime": 1, part: {"counters": {counter: 1}}}
    found = [each[:2] for each in Ceilings().observe(status)]
    assert found == [("limit_reached", f"{setting} was reached ({counter})")]
