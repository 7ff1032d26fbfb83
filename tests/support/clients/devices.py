"""Socket programs with socket-relay.js, each behind its own NAT and with its own resolver.

PROGRAM sends direct messages and events at a steady pace. Both carry the time of sending,
so a test can tell which of them are new, and which are missing.
"""

import collections
import contextlib
import itertools
import json
import re
import textwrap
import time

from tests.support.base.waiting import eventually_async
from tests.support.clients.manual import blocks, substitute, talking
from tests.support.clients.socket_runtime import make_command, running
from tests.support.lab.names import NameServer
from tests.support.lab.nat import NatKind
from tests.support.lab.world import INTERNET
from tests.support.servers.command import query

RUNTIME = "runtime"  # in place of a version: the real runtime, with a minified bundle
NAME = "node.test"  # as in Scene.name()
STEADY_MESSAGES = 5

PAGE = "docs/server/relay.md"
(ISSUER,) = blocks(PAGE, "toml", "Serve only your own users")
PRIVATE = f"[access]\nrequire_token = true\n{textwrap.dedent(ISSUER)}"
LINK = textwrap.dedent(*blocks("docs/server/second-relay.md", "toml"))
PROGRAM = """
import { Encryption, sha256 } from 'socket:network'
import * as relay from './socket-relay.js'

async function main() {
  const nodes = NODES
  let options = {
    peerId: await Encryption.createId(),
    clusterId: await sha256('hello', { bytes: true }),
    signingKeys: await Encryption.createKeyPair()
  }
  BEFORE
  const peer = await relay.connect(options, nodes, { token: TOKEN })
  peer.on('#ready', self => console.log(`is ready, with the NAT type ${self?.natType}`))
  peer.on('#error', error => console.log(`${error.name} ${error.code}`))

  const room = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('lobby') })
  const members = room.peers
  room.on('said', value => console.log(`got ${value}`))
  const firstMessage = new Promise(resolve => {
    room.on('said', value => String(value).startsWith('message') && resolve())
  })

  function say(kind, receivers) {
    const text = `${kind} USER ${Date.now()}`
    console.log(`sent ${text}`)
    for (const receiver of receivers) receiver.emit('said', text)
  }
  setInterval(() => members.size > 0 && say('message', members.values()), PAUSE_MS)
  setInterval(() => say('event', [room]), 2 * PAUSE_MS)
  AFTER
}

main().catch(error => console.log(`has failed: ${error}`))
"""


def now_ms():
    return round(1000 * time.time())


class Device:
    """A host behind a NAT. Its line loses nothing, unless it has a `link`."""

    def __init__(self, scene, user="", addresses=None, kind=NatKind.SYMMETRIC, link=None):
        """Its resolver answers from the dictionary `addresses`, which a test may change."""
        self.user = user
        self.site = scene.world.site(f"home{len(scene.world.namespaces.all)}", kind, link=link)
        self._folder = scene.folder / self.site.name
        self._folder.mkdir()
        self.namespace = self.site.hosts[0].namespace
        self.resolver = scene.enter_context(NameServer(self.namespace, self._folder))
        self.resolver.addresses = addresses or {}
        self._program = scene.enter_context(contextlib.ExitStack())

    def start(self, version, nodes, token=None, before="", after="", pause_ms=250):
        """Runs PROGRAM. `token`, `before` and `after` are JavaScript."""
        blanks = {"NODES": json.dumps(nodes), "TOKEN": token or "undefined", "USER": self.user}
        blanks |= {"BEFORE": before, "AFTER": after, "PAUSE_MS": str(pause_ms)}
        return self.run(version, substitute(PROGRAM, blanks))

    def run(self, version, source):
        if version == RUNTIME:
            program = running(self.resolver, self._folder, source, is_minified=True)
        else:
            program = talking(self.resolver.enter(make_command(version, source, INTERNET)))
        self._running = self._program.enter_context(program)
        return self

    def stop(self):
        self._program.close()

    @property
    def output(self):
        return self._running.output

    async def wait_for(self, text):
        await self.wait_until(lambda: text in self.output, text)

    async def wait_until(self, probe, what):
        def explain():
            lines = self.output.splitlines()
            return self.user, what, [line for line in lines if not re.search(r" \d{13}", line)]

        await eventually_async(lambda: probe() or "has failed" in self.output, explain)
        assert "has failed" not in self.output, explain()

    def list_times_ms(self, text, since_ms=0):
        """When the messages or events of the lines with this text were sent."""
        times_ms = map(int, re.findall(rf"{text} (\d{{13}})", self.output))
        return [ms for ms in times_ms if ms > since_ms]


async def wait_for_messages(pair, count=STEADY_MESSAGES):
    """Waits until both have got direct messages that were sent after this call."""
    since_ms = now_ms()

    async def wait(receiver, text):
        await receiver.wait_until(
            lambda: len(receiver.list_times_ms(text, since_ms)) >= count, text
        )

    for receiver, sender in itertools.permutations(pair):
        await wait(receiver, f"got message {sender.user}")


async def wait_for_all(kind, pair, since_ms):
    """Waits until both have got each "event" or "message" that the other has sent since then."""

    async def wait(receiver, text, sent):
        assert sent
        await receiver.wait_until(lambda: sent <= set(receiver.list_times_ms(text)), text)

    sent = {each: set(each.list_times_ms(f"sent {kind} {each.user}", since_ms)) for each in pair}
    for receiver, sender in itertools.permutations(pair):
        await wait(receiver, f"got {kind} {sender.user}", sent[sender])


def list_duplicates(pair):
    """The lines of the direct messages and events that have arrived more than once."""
    lines = [
        line
        for receiver, sender in itertools.permutations(pair)
        for line in re.findall(rf"got \w+ {sender.user} \d{{13}}", receiver.output)
    ]
    return [line for line, count in collections.Counter(lines).items() if count > 1]


def list_gaps_s(pair, since_ms):
    """The longest time without direct messages, for each direction."""

    def find_gap_s(receiver, sender):
        times_ms = sorted(receiver.list_times_ms(f"got message {sender.user}", since_ms))
        steps = itertools.pairwise([since_ms, *times_ms])
        return max(later - earlier for earlier, later in steps) / 1000

    return [find_gap_s(*each) for each in itertools.permutations(pair)]


async def ask(scene, server, *words):
    """The output of a command of srpnode."""
    status, text = await scene.command(server, *words, "-c", server.config)
    assert status == 0
    return text


async def mint(scene, server, user):
    """A token, as a literal of JavaScript."""
    return json.dumps((await ask(scene, server, "token", user, "--for", "365d")).strip())


async def start_linked_servers(scene, servers, settings=""):
    names = [f"{each.address} node{n}.example.org\n" for n, each in enumerate(servers, start=1)]
    scene.hosts.write_text("".join(names))
    for server in servers:
        await scene.server(server, settings + LINK)


async def fetch_entries(scene, server):
    """Those of the server and, once it has reached them, of its linked servers."""
    entries = json.loads(await ask(scene, server, "info", "--json", "--linked"))
    return sorted(entries, key=lambda entry: entry["address"])


def is_listed(server, user):
    """Whether `srpnode peers` shows a peer with this user's token."""
    return f"node:{user}" in json.dumps(query(server.config, "peers"))


def forward_ports(site, source=INTERNET):
    """The router of a site passes UDP from that source on to its first host."""
    match = f"ip saddr {source} ip daddr {site.address} meta l4proto udp"
    site.edge.run("nft", f"add rule ip nat pre {match} dnat to {site.hosts[0].address}")


async def start_server_behind_nat(scene):
    """A private server that advertises NAME. Only its own hosts file has that name yet."""
    server = scene.world.site("server", NatKind.PORT_RESTRICTED)
    forward_ports(server)
    scene.name(server)
    return await scene.server(server, f'advertise = "{NAME}"\n{PRIVATE}')


def move(server, addresses):
    """The line of a server gets a new address, and the devices' resolvers know it."""
    addresses[NAME] = server.change_address()
    forward_ports(server)
