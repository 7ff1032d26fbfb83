"""History accepts a client's proofs only if they name this server."""

import socket

import aiohttp
import pytest

from srpnode import NetworkError
from srpnode.config.schema import Config, Listen
from srpnode.core.logwire import LogError
from srpnode.history.serving.hosts import Hosts
from srpnode.sync import create_secret, join
from tests.support.base import needs
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually
from tests.support.lab.namespaces import Namespaces
from tests.support.servers import proxies
from tests.support.servers.command import srpnode
from tests.support.servers.site import Site
from tests.support.wire.log_client import Client

CHAT = "[[application]]", 'name = "chat"', 'history = "7d"'

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("hosts")]


@pytest.fixture(scope="module")
def site():
    with Site(*CHAT, gateway=False) as running:
        yield running


@asynchronous
async def test_by_default_only_the_own_names_are_accepted(site):
    async with aiohttp.ClientSession() as session:
        for host in "localhost", "127.0.0.1", "::1", socket.gethostname():
            await (await Client.connect(session, site.url, "chat", host)).socket.close()
        for host in "other.test", "auto":
            with pytest.raises(LogError, match=r"history\.hosts"):
                await Client.connect(session, site.url, "chat", host)


@asynchronous
async def test_an_application_without_history_is_told_so_under_any_name(site):
    async with aiohttp.ClientSession() as session:
        with pytest.raises(LogError) as refusal:
            await Client.connect(session, site.url, "another", "other.test")
    assert refusal.value.code == "no_history"


@needs.root("a network namespace with further addresses")
def test_each_address_of_the_machine_and_the_advertised_ones_are_accepted():
    hosts = Hosts()
    hosts.configure(Config(listen=[Listen(advertise="Node.test:4511")]))
    hosts.advertised = {"203.0.113.9"}
    own = ["192.0.2.1", "192.0.2.2", "2001:db8::1", "node.test", "203.0.113.9"]
    foreign = ["198.51.100.7", "2001:db8::2"]
    with Namespaces() as namespaces:
        machine = namespaces.add("machine")
        for address in own[:3]:
            machine.ip(f"addr add {address} dev lo")
        machine.ip("route add default dev lo")
        machine.sysctl({"ipv4/ip_nonlocal_bind": 1})  # as with a floating address

        assert machine.call(lambda: [at for at in own + foreign if at in hosts]) == own


def test_behind_caddy_client_log_and_status_lead_to_the_setting(monkeypatch):
    look_up = socket.getaddrinfo
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda host, *rest, **more: look_up(host.replace("node.test", "127.0.0.1"), *rest, **more),
    )
    with Site(*CHAT, gateway=False) as site, proxies.running("caddy", site.port) as front:
        eventually(lambda: site.get("/srp/peers").status == 200, "the entries of the node")
        monkeypatch.setenv("SSL_CERT_FILE", str(front.certificate))
        place = f"https://node.test:{front.port}", "chat", create_secret()
        with pytest.raises(NetworkError, match=r"history\.hosts"), join(*place) as room:
            room.send("said", "refused")
        site.service.wait_for("'node.test': if that name is yours")
        status = srpnode("status", "-c", str(site.node.file)).stdout
        assert 'hosts = ["node.example.org"]' in " ".join(status.split())

        site.configure(*CHAT, "[history]", 'hosts = ["node.test"]')
        site.node.ask("reload")
        site.service.wait_for("applied: history.hosts")

        with join(*place) as room:
            room.send("said", "stored")
            assert [event.data for event in room.latest("said", 9)] == ["stored"]
        assert "hosts" not in srpnode("status", "-c", str(site.node.file)).stdout
