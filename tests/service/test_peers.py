"""/srp/peers, and whom the service takes for the client."""

import json
from collections import Counter
from ipaddress import ip_address

import pytest

from srpnode.service.peers import choose_others

pytestmark = pytest.mark.xdist_group("service")


def test_any_origin_gets_the_entries_that_info_prints(site):
    response = site.get("/srp/peers")
    assert json.loads(response.body)["peers"] == site.node.ask("info")
    assert response.headers["Access-Control-Allow-Origin"] == "*"


@pytest.mark.parametrize(
    ("source", "header", "client"),
    [
        ("127.0.0.1", "198.51.100.7", "198.51.100.7"),
        ("127.0.0.1", "forged, 203.0.113.1, 198.51.100.7", "198.51.100.7"),
        ("127.0.0.1", "198.51.100.7:4000, 127.0.0.1", "198.51.100.7"),
        ("127.0.0.1", "::ffff:198.51.100.7", "198.51.100.7"),
        ("127.0.0.1", "[2001:db8::7]:4000", "2001:db8::7"),
        ("127.0.1.2", "198.51.100.7", "127.0.1.2"),
    ],
)
def test_only_a_trusted_proxy_names_the_client(site, source, header, client):
    response = site.get("/srp/peers", {"X-Forwarded-For": header}, source)
    assert json.loads(response.body)["client"] == client


@pytest.mark.parametrize(
    ("headers", "status", "code"),
    [
        ({"Host": "node.example.org"}, 400, "no_forwarded_for"),
        ({"X-Real-IP": "198.51.100.7"}, 400, "no_forwarded_for"),
        ({"X-Forwarded-For": "unknown"}, 400, "bad_forwarded_for"),
        ({"X-Forwarded-For": ""}, 400, "bad_forwarded_for"),
        ({"X-Forwarded-For": "198.51.100.7, 192.0.2.1"}, 403, "denied"),
        ({}, 426, "no_upgrade"),
    ],
)
def test_a_refusal_names_its_cause(site, headers, status, code):
    response = site.get("/srp/tunnel", headers)
    assert (response.status, json.loads(response.body)["error"]) == (status, code)


@pytest.mark.parametrize(
    "path", ["/metrics", "/readyz", "/srp/metrics", "/srp/examples/../package.json", "/srp/%00"]
)
def test_nothing_else_is_exposed(site, path):
    assert site.get(path).status == 404


def test_clients_spread_evenly_and_a_new_server_moves_few():
    entries = [{"address": f"10.0.0.{n}", "port": port} for n in range(11) for port in (1, 2)]
    clients = [ip_address("10.1.0.0") + n for n in range(1000)]
    before = [choose_others(entries[:-2], client, 1) for client in clients]
    after = [choose_others(entries, client, 1) for client in clients]
    shares = Counter(first["address"] for first, _second in before)
    assert len(shares) == 10
    assert max(shares.values()) < 130
    assert all(new in (old, entries[-2:]) for old, new in zip(before, after, strict=True))
