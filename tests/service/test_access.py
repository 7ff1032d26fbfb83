"""Access tokens, quota and bandwidth limits in the gateway, its WebSocket and the log."""

import asyncio
import contextlib
import json
import subprocess
import time

import aiohttp
import pytest

from srpnode import AccessError, network
from srpnode.cli import busiest, traffic
from srpnode.core import codec, tokens
from srpnode.core.logwire import LogError
from srpnode.daemon.main_loop import UPKEEP_S
from srpnode.peer.crypto import Encryption
from srpnode.peer.transport import find, netcheck
from srpnode.peer.transport.bootstrap import Bootstrap
from tests.service.private import CHAT, mint, secret_of, settings, without_udp
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import EXPIRING_S, eventually
from tests.support.core.world import Peer, Sent
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Outside, Page
from tests.support.servers.node import DEADLINE_S
from tests.support.servers.site import Site
from tests.support.servers.tcp import TcpPage, Tunnel
from tests.support.servers.tunnel import Client
from tests.support.wire.log_client import Client as LogClient
from tools.node import node, web_dir

__all__ = ["without_udp"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("private-site")]

PAYLOAD = codec.encode(codec.STREAM, cluster_id=CHAT, message=bytes(1000))
TRANSPORTS = {
    "webrtc": lambda site: Page(site.gateway.at),
    "ice-tcp": lambda site: TcpPage(site.gateway.at),
    "tcp": lambda site: Tunnel(site.gateway.at),
    "websocket": Client,
}
each_transport = pytest.mark.parametrize("transport", TRANSPORTS)


def reload(site, **lines):
    """Returns when all processes follow the new settings."""
    site.configure(*settings(**lines))
    site.node.ask("reload")
    for _ in range(2):
        site.gateway.count("opened")
    site.status()


@pytest.fixture(scope="module")
def running():
    with Site(*settings()) as site:
        yield site


@pytest.fixture
def site(running):
    before = running.node.file.read_text()
    yield running
    if running.node.file.read_text() != before:
        reload(running)


def volume(site):
    """Includes all traffic so far, also that of the gateway and the HTTP service."""
    site.gateway.count("opened")
    site.status()
    time.sleep(UPKEEP_S)
    site.node.query("status")  # after this response, the node does the upkeep that is due
    return site.node.query("status")["volume"]["used"]


def join(member, token, room):
    def join_at(at):
        member.send(at, member.peer.connection_ping())
        ping = Sent(member.await_type(codec.PING)[1], at, "", 0)
        ids = bytes.fromhex(ping.message["requesterPeerId"]) + member.peer.peer_id
        proof = token.prove(b"srp-access1" + ping.message["pingId"].encode() + ids)
        message = codec.decode(member.peer.pong(ping))["message"]
        claims = token.claims.encode()
        member.send(at, codec.encode(codec.PONG, message=message, sig=claims, usr1=proof))
        member.send(at, member.peer.join())

    if token:
        member.join_at = join_at
    member.join(cluster=room, subcluster=room)


@contextlib.contextmanager
def pair(site, token, transport="tcp", outside="outside"):
    """A client of the gateway, and an admitted UDP peer in the same new room."""
    room = Encryption.create_cluster_id(str(time.time()))
    with TRANSPORTS[transport](site) as client, Outside(("127.0.0.1", site.node.ports[0])) as peer:
        join(peer, mint(site, outside), room)
        join(client, token, room)
        if token:
            client.send(client.await_intro(), b"hello")
            peer.send(peer.await_data(b"hello"), b"welcome")
            client.await_data(b"welcome")
        yield client, peer


def leave(member, at):
    member.received(0.1)
    member.send(at, member.peer.ping())
    cookie = codec.decode(member.await_type(codec.PONG)[1])["clock"]
    member.send(at, codec.encode(codec.STREAM, clock=cookie, usr1=b"leave"))
    member.received(0.1)


def assert_passes(sender, receiver):
    sender.send(receiver.peer.endpoint, PAYLOAD)
    receiver.await_data(PAYLOAD)


def passing(sender, receiver, count=1):
    for _ in range(count):
        sender.send(receiver.peer.endpoint, PAYLOAD)
    return receiver.received().count(PAYLOAD)


@contextlib.asynccontextmanager
async def log_of(site, token):
    async with aiohttp.ClientSession() as session:
        yield await LogClient.connect(session, site.url, "chat", token=token)


async def refusal_of(site, token):
    with pytest.raises(LogError) as caught:
        async with log_of(site, token):
            pass
    return str(caught.value)


def nodejs(site, *words):
    command = node(), web_dir() / "tests/private.js", site.url, *words
    done = subprocess.run(command, capture_output=True, timeout=4 * DEADLINE_S, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def test_a_refused_client_uses_up_no_quota(site):
    before = volume(site)
    with Client(site) as client, Outside(("127.0.0.1", site.node.ports[0])) as stranger:
        for member in (client, stranger):
            member.join()
            for _ in range(100):
                member.send(stranger.node, PAYLOAD)
                member.send(stranger.node, member.peer.connection_ping())

        assert volume(site) - before < 5_000


def test_files_count_but_a_refused_network_gets_only_its_share_of_the_quota(site):
    before = volume(site)
    size = len(site.get("/srp/srpnode.js").body)
    reload(site, limits=f'volume_bytes_per_month = {800 * size}\nvolume_action = "refuse"')

    statuses = [site.get("/srp/srpnode.js", source=f"127.1.1.{i}").status for i in range(1, 6)]

    assert statuses == [200, 200, 200, 503, 503]
    assert site.get("/srp/srpnode.js", source="127.1.2.1").status == 200
    assert volume(site) - before == pytest.approx(5 * size, rel=0.1)
    assert "drop_file_quota" in str(site.node.ask("status")["conditions"])


@each_transport
def test_a_client_without_a_token_gets_no_introduction_or_relay(site, transport):
    with pair(site, None, transport) as (client, peer):
        assert {data[4] for data in client.received()} <= {codec.PING, codec.PONG}
        assert (passing(client, peer), passing(peer, client)) == (0, 0)


@each_transport
def test_revocation_cuts_off_a_client_that_ignores_its_verdict(site, transport):
    with pair(site, mint(site, "gone"), transport) as (client, peer):
        reload(site, issuer='revoked = ["gone"]')

        assert (passing(client, peer), passing(peer, client)) == (0, 0)


@pytest.mark.parametrize("has_left", [False, True])
def test_revocation_cuts_a_udp_client_off_from_the_gateway(site, has_left):
    with pair(site, mint(site), outside="gone") as (client, peer), Outside(peer.node) as twin:
        twin.peer = Peer(*twin.socket.getsockname())  # another port of its symmetric NAT
        if has_left:
            leave(peer, peer.node)
        assert_passes(peer, client)
        assert_passes(twin, client)
        reload(site, issuer='revoked = ["gone"]')

        assert (passing(peer, client), passing(twin, client), passing(client, peer)) == (0, 0, 0)


def test_a_members_introduction_does_not_shield_a_udp_client_from_revocation(site):
    with pair(site, mint(site), outside="gone") as (client, peer):
        address, port = peer.peer.endpoint
        stamp = {"rendezvousAddress": address, "rendezvousPort": port}
        peer.send(peer.node, peer.peer.join(hops=2, requesterPeerId=64 * "a", **stamp))
        while not stamp.items() <= codec.read_message(client.await_type(codec.JOIN)[1]).items():
            pass
        peer.send(client.peer.endpoint, peer.peer.intro(peer.peer))
        assert_passes(peer, client)
        reload(site, issuer='revoked = ["gone"]')

        assert (passing(peer, client), passing(client, peer)) == (0, 0)


def test_revocation_cuts_off_a_session_that_has_left_the_node(site):
    with pair(site, mint(site, "gone")) as (client, peer):
        leave(client, tuple(client.greeting["nodes"][0]))
        assert "node:gone" not in str(site.node.ask("peers"))
        assert_passes(client, peer)
        reload(site, issuer='revoked = ["gone"]')

        assert (passing(client, peer), passing(peer, client)) == (0, 0)


def test_a_page_learns_no_subject_of_another_peer(site):
    room = Encryption.create_cluster_id("two members")
    with Tunnel(site.gateway.at) as client, Outside(("127.0.0.1", site.node.ports[0])) as peer:
        join(peer, mint(site, "ann"), room)
        join(client, mint(site, "bob"), room)

        assert codec.sha256(b"node:ann")[:8] not in client.await_type(codec.INTRO)[1]
        assert codec.sha256(b"node:bob")[:8] not in peer.await_type(codec.INTRO)[1]


@pytest.mark.parametrize(
    ("lines", "counter"),
    [
        ({"limits": "bandwidth_out_bytes_per_second = 16000"}, "drop_bandwidth_out"),
        (
            {"limits": 'volume_bytes_per_month = 1\nvolume_action = "throttle"'},
            "drop_bandwidth_out",
        ),
        ({"limits": 'volume_bytes_per_month = 1\nvolume_action = "refuse"'}, "drop_quota"),
        ({"application": "bytes_per_second = 16000"}, "drop_application"),
    ],
)
def test_a_limit_of_the_node_holds_in_the_gateway(site, lines, counter):
    before = site.gateway.count(counter)
    with pair(site, mint(site)) as (client, peer):
        volume(site)
        reload(site, **lines)

        assert passing(client, peer, 80) + passing(peer, client, 80) < 80
        assert site.gateway.count(counter) - before > 80


def test_relayed_bytes_count_once_for_volume_and_application_across_a_restart(site):
    def usage():
        return site.node.query("status")["identities"][0]["applications"]["chat"]["out_bytes"]

    with pair(site, mint(site), "websocket") as (client, peer):
        volume_before, usage_before = volume(site), usage()
        passing(client, peer, 200)
        site.gateway.count("opened")
        eventually(lambda: usage() - usage_before == 200 * len(PAYLOAD), "the usage")
        site.node.end()
        site.node.start()

        assert volume(site) - volume_before == pytest.approx(400 * len(PAYLOAD), rel=0.1)


def test_the_totals_of_the_busiest_have_what_a_client_sends_past_the_node(site):
    def bypassed():
        site.gateway.count("opened")
        return busiest.read_totals(site.node.query("status"))["bypassBytes"]

    with pair(site, mint(site), "websocket") as (client, peer):
        before = bypassed()
        assert passing(client, peer, 40) == 40

        assert bypassed() - before == pytest.approx(40 * len(PAYLOAD), rel=0.1)


@pytest.mark.parametrize("transport", ["webrtc", "websocket"])
def test_the_traffic_has_each_byte_once_on_its_way_to_a_peer_or_the_node(site, transport):
    def carried():
        site.gateway.count("opened")
        site.status()
        parts = traffic.by_process(site.node.query("status")).values()
        return sum(each.in_bytes for each in parts), sum(each.out_bytes for each in parts)

    with pair(site, mint(site), transport) as (client, peer):
        received, sent = carried()
        assert (passing(client, peer, 40), passing(peer, client, 20)) == (40, 20)
        for _ in range(30):
            client.send(("127.0.0.1", site.node.ports[0]), PAYLOAD)
        client.received()

        expected = received + 90 * len(PAYLOAD), sent + 60 * len(PAYLOAD)
        assert carried() == pytest.approx(expected, abs=8 * len(PAYLOAD))


@asynchronous
async def test_the_log_says_why_it_refuses_a_token(site):
    forged = tokens.Token(mint(site).claims, bytes(32))

    reasons = [await refusal_of(site, each) for each in (None, forged, mint(site, seconds=-1))]

    assert reasons == [tokens.EXPLANATIONS[f"token_{x}"] for x in ("missing", "invalid", "expired")]


@asynchronous
async def test_the_log_ends_only_the_expired_and_the_revoked(site):
    async with (
        log_of(site, mint(site, seconds=EXPIRING_S)) as expiring,
        log_of(site, mint(site, "gone")) as revoked,
        log_of(site, mint(site)) as staying,
    ):
        reload(site, issuer='revoked = ["gone"]')
        await asyncio.wait_for(asyncio.gather(expiring.reader, revoked.reader), DEADLINE_S)

        assert await staying.open()


@asynchronous
async def test_a_blocked_cluster_loses_the_log(site):
    async with log_of(site, mint(site)) as client:
        srpnode("block", CHAT.hex(), "-c", str(site.node.file), check=True)
        await asyncio.wait_for(client.reader, DEADLINE_S)

    assert await refusal_of(site, mint(site)) == tokens.EXPLANATIONS["cluster"]
    srpnode("unblock", CHAT.hex(), "-c", str(site.node.file), check=True)


@asynchronous
async def test_history_is_paced_and_counted(site):
    reload(site, limits="bandwidth_out_bytes_per_second = 150_000")
    before = volume(site)
    async with log_of(site, mint(site)) as client:
        room = await client.open()
        await room.append(record := room.make(400_000))

        assert await room.read_all() == [record]
    assert site.count("delayed") > 0
    assert volume(site) - before == pytest.approx(2 * len(record), rel=0.1)


@asynchronous
async def test_pushed_pages_are_paced_and_counted(site):
    reload(site, limits="bandwidth_out_bytes_per_second = 150_000")
    before = volume(site)
    delayed = site.count("delayed")
    async with log_of(site, mint(site)) as client, log_of(site, mint(site)) as writer:
        pages = await (await client.open("pushed")).follow()
        room = await writer.open("pushed")
        records = [room.make(50_000) for _ in range(6)]
        for record in records:
            await room.append(record)

        assert await pages.records(6) == records
    assert site.count("delayed") > delayed
    assert volume(site) - before == pytest.approx(2 * sum(map(len, records)), rel=0.1)


@asynchronous
async def test_an_exhausted_quota_refuses_log_and_files_and_tells_clients(site):
    async with log_of(site, mint(site)):
        assert volume(site) > 0
    reload(site, limits='volume_bytes_per_month = 1\nvolume_action = "refuse"')

    assert await refusal_of(site, mint(site)) == tokens.EXPLANATIONS["quota"]
    assert site.get("/srp/srpnode.js").status == 503
    assert nodejs(site, "refused", mint(site).text) == ["AccessError quota"]


@asynchronous
async def test_clients_without_udp_learn_of_an_exhausted_quota(site, without_udp):
    async with log_of(site, mint(site)):
        assert volume(site) > 0
    reload(site, limits='volume_bytes_per_month = 1\nvolume_action = "refuse"')
    peers = site.node.ask("info")

    async with await network(cluster_id=CHAT, peers=peers, address=without_udp) as net:
        with pytest.raises(AccessError, match="quota"):
            await net.ready(DEADLINE_S)
    assert nodejs(site, "tcp", json.dumps(peers), without_udp) == "quota"
    with pytest.raises(AccessError, match="quota"):
        await netcheck.measure(peers, DEADLINE_S)


def test_srpnode_js_reports_each_refusal(site):
    reload(site, issuer='revoked = ["gone"]\napplications = ["chat"]')
    forged = tokens.Token(mint(site).claims, bytes(32))
    given = forged, mint(site, seconds=-1), mint(site, "gone"), mint(site)

    errors = nodejs(site, "refused", "", *(token.text for token in given))

    codes = "token_missing", "token_invalid", "token_expired", "token_revoked", "cluster"
    assert errors == [f"AccessError {code}" for code in codes]


def test_srpnode_js_renews_its_token_for_node_and_log(site):
    assert nodejs(site, "renew", secret_of(site)) == {"errors": [], "read": "late", "direct": "hi"}


async def connect_over_tcp(site, address, monkeypatch):
    """The core reads the tunnel before it learns its nodes. A pause decides that race."""

    def adopt_late(*arguments, adopt=Bootstrap.adopt_server):
        time.sleep(0.3)
        adopt(*arguments)

    async def find_nothing(*_):
        """The search has sockets of its own, which the firewall would miss."""

    monkeypatch.setattr(find, "search", find_nothing)
    monkeypatch.setattr(Bootstrap, "adopt_server", adopt_late)
    options = {"token": mint(site).text, "address": address}
    async with await network(cluster_id=CHAT, peers=site.url, **options) as net:
        await net.ready(DEADLINE_S)
        assert net.transport != "udp"


def missing_tokens(site):
    identities = site.node.query("status")["identities"]
    return sum(each["counters"]["drop_token_missing"] for each in identities)


@asynchronous
async def test_a_valid_token_over_tcp_causes_no_refusal(site, without_udp, monkeypatch):
    before = missing_tokens(site)

    await connect_over_tcp(site, without_udp, monkeypatch)

    assert missing_tokens(site) == before
