"""A private server relays transfers between two homes, over UDP, TCP and WebSocket."""

import json
import os
import re
import time
from contextlib import ExitStack

import pytest

from srpnode.cli.reload import await_parts
from srpnode.config.load import load
from srpnode.core import tokens
from srpnode.daemon.commands import control
from srpnode.daemon.main_loop import UPKEEP_S
from tests.support.base.waiting import eventually, settled
from tests.support.lab.nat import NatKind
from tests.support.lab.networks import block_udp
from tests.support.lab.world import INTRODUCERS, World
from tests.support.servers.running import SRPNODE, Running, partial_bytes, wait_for

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("private")]

NODE = INTRODUCERS[0]
URL = f"http://{NODE}:3516"
NO_TUNNEL = "table inet office { chain forward {\ntype filter hook forward priority 0; tcp dport 3515 reject\n}\n}"
TRANSPORTS = ["udp", "tcp", "websocket"]
FILE_BYTES = 100_000_000
IN_FLIGHT_BYTES = 4_000_000  # relayed before the revocation, but not yet written


class Server(ExitStack):
    def __init__(self, folder):
        super().__init__()
        self.folder = folder

    def boot(self):
        self.world = self.enter_context(World())
        self.homes = {n: self.world.site(n, NatKind.SYMMETRIC) for n in ("host", *TRANSPORTS)}
        block_udp(self.homes["tcp"])
        block_udp(self.homes["websocket"])
        self.homes["websocket"].edge.run("nft", "-f", "-", stdin=NO_TUNNEL)
        self.world.part(self.homes["host"], self.homes["udp"])
        self.configure()
        for command in ("run", "web", "http"):
            words = self.world.introducers.enter([SRPNODE, command, "-c", "node.toml"])
            process = self.enter_context(Running(*words, cwd=self.folder))
            wait_for(lambda process=process: re.search(" (serves|listens) ", process.log), command)

    def configure(self, revoked=()):
        (self.folder / "node.toml").write_text(f"""
            state_dir = "{self.folder}/state"
            listen = [
                {{name = "a", advertise = "{NODE}", port = 3511, probe_port = 3513}},
                {{name = "b", advertise = "{NODE}", port = 3512, probe_port = 3514}},
            ]
            control.socket = "{self.folder}/socket"
            web = {{state_dir = "{self.folder}/web", status_file = "{self.folder}/web.json"}}
            http.listen = "{NODE}:3516"
            access.require_token = true
            issuer = [{{name = "node", revoked = {list(revoked)}}}]
            """)

    @property
    def config(self):
        return load(str(self.folder / "node.toml")).config

    def ask(self, command):
        return control.ask(self.config, command)

    def run(self, home, *words):
        return Running(*self.homes[home].hosts[0].namespace.enter([SRPNODE, *words]))

    def mint(self, subject):
        secret = bytes.fromhex((self.folder / "state/node.secret").read_text())
        return tokens.derive(secret, f"node:{int(time.time()) + 3600}:{subject}").text

    def volumes(self):
        """Bytes by the node's count, and by that of its interface."""
        asked_s = time.time()
        files = self.folder / "web.json", self.folder / "state/http.json"
        eventually(
            lambda: all(json.loads(file.read_text())["time"] > asked_s for file in files),
            "a new status of the gateway and the HTTP service",
        )
        time.sleep(UPKEEP_S)
        self.ask("status")  # after this response, the node does the upkeep that is due
        row = re.search("wan:(.*)", self.world.introducers.run("cat", "/proc/net/dev"))[1].split()
        return self.ask("status")["volume"]["used"], int(row[0]) + int(row[8])


@pytest.fixture(scope="module")
def server(laboratory, tmp_path_factory):
    with Server(tmp_path_factory.mktemp("private")) as made:
        made.boot()
        yield made


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_guests_transfer_is_counted_and_ends_at_revocation(server, transport, tmp_path):
    (tmp_path / "file").write_bytes(os.urandom(FILE_BYTES // 100) * 100)
    access = "--via", URL, "--token", server.mint(transport)
    before = server.volumes()
    with (
        server.run("host", "send", tmp_path / "file", *access) as sender,
        server.run(transport, "receive", sender.line(), "--into", tmp_path / "in"),
    ):
        wait_for(lambda: partial_bytes(tmp_path / "in") > 3_000_000, "a first part")
        server.configure(revoked=[transport])
        server.ask("reload")
        await_parts(server.config)
        after = server.volumes()
        received = partial_bytes(tmp_path / "in")

        assert 0 < settled(lambda: partial_bytes(tmp_path / "in"), 1) < received + IN_FLIGHT_BYTES
    counted, moved = after[0] - before[0], after[1] - before[1]
    print(f"{transport}: counted {counted} of {moved} bytes")
    assert counted == pytest.approx(moved, rel=0.1)
