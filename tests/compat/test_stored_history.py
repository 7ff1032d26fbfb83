"""A release's history, tokens and reading positions open whole on today's private server."""

import json
import shutil
import socket
from contextlib import ExitStack, contextmanager

import pytest

from tests.compat.recorded import stored
from tests.compat.stored import stage
from tests.support.clients.release import TODAY
from tests.support.servers.running import DEADLINE_S, SRPNODE, Running

__all__ = ["stored"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("stored")]  # they share fixed endpoints


@contextmanager
def restored_server(stored, source, gateway=False):
    with ExitStack() as stack:
        nats = None
        if source == "nats":
            nats = stack.enter_context(stage.restored_nats(stored / "nats.tar.gz"))
        site = stage.private_site(TODAY, nats, gateway)
        shutil.copy(stored / "node.secret", site.node.directory / "state")
        if source == "sqlite":
            stage.restore_database(site, stored / "history.sqlite")
        stack.enter_context(site)
        if source == "export":
            stage.run_command(TODAY, site, "history", "import", stored / "export.srph")
        yield


@pytest.mark.parametrize(
    ("source", "kind"),
    [
        ("sqlite", "python"),
        ("export", "nodejs"),
        ("nats", "page"),
    ],
)
def test_readers_continue_and_newcomers_get_events_and_documents(stored, source, kind):
    recorded = json.loads((stored / "recorded.json").read_text())
    online = {"peers": stage.URL, "token": (stored / "token").read_text()}
    later = {"time_s": recorded["time_s"] + 3600}
    queued, nodejs = f"queued by {kind}", stage.Application("nodejs", TODAY, stored)

    with (
        restored_server(stored, source, gateway=kind == "page"),
        stage.open_client(kind, TODAY, stored, recorded["databases"]) as client,
    ):
        first, second = (
            client.request("read", reader=online | {"state": kind}, **later) for _ in range(2)
        )
        everything = nodejs.request("read", reader=online, **later)
        document = nodejs.request("edit", editor=online, edits=[], **later)

    # Small events may pass the large one.
    assert (sorted(first), second) == (sorted(stage.UNREAD), [])
    assert sorted(everything) == sorted([*stage.READ, *stage.UNREAD, queued])
    assert document["text"] == stage.DOCUMENT


def test_tickets_with_a_url_and_a_token_reach_their_hosts(stored):
    where = f"--via={stage.URL}", "--token=@token", "--key-file=../key"
    with restored_server(stored, "sqlite"), socket.create_server(("127.0.0.1", 0)) as service:
        service.settimeout(DEADLINE_S)
        with (
            Running(SRPNODE, "expose", service.getsockname()[1], *where, cwd=stored) as host,
            Running(SRPNODE, "send", "export.srph", *where, cwd=stored) as sender,
        ):
            assert host.line()
            assert sender.line()
            with Running(SRPNODE, "receive", "@receive.ticket", "--into=in", cwd=stored) as guest:
                assert guest.finish() == 0
            with Running(SRPNODE, "connect", "@connect.ticket", cwd=stored) as guest:
                with service.accept()[0] as connection:
                    connection.sendall(b"greeting")
                assert (guest.finish(), guest.output) == (0, b"greeting")
    assert (stored / "in/export.srph").read_bytes() == (stored / "export.srph").read_bytes()
