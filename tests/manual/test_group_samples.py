"""The samples of the page on groups, with its admin and its members in either language."""

import asyncio
import os
import runpy
import subprocess
import sys
import textwrap

import pytest

from srpnode import Encryption, network
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.manual import ROOT, blocks
from tests.support.servers.site import Site
from tools.node import node as nodejs
from tools.node import web_dir

pytestmark = pytest.mark.full

Group = runpy.run_path(str(ROOT / "examples/group.py"))["Group"]
# A sample runs with the keys of a seed. It ends when it has shown a line, or if it is the admin's.
PYTHON = """
import asyncio, os, sys
import srpnode

url, seed, alice, role = sys.argv[1:]
is_friend = lambda key: key != alice
show = lambda lines: lines and (print(lines[0].decode(), flush=True), os._exit(0))

async def main():
    cluster_id = srpnode.Encryption.create_cluster_id("chat")
    keys = srpnode.Encryption.create_key_pair(seed)
    async with await srpnode.network(cluster_id=cluster_id, peers=url, signing_keys=keys) as net:
SAMPLE
        if role != "admin":
            await asyncio.Event().wait()

asyncio.run(main())
"""
JAVASCRIPT = """
import * as srpnode from 'srpnode'
const [peers, seed, alice, role] = process.argv.slice(1)
const isFriend = key => key !== alice
const show = lines => lines.length && process.exit(console.log(String(lines[0])))
const clusterId = await srpnode.Encryption.createClusterId('chat')
const signingKeys = await srpnode.Encryption.createKeyPair(seed)
const net = await srpnode.network({ clusterId, peers, signingKeys })
SAMPLE
if (role === 'admin') await net.close()
"""


@pytest.fixture(scope="module")
def url():
    with Site("[[application]]", 'name = "chat"', 'history = "1d"', gateway=False) as site:
        yield site.url


def run(language, role, *arguments):
    sample = blocks("docs/guide/group.md", language)[["admin", "member"].index(role)]
    if language == "python":
        program = PYTHON.replace("SAMPLE", textwrap.indent(sample, 8 * " "))
        command, folder = [sys.executable, "-Bc", program], ROOT / "examples"
    else:
        command = [nodejs(), "--input-type=module", "-e", JAVASCRIPT.replace("SAMPLE", sample)]
        folder = web_dir() / "examples"
    command += *arguments, role
    return subprocess.check_output(command, cwd=folder, text=True, timeout=DEADLINE_S)


@pytest.mark.parametrize(("admin", "member"), [("python", "js"), ("js", "python")])
def test_a_member_comes_after_the_admin_has_left(url, admin, member):
    admin_seed, seed = os.urandom(8).hex(), os.urandom(8).hex()
    alice = Encryption.create_key_pair(seed).public_key.hex()

    run(admin, "admin", url, admin_seed, alice)

    assert run(member, "member", url, seed, alice) == "Welcome!\n"


def connect(url, **options):
    return network(cluster_id=Encryption.create_cluster_id("chat"), peers=url, **options)


@asynchronous
async def test_a_removed_member_neither_reads_nor_writes(url):
    async with await connect(url) as ann, await connect(url) as bob, await connect(url) as eve:
        address = {"admin": ann.public_key.hex(), "key": Encryption.create_id()}
        admin, member, removed = [await Group.join(net, address) for net in (ann, bob, eve)]
        await admin.invite(eve.public_key.hex())
        await eventually(lambda: removed.is_member, "the invitation")
        await removed.say("before")
        await eventually(lambda: admin.lines, "the first line")

        await admin.remove(eve.public_key.hex())
        await eventually(lambda: not removed.is_member, "the removal")
        (old_room,) = (room for room in eve.subclusters.values() if not room.owner)
        await old_room.emit("line", "too late")
        await old_room.flush()
        await admin.invite(bob.public_key.hex())
        await eventually(lambda: member.is_member, "the second invitation")
        await member.say("after")

        await eventually(lambda: all(room.synced for room in bob.subclusters.values()), "all rooms")
        await eventually(lambda: b"after" in member.lines, "the last line")
        assert member.lines == [b"before", b"after"]
        assert b"after" not in removed.lines
        with pytest.raises(PermissionError):
            await removed.say("again")


@asynchronous
async def test_two_devices_of_the_admin_invite_at_once(url):
    keys, *guests = [Encryption.create_key_pair() for _ in range(3)]
    address = {"admin": keys.public_key.hex(), "key": Encryption.create_id()}
    invited = [each.public_key.hex() for each in guests]
    async with (
        await connect(url, signing_keys=keys) as phone,
        await connect(url, signing_keys=keys) as laptop,
    ):
        groups = [await Group.join(net, address) for net in (phone, laptop)]
        await asyncio.gather(*map(Group.invite, groups, invited))

        await eventually(lambda: all(len(group.members) == 3 for group in groups), "both notices")
        assert groups[0].members == groups[1].members
        assert set(groups[0].members) == {address["admin"], *invited}
