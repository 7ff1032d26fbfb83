"""The samples of the page on feeds and inboxes, at an open and at a private node."""

import asyncio
import os
from types import SimpleNamespace

import aiohttp
import pytest

from srpnode import Encryption, mint
from srpnode.core import tokens
from srpnode.peer.wire.ownership import INBOX_KEY
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous, collect
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.manual import blocks
from tests.support.servers.stage import refusal
from tests.support.wire.log_client import Client

pytestmark = pytest.mark.full

APPLICATION = '[[application]]\nname = "test"\nhistory = "7d"\n'
PRIVATE = '[access]\nrequire_token = true\n[[issuer]]\nname = "node"\n'


def samples():
    exec("\n".join(blocks("docs/guide/feeds.md", "python")), names := {})
    return SimpleNamespace(**names)


async def try_a_feed(page, ann, bob, stranger):
    keys, posts = Encryption.create_key_pair("owner secret"), []
    link = await page.post(ann, "secret", "We open on Monday")
    key, author = map(bytes.fromhex, link.split("."))
    await page.follow(bob, link, posts.append)
    await eventually(lambda: posts == [b"We open on Monday"], "the post")
    assert posts[0].author == author
    assert not any(room.peers for net in (ann, bob) for room in net.subclusters.values())
    room = await stranger.open_owned("writer", author, key)
    assert await refusal(room.append(room.make())) == "denied"
    assert await refusal(room.ask("erase", cursor=posts[0].cursor)) == "denied"
    await (await ann.subcluster(key, writer=keys)).erase()
    assert await room.read_all() == []


async def try_an_inbox(page, ann, bob, stranger):
    letters = []
    await page.write_to(ann, bob.public_key, "hello")
    room = await stranger.open_owned("reader", bob.public_key, INBOX_KEY)
    assert await refusal(room.ask("read")) == "denied"
    await room.append(room.make())
    for _ in range(2):
        await page.read_letters(bob, lambda *letter: letters.append(letter))
        assert letters == [(ann.public_key, "hello")]


async def try_presence(ann, bob):
    """The ordinary room of the same key is another room."""
    key = os.urandom(32)
    owner, member = [
        await net.subcluster(key, writer=ann.public_key, presence=True) for net in (ann, bob)
    ]
    ordinary, heard = await bob.subcluster(key), collect(owner, "cursor")
    await eventually(lambda: member.peers and owner.peers, "the members")
    await member.stream("cursor", b"here")
    await eventually(lambda: heard, "a direct message")
    assert (heard[0].peer_id, ordinary.peers) == (bob.peer_id, {})


@pytest.mark.parametrize("access", ["", PRIVATE], ids=["open", "private"])
@asynchronous
async def test_the_samples_work_and_a_stranger_is_refused(access):
    async with private_node(access + APPLICATION) as node, aiohttp.ClientSession() as session:

        def token(user):
            secret = next(node.config_file.parent.rglob("node.secret"), None)
            return mint(secret.read_text(), user) if access else None

        ann, bob = await asyncio.gather(*(node.network(token=token(n)) for n in ("ann", "bob")))
        proof = tokens.read(token("eve")) if access else None
        stranger = await Client.connect(session, node.peers[0], "test", token=proof)
        await try_a_feed(page := samples(), ann, bob, stranger)
        await try_an_inbox(page, ann, bob, stranger)
        await try_presence(ann, bob)
