"""Clients and nodes of 0.4.0 agree with today's on silent rooms, and on the end of a room."""

import json
import subprocess
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from tests.support.base.waiting import eventually
from tests.support.clients.release import TODAY, WITH_FEEDS, ReleasedNode
from tests.support.servers.sut import Settings, SrpNode

pytestmark = [pytest.mark.full, pytest.mark.long]

KEEP_ALIVE_S = 0.5
QUIET_EXCHANGES = 100  # with two identities: twenty keep-alives


@contextmanager
def idler(version, node, **options):
    """Yields a function that passes a command, and returns the counters."""
    WITH_FEEDS.require()
    options["peers"] = [entry.wire() for entry in node.entries]
    command = [*version.python, Path(__file__).with_name("idler.py"), json.dumps(options)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:

        def ask(line=""):
            print(line, file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        yield ask


def await_no_joins(ask):
    last = ask()

    def is_quiet():
        nonlocal last
        now = ask()
        if now["out_join"] != last["out_join"]:
            last = now
        return now["out_join"] and now["in_sync"] - last["in_sync"] > QUIET_EXCHANGES

    eventually(is_quiet, "keep-alives without joins")


@pytest.mark.parametrize("earlier", ["node", "client"])
def test_a_client_of_one_of_two_servers_stops_renewing(net, earlier):
    with ExitStack() as stack:

        def start(number, **settings):
            settings["keep_alive_s"] = KEEP_ALIVE_S
            if earlier == "node":
                return stack.enter_context(
                    closing(ReleasedNode(net, number, WITH_FEEDS, **settings))
                )
            node = SrpNode(net.node(number), net.pinger, Settings(**settings))
            return stack.enter_context(closing(node))

        server = start(1, peers=tuple(start(2).entries))
        version = TODAY if earlier == "node" else WITH_FEEDS
        await_no_joins(stack.enter_context(idler(version, server, keep_alive_s=KEEP_ALIVE_S)))


@pytest.mark.parametrize("leaver", [TODAY, WITH_FEEDS], ids=["today's leaves", "0.4.0 leaves"])
def test_both_ends_forget_each_other(node, leaver):
    stayer = WITH_FEEDS if leaver is TODAY else TODAY
    # The node has other clients, to which only a metered one is not introduced.
    with idler(leaver, node, metered=True) as leaving, idler(stayer, node, metered=True) as staying:
        eventually(lambda: leaving()["members"] == staying()["members"] == 1, "a meeting")
        # A greeting of the meeting that arrives after the goodbye would hold for ten minutes.
        met = staying()["keep_alives"] + leaving()["keep_alives"]
        eventually(
            lambda: staying()["keep_alives"] + leaving()["keep_alives"] > met, "a keep-alive"
        )
        leaving("leave")
        eventually(lambda: leaving()["peers"] == staying()["peers"] == 0, "no connection")
