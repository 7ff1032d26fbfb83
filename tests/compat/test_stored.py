"""What a release has stored opens whole. The folders in stored/ never change."""

import json
import shutil
import socket

import pytest

from srpnode.core import codec
from tests.compat.recorded import releases_with
from tests.compat.stored import stage
from tests.support.clients.internet import Internet
from tests.support.clients.release import TODAY
from tests.support.servers.running import DEADLINE_S, SRPNODE, Running

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("stored")]  # they share fixed endpoints
LANGUAGES = ["python", "nodejs"]
LATER_S, EARLIER_S = stage.TIME_S + 3600, stage.TIME_S - 3600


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
