"""Clients without a peer on a private server: their tokens, and what its operator sees."""

import asyncio
import itertools
import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

import srpnode
from srpnode import AccessError, ServiceError, create_secret, sync
from srpnode.config.load import load
from srpnode.daemon.commands import control
from srpnode.peer import standby
from srpnode.peer.transport import web
from srpnode.process import history_clients
from srpnode.process.service import listing_path
from tests.service.private import mint, settings
from tests.support.base import needs
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.evaluator import Evaluator, start_node
from tests.support.servers import command
from tests.support.servers.site import Site

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("history clients")]
HISTORY_KEYS = {"application", "dailyBytes", "dailyMaxBytes"}


@pytest.fixture(scope="module")
def site():
    with Site(*settings(), gateway=False) as running:
        yield running


def join(site, token):
    return sync.join(site.url, "chat", create_secret(), token=token)


def list_all(site):
    return control.ask(load(str(site.node.file)).config, "peers", DEADLINE_S, with_history=True)


def identities_of(site, subject):
    rows = list_all(site)
    return sorted(row["identity"] for row in rows if row.get("subject") == f"node:{subject}")


def output_of(site, *words):
    return command.srpnode(*words, "-c", str(site.node.file)).stdout


def test_the_operator_sees_a_client_without_a_peer(site, monkeypatch):
    monkeypatch.setenv("COLUMNS", "160")
    with join(site, mint(site, "sensor").text) as room:
        room.latest("said")  # an application's traffic counts from the client's admission on
        assert "sensor" not in str(site.status())  # everybody can read that file
        sibling, _, client = json.loads(output_of(site, "peers", "--json", "--all"))

        assert all(row["peerId"] for row in json.loads(output_of(site, "peers", "--json")))
        assert client.keys() == sibling.keys() | {"subject", "expires"} | HISTORY_KEYS
        assert "0 peers, 1 history client" in output_of(site, "status")
        assert "0 peers, 1 history client" in site.node.http("/")[1]
        top = output_of(site, "top", "-n", "1")
        assert "1 history client" in top
        assert re.search(r"\nchat +history +1 +0 B of 2.0 GB +[1-9]\d* B +[1-9]\d* B", top), top
        everything = output_of(site, "status", "--all")  # scripts read the rows of the identities
        assert re.search(r"\napplication +at +peers +stored .*\nchat +a +0 +0 B ", everything)
        assert re.search(r"\nchat +history +1 ", everything)
        row = output_of(site, "peers").splitlines()[-1]
        shown = r"127.0.0.1 +chat +[\d.]+ k?B of 200.0 MB +(1 h|5\d min.*) +node:sensor +\w{16}"
        assert re.fullmatch(shown, row)
    eventually(lambda: not identities_of(site, "sensor"), "its departure")
    assert site.status()["history"]["applications"]["chat"]["clients"] == 0


def test_the_operator_sees_what_a_client_has_stored(site):
    with join(site, mint(site).text) as room:
        room.send("photo", bytes(200_000))
        room.upload(bytes(100_000))
        room.set_value("title", "Groceries")
        site.status()

        (client,) = (row for row in list_all(site) if row["identity"] == "history")
        rooms = output_of(site, "history", "--application=chat").splitlines()
        received_kb = re.search(r"traffic +([\d.]+) kB in", output_of(site, "status"))[1]

    assert [line.split()[-1] for line in rooms[:3]] == ["events", "attachment", "value"]
    assert 300_000 < client["dailyBytes"] < 400_000
    assert 300 < float(received_kb) < 600


def test_events_named_part_are_no_attachment_and_80_columns_show_the_kind(site, monkeypatch):
    with join(site, mint(site).text) as room:
        room.send("part", bytes(60_000))
        for _ in range(20):
            room.send("photo", bytes(50_000))
    with join(site, mint(site).text) as room:
        for _ in range(20):
            room.send("part", bytes(50_000))
    monkeypatch.setenv("COLUMNS", "80")

    lines = output_of(site, "history").partition("largest rooms\n")[2].splitlines()

    assert re.fullmatch(
        r"([0-9a-f]{64}  [\d.]+ MB of [\d.]+ [MG]B  chat  events){2}", "".join(lines[:4])
    )


def test_a_client_of_an_application_without_history_is_in_the_journal(site):
    with sync.join(site.url, "caht", create_secret(), token=mint(site).text):
        line = site.service.wait_for("no-history")

    assert "a client asked for the history of an unknown application" in line
    assert "127.0.0.1" not in line


def test_only_the_user_of_the_node_gets_the_list(site):
    needs.require_root("another user")
    config = load(str(site.node.file)).config
    os.chown(listing_path(config), 12345, -1)
    try:
        with pytest.raises(ValueError, match="Expecting value"):
            history_clients.read(config)
        assert len(list_all(site)) == 2
    finally:
        os.chown(listing_path(config), os.getuid(), -1)


def test_a_refusal_at_the_first_contact_has_its_exact_code(site):
    with pytest.raises(AccessError) as refusal:
        join(site, mint(site, seconds=-60).text)

    assert refusal.value.code == "token_expired"


def test_a_revoked_token_is_replaced_and_a_late_peer_shows_its_successor(site):
    old, new = mint(site, "old").text, mint(site, "new").text
    tokens = itertools.chain([old], itertools.repeat(new))
    with join(site, lambda: next(tokens)) as room, start_node() as driver:
        nodejs = Evaluator(driver, url=site.url, tokens=[old], last=new)
        nodejs(
            "const token = () => tokens.pop() ?? last;"
            "my.room = await join(url, 'chat', createSecret(), { token })"
        )

        site.configure(*settings(issuer='revoked = ["old"]'))
        site.node.ask("reload")
        eventually(lambda: identities_of(site, "new") == ["history"] * 2, "the new token")

        room.set_presence("here")
        nodejs("my.room.setPresence('here')")
        eventually(lambda: len(identities_of(site, "new")) == 6, "both peers at both identities")


@asynchronous
async def test_another_thread_can_be_the_first_to_read_the_network(site):
    async with await srpnode.connect(site.url, "chat", token=mint(site).text) as client:
        await asyncio.sleep(standby.READY_S)
        with ThreadPoolExecutor() as threads:
            net = threads.submit(lambda: client.network).result()
        names = net.counters().keys()

        assert net.online
        assert (await net.ready(DEADLINE_S)).address == "127.0.0.1"
        assert net.counters().keys() == names


def test_a_late_peer_needs_no_response_from_the_http_service(site):
    with (
        join(site, mint(site).text) as room,
        mock.patch.object(web, "get", side_effect=ServiceError("down", "connection")),
    ):
        assert room.members(timeout_s=DEADLINE_S) == []


@asynchronous
async def test_a_network_that_is_first_read_late_is_usable_at_once(site):
    async with await srpnode.connect(site.url, "chat", token=mint(site).text) as client:
        await asyncio.sleep(standby.READY_S)

        net = client.network

        assert (net.online, net.info.address) == (True, "127.0.0.1")
        await (await net.subcluster(bytes(32))).emit("news", b"first")
        await net.flush(DEADLINE_S)
        assert (await net.ready(DEADLINE_S)).reflectors


def test_a_network_that_is_first_read_late_is_usable_at_once_in_nodejs(site):
    with start_node() as driver:
        seen = Evaluator(driver, url=site.url, token=mint(site).text)("""
            const { client } = await join(url, 'chat', createSecret(), { token })
            await new Promise(resolve => setTimeout(resolve, 510))
            const { online, info } = client.network
            const lower = await client.network.subcluster({ sharedKey: new Uint8Array(32) })
            await lower.emit('news', 'first')
            await client.network.flush()
            await client.close()
            return [online, info.address]
        """)

    assert seen == [True, "127.0.0.1"]


@asynchronous
async def test_the_manual_names_the_id_that_the_operator_needs(site):
    token = mint(site).text
    room = await srpnode.join(site.url, "chat", create_secret(), token=token)
    with start_node() as driver:
        in_nodejs = Evaluator(driver, url=site.url, token=token)("""
            my.room = await join(url, 'chat', createSecret(), { token })
            return my.room.client.network.peerId
        """)
        wanted = {room.client.network.peer_id, in_nodejs}

        def are_listed():
            return wanted <= {row["peerId"] for row in list_all(site) if row["port"]}

        await asyncio.to_thread(eventually, are_listed, "both peers")
    (other,) = site.node.query("explain", peer=room.client.id)["peers"]
    await room.close()

    assert "`room.client.id` of join() is another ID" in str(other["findings"])
