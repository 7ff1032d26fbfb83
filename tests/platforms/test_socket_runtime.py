"""socket-relay.js in the real Socket runtime, behind a NAT.

Ann runs a minified bundle there. Her partner Bob runs in Node.js.
"""

import asyncio
import re

import pytest

from srpnode import Encryption, network
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.clients.devices import (
    NAME,
    RUNTIME,
    Device,
    fetch_entries,
    is_listed,
    list_duplicates,
    list_gaps_s,
    mint,
    move,
    now_ms,
    start_server_behind_nat,
    wait_for_all,
    wait_for_messages,
)
from tests.support.clients.internet import Internet
from tests.support.clients.socket_runtime import (
    fill_in_sample,
    needs_runtime,
    running,
)
from tests.support.lab.fixtures import laboratory
from tests.support.lab.scene import Scene
from tests.support.lab.world import LAN_ROUTER
from tests.support.wire.reference import STABLE

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]

PAUSE_MS = 2000  # on a busy machine, the runtime falls behind at a faster pace
OUTAGE_EVENTS = 5
REPORT_OUTAGES = """
addEventListener('offline', () => console.log(`onLine is ${navigator.onLine} at ${Date.now()}`))
addEventListener('online', () => console.log(`onLine is ${navigator.onLine} at ${Date.now()}`))
"""
STORAGE = """
const finish = request => new Promise(resolve => {
  request.onsuccess = () => resolve(request.result)
})
const opening = indexedDB.open('hello')
opening.onupgradeneeded = () => opening.result.createObjectStore('values')
const database = await finish(opening)
const store = () => database.transaction('values', 'readwrite').objectStore('values')
const stored = await finish(store().get('options'))
if (stored) console.log('has stored options')
options = stored ?? options
const save = value => new Promise(resolve => {
  store().put(value, 'options').transaction.oncomplete = resolve
})
"""
SAVE_OPTIONS = "await save(options)"
RELOAD = """
await firstMessage
if (!stored) {
  await save({ ...peer.state(), signingKeys: options.signingKeys })
  location.reload()
}
"""
LOGINS = {
    "setToken": "relay.setToken(peer, NEXT)",
    "connect": "await relay.connect(options, nodes, { token: NEXT })",
}
SMALL_CACHE_PACKETS = 10
# The module keeps the peer's core to itself, but each core takes its cache from this class.
SHRINK_CACHE = f"""
const {{ Cache }} = await import('socket:network')
const {{ insert }} = Cache.prototype
Cache.prototype.insert = function (...values) {{
  this.maxSize = {SMALL_CACHE_PACKETS}
  console.log(`caches ${{this.size}} packets`)
  return insert.apply(this, values)
}}
"""
EMIT_LARGE = """
room.on('large', value => console.log(`large event of ${value?.length} bytes`))
room._on('warning', error => console.log(`cannot open an event: ${error} ${error.stack}`))
await firstMessage
room.emit('large', 'x'.repeat(SIZE))
"""


async def talk(entries, application):
    settings = {"cluster_id": Encryption.create_cluster_id("hello"), "timeout_s": DEADLINE_S}
    async with asyncio.timeout(DEADLINE_S), await network(**settings, peers=entries) as net:
        room = await net.subcluster(Encryption.create_shared_key("lobby"), socket_peers=True)
        assert (await anext(room.events("said"))).decode() == "hello from JavaScript"
        await room.emit("said", "hello from Python")
        await eventually_async(lambda: "hello from Python" in application.output, "the reply")


def test_a_program_talks_with_a_python_client(laboratory, tmp_path):
    with Internet(link=None) as internet:  # the runtime does not retransmit
        entries = internet.server.entries
        home = internet.home("runtime").namespace
        source = fill_in_sample(entries[0]["address"])

        with running(home, tmp_path, source) as application:
            internet.home("python").namespace.call(asyncio.run, talk(entries, application))


class Pair:
    """Ann and Bob, with a private server."""

    @classmethod
    async def create(cls, scene):
        self = cls()
        self._scene = scene
        self.server = await start_server_behind_nat(scene)
        self.addresses = {NAME: self.server.address}
        self.nodes = await fetch_entries(scene, self.server)
        self.ann, self.bob = [Device(scene, user, self.addresses) for user in ("ann", "bob")]
        return self

    def __iter__(self):
        return iter((self.ann, self.bob))

    async def start(self, device, **code):
        token = await mint(self._scene, self.server, device.user)
        version = RUNTIME if device is self.ann else STABLE
        device.start(version, self.nodes, token, pause_ms=PAUSE_MS, **code)

    async def meet(self, **code):
        """The code is for Ann's program."""
        await self.start(self.ann, **code)
        await self.start(self.bob)
        await wait_for_messages(self)


@asynchronous
async def test_events_cross_an_outage_in_both_directions(laboratory):
    """WebKitGTK takes `navigator.onLine` from the default route."""
    async with Scene() as scene:
        ann, _ = pair = await Pair.create(scene)
        await pair.meet(before=REPORT_OUTAGES)
        since_ms = now_ms()
        ann.namespace.ip("link set lan down")
        await ann.wait_for("onLine is false")
        offline_ms = now_ms()
        await ann.wait_until(
            lambda: len(ann.list_times_ms("sent event ann", offline_ms)) >= OUTAGE_EVENTS,
            "her events",
        )

        ann.namespace.ip("link set lan up", f"route add default via {LAN_ROUTER}")
        returned_ms = now_ms()

        await wait_for_all("event", pair, since_ms)
        print(f"all events have arrived {(now_ms() - returned_ms) / 1000} s after the return")
        await wait_for_messages(pair)


@asynchronous
async def test_a_second_start_with_options_from_indexeddb_sends_direct_messages(laboratory):
    async with Scene() as scene:
        ann, _ = pair = await Pair.create(scene)
        await pair.meet(before=STORAGE + SAVE_OPTIONS)
        ann.stop()

        await pair.start(ann, before=STORAGE)

        await ann.wait_for("has stored options")
        await wait_for_messages(pair)


@asynchronous
async def test_a_reloaded_page_starts_from_its_saved_state(laboratory):
    async with Scene() as scene:
        ann, _ = pair = await Pair.create(scene)

        await pair.start(ann, before=STORAGE, after=RELOAD)
        await pair.start(pair.bob)

        await ann.wait_for("has stored options")
        since_ms = now_ms()
        await wait_for_messages(pair)
        await wait_for_all("event", pair, since_ms)
        print("seconds without direct messages:", list_gaps_s(pair, since_ms))


@pytest.mark.parametrize("login", LOGINS)
@asynchronous
async def test_the_server_knows_the_next_user_after_a_login(laboratory, login):
    async with Scene() as scene:
        ann, _ = pair = await Pair.create(scene)
        log_in = LOGINS[login].replace("NEXT", await mint(scene, pair.server, "cy"))

        await pair.start(ann, after=f"await firstMessage\nconsole.log('logs in')\n{log_in}")
        await pair.start(pair.bob)

        await ann.wait_for("logs in")
        since_ms = now_ms()
        await ann.wait_until(
            lambda: is_listed(pair.server, "cy") and not is_listed(pair.server, "ann"), "the user"
        )
        print(f"the server lists only the new user after {(now_ms() - since_ms) / 1000} s")
        await wait_for_messages(pair)


@asynchronous
async def test_each_handler_gets_a_large_event_once_and_whole(laboratory):
    async with Scene() as scene:
        pair = await Pair.create(scene)

        for device, size in zip(pair, ("1000", "5000"), strict=True):
            await pair.start(device, after=EMIT_LARGE.replace("SIZE", size))

        for device, size in zip(pair, ("5000", "1000"), strict=True):
            await device.wait_for(f"large event of {size} bytes")
        await wait_for_messages(pair)
        sizes = [sorted(re.findall(r"large event of (\w+)", each.output)) for each in pair]
        assert sizes == [["1000", "5000"]] * 2


@asynchronous
async def test_no_event_goes_round_between_two_programs_with_full_caches(laboratory):
    async with Scene() as scene:
        ann, _ = pair = await Pair.create(scene)
        for device in pair:
            await pair.start(device, before=SHRINK_CACHE)
        await wait_for_messages(pair)
        since_ms = now_ms()

        await ann.wait_until(
            lambda: len(ann.list_times_ms("sent event ann", since_ms)) >= 2 * SMALL_CACHE_PACKETS,
            "four caches full of events",
        )

        await wait_for_all("event", pair, since_ms)
        assert list_duplicates(pair) == []
        for device in pair:
            sizes = map(int, re.findall(r"caches (\d+) packets", device.output))
            assert SMALL_CACHE_PACKETS // 2 < max(sizes) < SMALL_CACHE_PACKETS


@asynchronous
async def test_a_relayed_pair_follows_a_server_that_moves(laboratory):
    async with Scene() as scene:
        pair = await Pair.create(scene)
        pair.nodes = NAME
        await pair.meet()
        since_ms = now_ms()

        move(pair.server, pair.addresses)
        scene.name(pair.server)

        await wait_for_messages(pair)
        await wait_for_all("event", pair, since_ms)
        print("seconds without direct messages:", list_gaps_s(pair, since_ms))
