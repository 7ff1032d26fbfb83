"""What a release has stored opens whole. The folders in stored/ never change."""

import json
import shutil
import socket

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec
from srpnode.daemon.state.handover import read_cache
from tests.compat.recorded import releases_with
from tests.compat.stored import stage
from tests.support.clients.internet import Internet
from tests.support.clients.release import TODAY
from tests.support.core.applications import Host
from tests.support.core.world import SUB, Peer, World, named, only
from tests.support.servers.running import DEADLINE_S, SRPNODE, Running

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("stored")]  # they share fixed endpoints
LANGUAGES = ["python", "nodejs"]
LATER_S, EARLIER_S = stage.TIME_S + 3600, stage.TIME_S - 3600
WEEK_S = 7 * 86_400


@pytest.fixture(params=releases_with("receive.ticket"))
def stored(request, tmp_path):
    folder = shutil.copytree(stage.HERE / request.param, tmp_path / "stored")
    (folder / "key").chmod(0o600)  # git does not keep the mode
    return folder


@pytest.fixture
def fixed_node():
    with stage.fixed_node(TODAY.srpnode) as node:
        yield node


def deliver(application, peers):
    members = {name: {"state": name, "peers": peers} for name in ("sender", "reader")}
    return application.request("deliver", time_s=LATER_S, count=2, **members)


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_folder_keeps_identity_outbox_and_delivered_ids(stored, fixed_node, language):
    expected = json.loads((stored / language / "expected.json").read_text())
    application = stage.Application(language, TODAY, stored / language)
    assert deliver(application, fixed_node.ask("info")) == expected


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_folder_keeps_the_logical_clock(stored, language):
    _, seen, _ = json.loads((stored / language / "expected.json").read_text())["history"][0]
    application = stage.Application(language, TODAY, stored / language)
    reader = {"state": "reader", "peers": stage.SILENT}
    assert application.request("queue", time_s=EARLIER_S, sender=reader, text="reply") > seen


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_folder_keeps_the_known_peers(stored, language):
    _, (peer_id, _) = json.loads((stored / language / "expected.json").read_text())["identities"]
    application = stage.Application(language, TODAY, stored / language)
    reader = {"state": "reader", "peers": stage.SILENT}
    command = application.command("idle", time_s=LATER_S, reader=reader)
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.bind(tuple(stage.SENDER.values()))
        sender.settimeout(DEADLINE_S)
        with Running(*command, cwd=application.folder):
            assert codec.read_message(sender.recv(2048))["requesterPeerId"] == peer_id


def test_indexeddb_keeps_identity_outbox_and_delivered_ids(laboratory, stored):
    recorded = json.loads((stored / "indexeddb.json").read_text())
    with Internet(link=None) as internet:
        page = stage.open_page(internet, TODAY)
        page.request("restore", databases=recorded["databases"])
        assert deliver(page, internet.server.entries) == recorded["expected"]


def test_a_ticket_reaches_the_host_with_its_key_file(stored, fixed_node):
    with socket.create_server(("127.0.0.1", 0)) as service:
        service.settimeout(DEADLINE_S)
        expose = ["expose", service.getsockname()[1], stage.VIA, "--key-file=key"]
        with Running(SRPNODE, *expose, cwd=stored) as host:
            assert host.line() == (stored / "connect.ticket").read_text()
            with Running(SRPNODE, "connect", "@connect.ticket", cwd=stored) as guest:
                with service.accept()[0] as connection:
                    connection.sendall(b"greeting")
                assert (guest.finish(), guest.output) == (0, b"greeting")


def test_a_partial_download_resumes_with_its_ticket(stored, fixed_node):
    offer, target = stage.write_offer(stored), stored / "partial"
    with Running(SRPNODE, "send", offer, stage.VIA, "--key-file=key", cwd=stored) as sender:
        sender.line()
        with Running(SRPNODE, "receive", "@../receive.ticket", cwd=target) as receiver:
            assert receiver.finish() == 0
    assert b"3,000 of them from an earlier attempt" in receiver.output
    assert {name: (target / "offer" / name).read_bytes() for name in stage.FILES} == stage.FILES
    assert [path.name for path in target.iterdir()] == ["offer"]


@pytest.mark.parametrize("commit", releases_with("cache"))
def test_a_cache_that_was_handed_over_is_served(commit):
    """Its expiry times count from a boot, so the core runs in virtual time."""
    stored = stage.HERE / commit
    recorded = json.loads((stored / "cache.json").read_text())
    world = World(mono_us=recorded["uptime_s"] * 1_000_000)
    with (stored / "cache").open("rb") as file:
        assert read_cache(world.node, file) == (3, "")
    peer, sent = world.connect(Peer("198.51.100.8")), []
    for text in recorded["texts"]:
        sent += world.send(peer, peer.query(named(text), named(f"query {text}"), world.wall_ms))
    assert [each.frame["message"].decode() for each in only(sent, codec.QUERY)] == recorded["texts"]


@pytest.mark.parametrize("commit", releases_with("short_id"))
def test_a_cache_keeps_packets_with_a_short_cluster_id(commit):
    folder = stage.HERE / commit / "short_id"
    recorded = json.loads((folder / "cache.json").read_text())
    world = World(mono_us=recorded["uptime_s"] * 1_000_000)
    with (folder / "cache").open("rb") as file:
        assert read_cache(world.node, file) == (3, "")

    peer = world.prove(Peer("198.51.100.8", cluster=stage.SHORT_CLUSTER_ID, subcluster=SUB))
    world.send(peer, peer.join())
    world.advance(5)

    frames = [each.frame for each in only(peer.received, codec.PUBLISH)]
    assert sorted(frame["message"].decode() for frame in frames) == recorded["texts"]
    assert {frame["cluster_id"] for frame in frames} == {stage.SHORT_CLUSTER_ID}


@pytest.mark.parametrize("commit", releases_with("retained"))
def test_retained_packets_keep_their_age_and_the_members_that_have_had_them(commit):
    folder = stage.HERE / commit / "retained"
    recorded = json.loads((folder / "cache.json").read_text())
    application = Application("cluster", cache_retention="7d")
    host = Host(application, mono_us=recorded["uptime_s"] * 1_000_000)

    def join(address, peer_id=b""):
        peer = host.prove(Peer(address, peer_id=peer_id, subcluster=SUB))
        host.send(peer, peer.join())
        host.advance(5)
        return [each.frame["message"].decode() for each in only(peer.received, codec.PUBLISH)]

    with (folder / "cache").open("rb") as file:
        assert read_cache(host.node, file) == (3, "")
    assert join("198.51.1.1", bytes.fromhex(recorded["served"])) == []
    assert join("198.51.2.1") == recorded["texts"]
    host.pass_time(WEEK_S - recorded["age_s"] - 3600)
    host.advance(200)
    assert join("198.51.3.1") == recorded["texts"]
    host.pass_time(3600)
    host.advance(200)
    assert join("198.51.4.1") == []
