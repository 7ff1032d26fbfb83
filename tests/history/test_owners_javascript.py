"""Rooms with an owner in srpnode.js, against the real service. The scenes are in web/tests."""

import asyncio
import os
import subprocess

import pytest

from srpnode import Encryption, mint, network
from tests.support.base import replay
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.members import start_driver
from tests.support.lab.fixtures import laboratory
from tests.support.servers.cluster import Cluster
from tests.support.servers.site import Site
from tools.node import node, web_dir

__all__ = ["laboratory"]

# The tests share servers and a browser.
pytestmark = [pytest.mark.full, pytest.mark.xdist_group("owners javascript")]

APPLICATIONS = """
[[application]]
name = "chat"
history = "30d"
gossip = false
[[application]]
name = "gossip"
history = "30d"
"""
PRIVATE = '[access]\nrequire_token = true\n[[issuer]]\nname = "node"'

everywhere = pytest.mark.parametrize(
    ("driver", "server"),
    [
        pytest.param("node", "public", marks=pytest.mark.long),
        ("node", "private"),
        pytest.param("node", "nats", marks=pytest.mark.long),
        ("chromium", "public"),
    ],
    indirect=["driver"],
)


@pytest.fixture(scope="module")
def public():
    with Site(APPLICATIONS) as site:
        yield {"url": site.url}


@pytest.fixture(scope="module")
def private():
    with Site(PRIVATE, APPLICATIONS, gateway=False) as site:
        secret = (site.node.directory / "state/node.secret").read_text()
        yield {"url": site.url, "token": mint(secret, "user")}


@pytest.fixture(scope="module")
def nats():
    with Cluster(1) as cluster:
        engine = f'[history]\nengine = "{cluster.url}"\nreplicas = 1'
        with Site(engine, APPLICATIONS, gateway=False) as site:
            yield {"url": site.url}


@pytest.fixture(scope="module")
def driver(request):
    kind = getattr(request, "param", "node")
    if kind != "node":
        request.getfixturevalue("laboratory")
    with start_driver(kind) as running:
        yield running


def play(driver, scene, **options):
    defaults = {"application": "chat", "key": os.urandom(8).hex()}
    return driver.request("playOwners", scene=scene, **defaults | options)


@everywhere
def test_only_the_writer_publishes_and_erases(driver, server, request):
    seen = play(driver, "feed", **request.getfixturevalue(server))

    denied = dict.fromkeys(["emit", "snapshot", "erase", "append", "rawErase"], "denied")
    assert seen == {
        "refused": denied | {"stream": "NetworkError", "presence": "TypeError"},
        "before": ["first", "second"],
        "authors": True,
        "after": ["after"],
        "kept": ["after"],
        "joins": [0, 0],
    }


@everywhere
def test_only_the_owner_reads_an_inbox_and_erases_no_unfinished_letter(driver, server, request):
    seen = play(driver, "inbox", **request.getfixturevalue(server))

    assert seen == {
        "refused": dict.fromkeys(["older", "erase", "read", "back", "fetch", "rawErase"], "denied"),
        "letters": [True, "long"],
        "authors": True,
        "unfinished": ["long"],
    }


@pytest.mark.parametrize("server", ["public", "nats"])
def test_python_and_javascript_read_each_others_letters_and_feeds(
    driver, server, request, tmp_path
):
    url, name = request.getfixturevalue(server)["url"], os.urandom(8).hex()
    key, other = Encryption.create_shared_key(name), Encryption.create_key_pair(name * 2).public_key

    async def exchange():
        options = {"cluster_id": Encryption.create_cluster_id("chat"), "state": tmp_path}
        async with asyncio.timeout(DEADLINE_S), await network(peers=url, **options) as net:
            await (await net.inbox(other)).emit("post", "a letter".ljust(70_000))
            await (await net.subcluster(key, writer=net.public_key)).emit("post", "news")
            await net.flush()
            await asyncio.to_thread(play, driver, "answer", url=url, key=name, seed=name * 2)
            letter = await (await net.inbox(net.public_key)).once("post")
            return letter, await (await net.subcluster(key, writer=other)).once("post")

    answers = [(each.rstrip(), each.author, each.verified) for each in asyncio.run(exchange())]

    assert answers == [(b"re: a letter", other, True), (b"re: news", other, True)]


@pytest.mark.parametrize("application", ["chat", "gossip"])
def test_the_payload_is_not_signed_even_with_gossip(driver, public, application):
    seen = play(driver, "signatures", application=application, **public)

    assert seen == {"isConstant": [True, True], "isProved": True, "isInOrder": True}


def test_a_restored_outbox_keeps_its_restrictions(driver, public, tmp_path):
    where = {"key": os.urandom(8).hex(), "state": str(tmp_path / "state")}
    with Site(APPLICATIONS, gateway=False) as gone:
        gone.service.end()
        play(driver, "restart", url=gone.url, **where)

    assert play(driver, "restart", isSent=True, **public, **where) == [["a post"], ["a letter"]]


def test_a_server_without_history_is_an_error(driver, public):
    assert play(driver, "unserved", application="other", **public) == ["no_history"] * 6


def test_a_client_counts_the_unread_events_of_a_thousand_rooms(driver, public):
    seen = play(driver, "manyRooms", count=40, **public)

    print(f"1020 rooms were synced after {seen['ms']} ms")
    assert (seen["unread"], seen["beyond"]) == (40, "quota")


@pytest.mark.parametrize("server", [pytest.param("public", marks=pytest.mark.long), "private"])
def test_two_admin_devices_and_restarts_never_split_a_group(server, request):
    url, *token = request.getfixturevalue(server).values()
    command = [node(), web_dir() / "tests/groups.js", url, str(replay.dice.getrandbits(32)), *token]

    assert subprocess.check_output(command, text=True, timeout=DEADLINE_S) == "agreed\n"
