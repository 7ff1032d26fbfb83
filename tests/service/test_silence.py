"""A real node, a Python peer and srpnode.js agree by short keep-alives, also behind the gateway."""

import asyncio
from contextlib import closing

import pytest

from srpnode import Encryption, network
from srpnode.gateway.rules import MARK_MIN_S
from tests.service.private import CHAT, mint, settings, without_udp
from tests.support.base.coroutines import aside, asynchronous
from tests.support.base.waiting import IS_LONG
from tests.support.base.waiting import eventually_async as eventually
from tests.support.servers.site import Site
from tests.support.wire.reference import Client, ReferenceProcess
from tools.node import node, web_dir

pytestmark = pytest.mark.full

__all__ = ["without_udp"]

KEEP_ALIVE_S = 3
SILENT_KEEP_ALIVES = 6  # longer than a validation at the node
TOP = f"keep_alive = {KEEP_ALIVE_S}.0"
ROOM, EVENT = "room", "news"


@pytest.fixture
def site():
    with Site(*settings(), top=TOP) as made:
        yield made


@pytest.fixture
def driver():
    with closing(ReferenceProcess([node(), str(web_dir() / "tests/driver.js")])) as process:
        yield process
        assert process.errors() == []


def start(site, driver, name, address):
    more = {"peers": site.url, "token": mint(site, name).text}
    options = {"cluster": "chat", "keep_alive_ms": 1000 * KEEP_ALIVE_S, "more": more}
    client = Client(driver, name, address, [], **options)
    client.ready()
    client.listen(ROOM, EVENT)
    return client


async def count_during_silence(site):
    """The joins and the short keep-alives that the node receives."""

    async def count():
        identities = (await aside(site.node.ask, "status"))["identities"]
        names = "in_join", "keep_alives"
        return [sum(each["counters"].get(name, 0) for each in identities) for name in names]

    before = await count()
    assert before[0] > 0
    await asyncio.sleep(SILENT_KEEP_ALIVES * KEEP_ALIVE_S)
    return [after - each for each, after in zip(before, await count(), strict=True)]


@asynchronous
async def test_joins_stop_nobody_leaves_and_a_revocation_still_counts(site, driver, without_udp):
    direct = await aside(start, site, driver, "direct", "127.0.0.76")
    behind = await aside(start, site, driver, "behind", without_udp)
    options = {"token": mint(site).text, "keep_alive_s": KEEP_ALIVE_S}
    async with await network(cluster_id=CHAT, peers=site.url, **options) as python:
        room = await python.subcluster(Encryption.create_shared_key(ROOM))
        left = []
        room.on("#leave", left.append)
        await eventually(lambda: len(room.peers) == 2, "both members")
        assert behind.info()["transport"] != "udp"

        while (counts := await count_during_silence(site))[0] != 0:
            print("joins and keep-alives:", counts)

        assert counts[1] > 0
        if IS_LONG:  # only keep-alives can have prolonged the admission at the gateway
            await asyncio.sleep(MARK_MIN_S)
        await aside(behind.stream, ROOM, EVENT, b"still here", to=direct)
        await aside(direct.wait_message, b"still here")
        assert [left, direct.events("leave"), behind.events("leave")] == [[], [], []]

        site.configure(*settings(issuer='revoked = ["behind"]'), top=TOP)
        await aside(site.node.ask, "reload")
        await aside(behind.wait, "offline", lambda event: event["name"] == "AccessError")
        await eventually(lambda: len(room.peers) == 1, "#leave of the revoked member")
