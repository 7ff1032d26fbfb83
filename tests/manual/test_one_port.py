"""A server with a private address, of which the internet reaches only the HTTP port."""

import json
import subprocess
import sys
import tomllib

import pytest

from srpnode import create_secret
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.evaluator import PAGE, Evaluator, node_command
from tests.support.clients.internet import Internet
from tests.support.clients.manual import blocks
from tests.support.lab.fixtures import laboratory

__all__ = ["laboratory"]

pytestmark = pytest.mark.full

PRIVATE = "10.9.0.2"
FIREWALL = """table inet one_port { chain input {
    type filter hook input priority 0
    iifname wan meta l4proto udp drop
    iifname wan tcp dport 3515 drop
}; }"""
SLOW_CLOCK = "const { now } = Date; Date.now = () => now() - 3_600_000"
SEND = """
my.room = await join(url, 'chat', secret)
const { time } = await my.room.send('said', name)
return Math.abs(time - new Date())
"""
CALL_THE_AUTHORS = f"""
import sys
from srpnode.sync import join
with join(*sys.argv[1:]) as room:
    for event in room.latest("said", 2):
        print(event.data, room.call(event.author, "name", timeout_s={DEADLINE_S}))
"""


def read_status(server):
    return json.loads(server.run("status", "--json"))


def test_events_need_no_gateway_session_and_calls_work_through_one_port(laboratory):
    (settings,) = blocks("docs/reference/deployment.md", "toml", "One port")
    port = tomllib.loads(settings)["http"]["listen"].rpartition(":")[2]
    with Internet(link=None) as internet:
        server = internet.server
        server.namespace.ip(f"addr add {PRIVATE}/32 dev lo")
        server.namespace.nft(FIREWALL)
        settings = settings.replace("app.example.org", server.address)
        server.hide(PRIVATE, f'{settings}[[application]]\nname = "chat"\nhistory = "7d"\n')
        url, secret = f"http://{server.address}:{port}", create_secret()
        page = Evaluator(internet.page("chromium", PAGE), url=url, secret=secret, name="page")
        nodejs = Evaluator(internet.terminal(node_command()), url=url, secret=secret, name="node")
        eventually(lambda: read_status(server)["http"], "the HTTP service")

        page(SLOW_CLOCK)
        assert page(SEND) < 1000 * DEADLINE_S, "the page goes by the server's clock"
        nodejs(SEND)
        status = read_status(server)
        assert status["web"]["sessions"] == 0
        assert "advertise" not in str(status["conditions"])

        for member in (page, nodejs):
            member("my.room.handle('name', () => name)")
        program = [sys.executable, "-c", CALL_THE_AUTHORS, url, "chat", secret]
        output = subprocess.check_output(internet.home("python").namespace.enter(program))
        assert output == b"page page\nnode node\n"
