"""The matrix of all network kinds: one room with a member in each, and every pair talks."""

import contextlib
import itertools
import os
import sys
import time

from tests.support.base.waiting import eventually
from tests.support.clients.internet import (
    CLUSTER,
    EVENT,
    HOME_LINK,
    SUBCLUSTER,
    Internet,
    exchange,
    settle,
)
from tests.support.clients.pages import poll
from tests.support.lab.nat import NatKind
from tests.support.lab.networks import NetworkKind, Networks
from tests.support.wire.reference import Client, reference_command
from tools.node import node, web_dir

BROWSERS = ("chromium", "firefox")
PROGRAMS = {
    "python": lambda: [sys.executable, "-m", "tests.support.clients.driver"],
    "nodejs": lambda: [node(), str(web_dir() / "tests" / "driver.js")],
    "reference": reference_command,
}
KINDS = (*NatKind, *NetworkKind)
EVENT_BYTES = 3000  # needs full-size datagrams


class AnyNetwork(Internet):
    """An internet with IPv6, whose homes are of any kind."""

    def __init__(self, link=HOME_LINK):
        super().__init__(link)
        self.kind = NatKind.PORT_RESTRICTED  # of the next home
        self.sites = {}  # by client
        self.ready_s = {}
        self.more = {}  # options of the next client

    def extend_world(self):
        self.networks = Networks(self.world)

    def __exit__(self, *error):
        self.networks.close()
        super().__exit__(*error)

    def home(self, name, nat=None):
        self.homes[name] = self.networks.site(name, self.kind, self.link)
        return self.homes[name].hosts[0]

    def join(self, program, kind, entries=None):
        """A ready member of the room, in a new home."""
        self.kind = kind
        entries = entries or self.server.entries
        if program in BROWSERS:
            driver = self.page(program, is_local=True)
        elif kind is NetworkKind.NAT64:
            driver = self.terminal(self.networks.with_dns64(PROGRAMS[program]()))
            entries = [Listed(entry["address"], entry["port"]) for entry in entries]
        else:
            driver = self.terminal(PROGRAMS[program]())
        *_, site = self.homes.values()
        with contextlib.suppress(RuntimeError):  # refused, but only once the program has started
            driver.request("info", client="")
        began_s = time.monotonic()
        address = site.hosts[0].address if program == "reference" else "::"
        options = {"cluster": CLUSTER, "more": self.more}
        client = settle(Client(driver, f"{program} {kind}", address, entries, **options))
        self.sites[client], self.ready_s[client] = site, time.monotonic() - began_s
        if kind is NetworkKind.SMALL_MTU and program not in BROWSERS:
            await_transport(client, "tcp")
        return client


class Listed:
    """A bootstrap node that is known only as HOST:PORT."""

    def __init__(self, host, port):
        self.wire = lambda: f"{host}:{port}"


def await_transport(client, transport):
    poll(lambda: client.info()["transport"] == transport, f"{client} over {transport}")


def talk(clients):
    """Each member publishes an event and sends each other one a message. All must arrive."""
    pairs = {pair: os.urandom(EVENT_BYTES) for pair in itertools.permutations(clients, 2)}
    for sender, receiver in pairs:
        sender.wait_join(receiver)
    exchange(clients, EVENT_BYTES)
    for (sender, receiver), data in pairs.items():
        send_when_known(sender, receiver, data)
        if receiver.name.startswith("reference"):  # it reassembles only one message at a time
            await_message(sender, receiver, data)
    for (sender, receiver), data in pairs.items():
        await_message(sender, receiver, data)


def send_when_known(sender, receiver, data):
    """Sends a message once. A reference peer forgets a partner that was silent for a keep-alive,
    and refuses to send until the node has introduced the two again.
    """

    def is_accepted():
        try:
            sender.stream(SUBCLUSTER, EVENT, data, to=receiver)
        except RuntimeError as error:
            if sender.name.startswith("reference") and "does not know" in str(error):
                return False
            raise
        return True

    eventually(is_accepted, f"{sender} to know {receiver}", nap_s=0.5)


def await_message(sender, receiver, data):
    try:
        receiver.wait_message(data)
    except AssertionError as error:
        raise AssertionError(f"no message from {sender} at {receiver}") from error


def path(client, other):
    return next(peer["path"] for peer in client.info()["peers"] if peer["peerId"] == other.peer_id)


def print_table(programs):
    """The first program runs in every kind of network, the second in each NetworkKind."""
    with AnyNetwork() as internet:
        rows = [internet.join(programs[0], kind) for kind in KINDS]
        columns = [internet.join(programs[1], kind) for kind in NetworkKind]
        talk(rows + columns)
        print(f"every pair exchanged events; paths to {programs[1]}:\n")
        print(f"{'':26} {'ready':>6} {'over':5}", *(f"{kind:12}" for kind in NetworkKind))
        for row in rows + columns:
            paths = (f"{'' if other is row else path(row, other):12}" for other in columns)
            print(
                f"{row.name:26} {internet.ready_s[row]:4.1f} s {row.info()['transport']:5}", *paths
            )
