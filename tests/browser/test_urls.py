"""Peers that know only a URL, behind real proxies. The last test opens the firewall."""

import subprocess

import pytest

from tests.browser.office import KINDS, Office
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.internet import Internet, exchange, settle
from tests.support.clients.pages import poll
from tests.support.lab.fixtures import laboratory
from tests.support.servers.proxies import running
from tests.support.servers.sut import executable
from tests.support.wire.reference import WITH_REFERENCE, Client, reference_command

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("office")]


@pytest.fixture(scope="module")
def office(laboratory):
    with Internet(link=None) as internet, Office(internet) as made:
        yield made


@pytest.fixture(scope="module")
def reference(office):
    driver = office.internet.terminal(reference_command())
    return settle(Client(driver, "reference", "192.168.1.2", office.internet.server.entries))


@pytest.fixture
def start(office):
    """Starts a member of each kind."""
    peers = []

    def start_all(*urls, more=None):
        peers.extend(office.peer(kind, *urls, more=more) for kind in reversed(KINDS))
        return [settle(peer) for peer in peers]

    yield start_all
    for peer in peers:
        peer.close()
        assert peer.process.errors() == []


@pytest.mark.parametrize("front", ["caddy", "nginx"])
def test_all_peers_reach_a_reference_peer_through_only_a_proxy(office, reference, start, front):
    peers = start(f"{office.urls[front]}/missing", office.urls[front], more=WITH_REFERENCE)
    for peer in peers:
        peer.wait_join(reference)
        reference.wait_join(peer)

    exchange([*peers, reference])

    assert {peer.info()["transport"] for peer in peers} == {"websocket"}


@pytest.mark.parametrize("browser", KINDS[2:])
def test_a_web_worker_publishes(office, reference, browser):
    transport = office.driver(browser).request("worker", peers=office.urls["caddy"], text=browser)

    assert transport == "websocket"
    reference.wait_message(browser.encode())


@pytest.mark.parametrize("browser", KINDS[2:])
def test_a_page_learns_that_its_url_leads_to_another_site(office, browser):
    page = office.peer(browser, f"{office.urls['nginx']}/missing")

    error = page.wait("offline")
    page.close()

    assert error["name"] == "ServiceError"
    assert "not from srpnode" in error["text"]


@pytest.mark.parametrize("without", [["X-Forwarded-For"], ["X-Forwarded-For", "Host"]])
def test_nat_names_a_reverse_proxy_that_hides_its_clients(office, without):
    server = office.internet.server
    with running(
        "nginx", without=without, host=server.address, namespace=server.namespace
    ) as front:
        command = ["env", "no_proxy=*", f"SSL_CERT_FILE={front.certificate}", executable(), "nat"]
        command = server.namespace.enter([*command, "--via", front.url])
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=DEADLINE_S, check=False
        )

    assert "X-Forwarded-For" in done.stdout + done.stderr


def test_peers_follow_a_reinstalled_server_to_a_new_address_and_return_to_udp(office, start):
    peers = start(office.urls["caddy"])

    office.internet.server.forget_keys()
    office.internet.server.move(office.internet.world.allocate())
    exchange(peers)
    office.open_firewall()

    for peer in peers:
        poll(lambda peer=peer: peer.info()["transport"] == "udp", f"{peer} over UDP")
    exchange(peers)
