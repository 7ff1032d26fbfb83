"""A daemon follows "Serve only your own users", for Socket programs behind symmetric kernel NATs.

tests/socket/test_tokens.py has further cases, in virtual time.
"""

import re
import secrets

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async
from tests.support.clients.devices import (
    LINK,
    PRIVATE,
    RUNTIME,
    Device,
    ask,
    fetch_entries,
    forward_ports,
    mint,
    now_ms,
    start_linked_servers,
    wait_for_all,
    wait_for_messages,
)
from tests.support.clients.manual import blocks
from tests.support.clients.socket_runtime import PAGE, fill_in_sample, needs_runtime
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import Scene
from tests.support.wire.reference import STABLE, VERSIONS

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

(CONNECT,) = blocks(PAGE, "js", "A private server")
TALK = """
const second = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('second') })
const partners = second.peers
second.on('said', value => console.log(value.toString()))
setInterval(() => partners.forEach(member => member.emit('said', 'message of NAME')), 500)
"""
# It stands in for a backend, whose first response is late and whose tokens last 20 s.
BACKEND = """async () => {
  const { createHmac } = await import('node:crypto')
  await (globalThis.login ??= new Promise(resolve => setTimeout(resolve, 8000)))
  const claims = `node:${Math.floor(Date.now() / 1000) + 20}:NAME`
  return `${claims}.${createHmac('sha256', Buffer.from('KEY', 'hex')).update(claims).digest('hex')}`
}"""
COUNT = """
let count = 0
setInterval(() => members.forEach(member => member.emit('said', `count ${count++}`)), 1000)
"""


# Counts what leaves a host in response to the datagrams that forward_ports() has let in.
REPLIES = "add rule ip nat track ip daddr {} ct status dnat counter"


async def start_sample(scene, server, version, user, fetch=None, more=""):
    """Runs a program with a token function, or without one if `user` is empty."""
    if not fetch:
        fetch = f"async () => {await mint(scene, server, user)}" if user else "undefined"
    if user == "eve":  # the command mints no token for a blocked user
        await ask(scene, server, "block", "node:eve", "--for", "1h")
    sample = fill_in_sample(await fetch_entries(scene, server))
    connect = CONNECT.partition("NODES")[2].replace("fetchToken", fetch)
    source = sample.replace("}, nodes)", "}, nodes" + connect) + TALK
    source = source.replace("from JavaScript", "from NAME").replace("NAME", user)
    return Device(scene, user).run(version, source + more)


@pytest.mark.one_version
@pytest.mark.parametrize("version", VERSIONS)
@asynchronous
async def test_members_talk_and_strangers_are_told(version):
    async with Scene() as scene:
        server = await scene.server(settings=PRIVATE)
        ann, eve, stranger = [
            await start_sample(scene, server, version, user) for user in ("ann", "eve", "")
        ]
        await eve.wait_for("token_revoked")
        await stranger.wait_for("token_missing")

        bob = await start_sample(scene, server, version, "bob")
        await bob.wait_for("hello from ann")
        await bob.wait_for("message of ann")
        await ann.wait_for("message of bob")
        assert not any(re.search("(ann|bob)$", each.output, re.M) for each in (eve, stranger))
        assert "node:ann" in await ask(scene, server, "peers", "--json")

        await ask(scene, server, "block", "node:bob", "--for", "1h")
        await bob.wait_for("token_revoked")


@pytest.mark.one_version
@pytest.mark.parametrize("version", VERSIONS)
@asynchronous
async def test_messages_flow_both_ways_if_hole_punching_succeeds_after_the_fallback(version):
    """The phone falls back to the relay after two seconds, but goes on punching for ten."""
    async with Scene() as scene:
        server = await scene.server(scene.world.site("server", NatKind.NONE), PRIVATE)
        entries = await fetch_entries(scene, server)
        phone, home = Device(scene, "ann"), Device(scene, "bob", kind=NatKind.PORT_RESTRICTED)
        scene.world.part(phone.site, home.site)
        for device in (home, phone):
            device.start(version, entries, await mint(scene, server, device.user))
            await device.wait_for("is ready")
        forward_ports(home.site, source=phone.site.address)  # so that no punch misses by chance
        home.site.edge.run("nft", REPLIES.format(phone.site.address))
        await wait_for_messages([phone, home], count=1)
        since_ms = now_ms()

        scene.world.mend()

        await phone.wait_until(
            lambda: "packets 0 " not in home.site.edge.run("nft", "list chain ip nat track"),
            "the reply to a punch",
        )
        await wait_for_messages([phone, home])
        await wait_for_all("message", [phone, home], since_ms)


async def wait_for_counts(members, number):
    """Returns the next numbers that each member gets."""
    starts = [len(each.output) for each in members]

    def list_counts():
        tails = (each.output[start:] for each, start in zip(members, starts, strict=True))
        return [list(map(int, re.findall(r"^count (\d+)", tail, re.M))) for tail in tails]

    await eventually_async(lambda: min(map(len, list_counts())) >= number, "direct messages")
    return list_counts()


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
@asynchronous
async def test_late_and_renewed_tokens_outlast_a_restart_and_a_lost_server(version):
    async with Scene() as scene:
        key, file = secrets.token_hex(32), scene.folder / "issuer.secret"
        file.touch(mode=0o600)
        file.write_text(key)
        settings = f'{PRIVATE}secret_file = "{file}"\n'
        first, second = servers = [scene.world.site(name, NatKind.NONE) for name in ("one", "two")]
        await start_linked_servers(scene, servers, settings)
        fetch = BACKEND.replace("KEY", key)
        members = [
            await start_sample(scene, second, version, user, fetch, COUNT)
            for user in ("ann", "bob")
        ]

        await wait_for_counts(members, 3)
        for counts in await wait_for_counts(members, 65):
            assert sorted(counts) == list(range(min(counts), max(counts) + 1))

        for server in servers:
            server.node.process.terminate()
            await server.node.process.wait()
            await scene.server(server, settings + LINK)
        await wait_for_counts(members, 5)

        first.node.process.kill()
        await wait_for_counts(members, 5)
        assert not any(re.search("token_|denied", each.output) for each in members)


@pytest.mark.long
@needs_runtime
@asynchronous
async def test_the_real_runtime_proves_its_token_and_reports_a_revocation():
    async with Scene() as scene:
        server = await scene.server(settings=PRIVATE)
        ann = await start_sample(scene, server, RUNTIME, "ann")
        bob = await start_sample(scene, server, STABLE, "bob")

        await bob.wait_for("message of ann")
        await ann.wait_for("message of bob")

        await ask(scene, server, "block", "node:ann", "--for", "1h")
        await ann.wait_for("token_revoked")
