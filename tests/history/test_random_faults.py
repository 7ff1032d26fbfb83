"""Clients write on the lossy link while services, the engine and clients fail by a seed.

SRPNODE_SEED chooses the order and the victims. SRPNODE_ROUNDS repeats and lengthens the faults.
"""

import asyncio
import json
import os
import random
import signal
import sqlite3
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager, nullcontext
from pathlib import Path

import pytest

from srpnode import Encryption, network
from srpnode.config.load import load
from srpnode.history.engines import database_path
from tests.history.cluster import Cluster
from tests.interop.waiting import eventually
from tests.lab.link import OUTAGE
from tests.node import node, web_dir
from tests.service.site import Site

SEED = int(os.environ.get("SRPNODE_SEED", 1))
ROUNDS = int(os.environ.get("SRPNODE_ROUNDS", 1))
APPLICATION = "[[application]]", 'name = "chat"', 'history = "7d"', "gossip = false"
DEADLINE_S = 120
HERE = Path(__file__).parent


class Client:
    """A writer's process, with one output file for each of its runs."""

    def __init__(self, folder, program, peers):
        self.name, self.runs = folder.name, []
        self._folder, self._program, self._peers = folder, program, peers
        self.start()

    def start(self):
        self.runs.append(self._folder.with_suffix(f".{len(self.runs)}"))
        with self.runs[-1].open("w") as output:
            argv = [*self._program, self._folder, self.runs[-1].name, *self._peers]
            self.process = subprocess.Popen(argv, stdout=output)

    def close(self):
        self.process.kill()
        self.process.wait()

    def said(self, kind, runs=None):
        assert self.process.poll() is None, f"{self.name} has ended"
        lines = (line for run in runs or self.runs for line in run.read_text().split("\n")[:-1])
        return [facts for first, *facts in map(json.loads, lines) if first == kind]

    def lacks(self, texts):
        received = {text for text, _ in self.said("received")}
        return {text for text in texts if not text.startswith(self.name)} - received


@contextmanager
def between(begin, end):
    begin()
    try:
        yield
    finally:
        end()


def shell(*argv):
    return lambda: subprocess.run(argv, check=True)


@contextmanager
def locked(path):
    with closing(sqlite3.connect(path, timeout=DEADLINE_S)) as database:
        database.execute("BEGIN IMMEDIATE")
        yield


def faults_of_client(client):
    def send(number):
        return lambda: client.process.send_signal(number)

    yield between(client.close, client.start)
    yield between(send(signal.SIGSTOP), send(signal.SIGCONT))


def faults_of_service(site):
    yield between(lambda: site.service.end(signal.SIGKILL), site.service.start)
    # Requests arrive and responses are lost, so clients cannot know what was committed.
    chain = f"chain cut {{ type filter hook input priority 0; tcp sport {site.port} drop; }}"
    yield between(shell("nft", f"table ip cut {{ {chain}; }}"), shell("nft", "delete table ip cut"))


def faults_of_engine(nats, site, index):
    if nats:
        yield between(lambda: nats.kill(index), lambda: nats.start(index))
        yield between(lambda: nats.pause(index), lambda: nats.resume(index))
    else:  # SQLite is killed with its service
        yield locked(database_path(load(str(site.node.file)).config))


def start_sites(stack, nats):
    """Their TCP with clients takes the lossy link too."""
    engine = ["[history]", f'engine = "{nats.url}"'] if nats else []
    count = 2 if nats else 1
    sites = [stack.enter_context(Site(*APPLICATION, *engine, gateway=False)) for _ in range(count)]
    mtu = "ip", "link", "set", "lo", "mtu"
    stack.enter_context(between(shell(*mtu, "1500"), shell(*mtu, "65536")))
    for match in (f"tcp {end} {site.port}" for site in sites for end in ("sport", "dport")):
        shell("nft", f"add rule netdev link divert {match} meta mark 0 fwd to emulator")()
    return sites


def wait_for_commits(clients):
    before = {client: len(client.said("confirmed")) for client in clients}

    def have_advanced():
        return all(len(client.said("confirmed")) > before[client] for client in clients)

    eventually(have_advanced, "each client commits again", DEADLINE_S)


async def read_log(site):
    """All events in log order, as a newcomer gets them."""
    cluster_id = Encryption.create_cluster_id("chat")
    async with await network(cluster_id=cluster_id, peers=site.url) as net:
        room = await net.subcluster(Encryption.create_shared_key("faults"), latest=0)
        messages = await room.older(1_000_000, DEADLINE_S)
    assert all(message.author for message in messages)
    return [message.decode().strip() for message in messages]


def check_reader(client, log):
    """Gossip during an outage has no cursor, and small events may pass a large one."""
    eventually(lambda: not client.lacks(log), f"{client.name} has every event", DEADLINE_S)
    assert (client.said("gap"), client.said("done")) == ([], [[0]])
    places = {text: place for place, text in enumerate(log)}
    for run in client.runs:
        received = client.said("received", [run])
        order = [places[text] for text, cursor in received if cursor and "-70000" not in text]
        assert order == sorted(order)
        assert len(received) == len(dict(received))
    assert any(cursor for _, cursor in client.said("received"))


@pytest.mark.parametrize("engine", ["sqlite", "jetstream"])
def test_every_confirmed_event_reaches_every_reader_in_log_order(link, tmp_path, engine):
    dice = random.Random(SEED)
    python = sys.executable, "-P", HERE / "writer.py"
    programs = {
        "a": python,
        "b": python,
        "c": (node(), HERE / "writer.mjs", web_dir() / "src/node.js"),
    }
    with ExitStack() as stack:
        nats = stack.enter_context(Cluster()) if engine == "jetstream" else None
        sites = start_sites(stack, nats)
        urls = [site.url for site in sites]
        clients = [
            stack.enter_context(closing(Client(tmp_path / name, program, urls)))
            for name, program in programs.items()
        ]

        for _ in range(ROUNDS):
            site, client = dice.choice(sites), dice.choice(clients)
            near = [*faults_of_client(client), link.changed(OUTAGE)]
            far = [*faults_of_service(site), *faults_of_engine(nats, site, dice.randrange(3))]
            near += [nullcontext()] * (len(far) - len(near))
            dice.shuffle(near)
            dice.shuffle(far)
            for of_client, of_server in zip(near, far, strict=True):
                wait_for_commits(clients)
                with of_server:
                    time.sleep(dice.uniform(0.2, 1))
                    with of_client:
                        time.sleep(dice.uniform(0.5, 2 * min(ROUNDS, 10)))
        (tmp_path / "stop").touch()
        eventually(lambda: all(each.said("done") for each in clients), "all flushed", DEADLINE_S)

        logs = [asyncio.run(read_log(site)) for site in sites]
        confirmed = {text for each in clients for texts in each.said("confirmed") for text in texts}
        assert confirmed <= set(logs[0])
        assert logs[0] == logs[-1]
        for client in clients:
            check_reader(client, logs[0])
