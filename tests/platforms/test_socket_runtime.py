"""The sample of the manual in the real Socket runtime, behind a NAT."""

import asyncio

import pytest

from srpnode import Encryption, network
from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.clients.internet import Internet
from tests.support.clients.socket_runtime import fill_in_sample, needs_runtime, running
from tests.support.lab.fixtures import laboratory

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]


async def talk(entries, application):
    settings = {"cluster_id": Encryption.create_cluster_id("hello"), "timeout_s": DEADLINE_S}
    async with asyncio.timeout(DEADLINE_S), await network(**settings, peers=entries) as net:
        room = await net.subcluster(Encryption.create_shared_key("lobby"))
        assert (await anext(room.events("said"))).decode() == "hello from JavaScript"
        await room.emit("said", "hello from Python")
        await eventually_async(lambda: "hello from Python" in application.output, "the reply")


def test_the_sample_of_the_manual_talks_with_a_python_client(laboratory, tmp_path):
    with Internet(link=None) as internet:  # the runtime does not retransmit
        entries = internet.server.entries
        home = internet.home("runtime").namespace

        with running(home, tmp_path, fill_in_sample(entries)) as application:
            internet.home("python").namespace.call(asyncio.run, talk(entries, application))
