"""Long lists of addresses reach the gateway and the HTTP service whole."""

import socket
from ipaddress import ip_address

import pytest

from srpnode.config.load import load
from srpnode.process.gateway import IPV4_MAPPED, socket_path
from tests.support.base.replay import dice
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers import lists
from tests.support.servers.command import srpnode
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

HELLO = (7).to_bytes(2) + bytes(6) + b"+"
UNLIMITED = {"sessions_per_address": 0, "sessions_per_prefix": 0, "connections_per_minute": 0}


@pytest.fixture
def site():
    with Site(web=UNLIMITED, http={"connections_per_address": 0}) as running:
        running.tunnels = socket_path(load(str(running.node.file)).config.web)
        yield running


def passes_gateway(site, address):
    """Opens a tunnel as the HTTP service does, which names the address of the client."""
    with socket.socket(socket.AF_UNIX) as tunnel:
        tunnel.settimeout(DEADLINE_S)
        tunnel.connect(site.tunnels)
        tunnel.sendall((IPV4_MAPPED + ip_address(address).packed)[-16:] + HELLO)
        try:
            return b"{" in tunnel.recv(2048)
        except ConnectionResetError:
            return False


def verdicts(site, address):
    status = site.get("/srp/peers", {"X-Forwarded-For": address}).status
    return passes_gateway(site, address), {200: True, 403: False}[status]


def apply(site, **rules):
    lists.write_lists(site.node.file, **rules)
    site.node.ask("reload")


def test_both_agree_with_ipaddress(site):
    for allowed, denied in [(0, 1), (0, 25), (25, 0), (20, 10)]:
        access = lists.random_access(dice, allowed, denied)
        apply(site, allow_prefixes=access.allow_prefixes, deny_prefixes=access.deny_prefixes)

        expected = {at: (lists.is_allowed(access, at),) * 2 for at in lists.list_edges(access)}

        assert {at: verdicts(site, at) for at in expected} == expected, access


def test_the_last_entries_of_full_lists_apply(site):
    allowed, denied, blocked = (lists.long_list(5000, series) for series in range(3))
    wide = "3fff:ffff:ffff:ffff:ffff:1001::/96", "3fff:ffff:ffff:ffff:ffff:1002::/96"
    apply(site, allow_prefixes=[*wide, *allowed[2:]], deny_prefixes=denied)
    site.node.end()
    lists.save_blocks(site.node.directory / "state", blocked[:-1])
    site.node.start()
    last = [each[-1].removesuffix("/128") for each in (allowed, denied, blocked)]

    assert [verdicts(site, at) for at in last] == [(True, True), (False, False), (True, True)]

    site.node.query("block", what=last[2], seconds=3600)

    eventually(lambda: verdicts(site, last[2]) == (False, False), "the last block")
    assert site.node.query("status")["blocks"] == 5000


def test_doctor_names_the_rules_that_refuse_this_machine(site):
    apply(site, deny_prefixes=["127.0.0.0/8"])

    said = srpnode("doctor", "-c", str(site.node.file)).stdout

    assert "if [access] is meant to refuse this machine" in said
