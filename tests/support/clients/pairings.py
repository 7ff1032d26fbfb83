"""One room with a member of each kind, for the tests and the benchmark of delivery."""

import itertools
import os
import sys
from functools import partial

from tests.support.clients.internet import SUBCLUSTER, settle, wait_direct
from tests.support.clients.pages import poll
from tests.support.lab.nat import NatKind
from tests.support.wire.reference import Client
from tools.node import node, web_dir

BROWSERS = ("chromium", "firefox")
HOST = "192.168.1.2"


class Member(Client):
    def ask(self, operation, **arguments):
        return self._request(operation, subcluster=SUBCLUSTER, **arguments)

    def send(self, other, sizes):
        return self.ask("send", to=other.peer_id, sizes=sizes)

    def act(self, action, other=None, **options):
        """Runs a function of tests/support/clients/streaming.py or web/tests/streaming.js."""
        return self.ask("streaming", action=action, to=other and other.peer_id, **options)

    def flush(self):
        self._request("flush")

    def received(self, other):
        return self._request("received", sender=other.peer_id)

    def has_session(self, other):
        return self.ask("members").get(other.peer_id, {}).get("reliable")


def join(internet, program, name, cluster, peer_id=None, **options):
    entries = internet.server.entries
    settings = {"cluster": cluster, "peer_id": peer_id, "more": options}
    return settle(Member(program, f"{name} {cluster}", HOST, entries, **settings))


def gather(internet, pages, is_direct):
    """The members by kind. If not direct, programs are behind symmetric NATs, and pages use their
    gateway only."""
    nat = NatKind.PORT_RESTRICTED if is_direct else NatKind.SYMMETRIC
    script = [node(), str(web_dir() / "tests/driver.js")]
    commands = {
        "node": script,
        "node2": script,
        "python": [sys.executable, "-m", "tests.support.clients.driver"],
        "python2": [sys.executable, "-m", "tests.support.clients.driver"],
    }
    programs = pages | {name: internet.terminal(each, nat) for name, each in commands.items()}
    cluster = os.urandom(4).hex()
    members = {
        name: join(internet, program, name, cluster, direct=is_direct)
        for name, program in programs.items()
    }
    for member, other in itertools.permutations(members.values(), 2):
        poll(partial(member.has_session, other), f"a session from {member} to {other}")
    for member in members.values():
        member.act("serve")
    if is_direct:
        wait_direct([members[name] for name in pages])
        wait_direct([members["node"], members["node2"]])
    return members


def set_links(internet, link):
    """Makes this the link between any two homes."""
    for home in internet.homes.values():
        home.uplink.set(link.half())
