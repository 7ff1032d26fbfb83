"""Python clients and the two identities of a node, all with the compiled core, in virtual time.

Only the sockets and the core's thread are simulated, which needs the internals that open them.
"""

import asyncio
import contextlib
import functools
import itertools
import random
from types import SimpleNamespace
from unittest import mock

from srpnode import Encryption, Network
from srpnode.core import codec
from srpnode.core.node import Node
from srpnode.net.stepper import Stepper
from srpnode.peer import clock, wiring
from srpnode.peer.delivery.state import copies
from srpnode.peer.options import complete
from srpnode.peer.transport import core
from tests.support.base import replay
from tests.support.clients import simulated
from tests.support.core.disk import Disk
from tests.support.core.world import NODE_ADDRESS, SMALL, START_US, named, number

HOUR, DAY = 3600, 86_400
DELAY_S = 0.02
SYNC_S = 0.005
COMMIT_S = 0.25  # of packets that nobody waits for
IDLE_STEP_S = 1200  # of the node while no client runs
BUSY_S = 2 * HOUR  # with clients; it ends a test that waits for something that never happens
PORTS = 3511, 3512
ENTRIES = [
    {"address": NODE_ADDRESS, "port": port, "peerId": named(str(port)).hex()} for port in PORTS
]
KEY = bytes(range(32))


def read_clocks():
    """The wall clock in milliseconds, and the uptime in microseconds."""
    loop = asyncio.get_running_loop()
    return int(1000 * (loop.start_s + loop.time())), START_US + int(1e6 * loop.time())


def read_clocks_ms():
    wall_ms, mono_us = read_clocks()
    return wall_ms, mono_us // 1000


class Machine:
    """Drives one core, as its thread does."""

    def __init__(self, days, node, address, ports, on_events=None):
        self.node, self.address, self.ports = node, address, ports
        self.bytes = 0  # sent and received
        self.on_datagram = lambda _: None
        self._days, self._on_events = days, on_events
        self.stepper = Stepper(node)
        self._timer = asyncio.get_running_loop().call_soon(self.step)
        for port in ports:
            days.machines[address, port] = self

    def command(self, kind, data, size, _):
        buffer = bytearray(data.ljust(size, b"\0"))
        self._set_time()
        result = self.stepper.command(kind, buffer)
        self.step()
        return result, bytes(buffer)

    def receive(self, data, source, port):
        self.bytes += len(data)
        self._set_time()
        self.stepper.receive(data, *source, self.ports.index(port), self.address)
        self.step()
        self.on_datagram(data)

    def step(self):
        now_us = self._set_time()
        self.stepper.tick()
        for socket, address, port, data in self.stepper.take_output():
            if socket < len(self.ports):
                self.bytes += len(data)
                self._days.carry(data, (self.address, self.ports[socket]), (address, port))
        if self._on_events and self.stepper.has_events():
            self._on_events()
        least_s = IDLE_STEP_S if self._days.is_idle else 0.001
        pause_s = max((self.stepper.due_us() - now_us) / 1e6, least_s)
        self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(pause_s, self.step)

    def stop(self):
        self._timer.cancel()
        for port in self.ports:
            del self._days.machines[self.address, port]

    def _set_time(self):
        wall_ms, mono_us = read_clocks()
        self.stepper.set_time(mono_us, wall_ms)
        return mono_us


class Core(core.Core):
    def __init__(self, days, *arguments):
        super().__init__(*arguments)
        self._days = days

    def open(self, known):
        self.port = 9000
        self._node = core._make_node(self._peer_id, known, self._options, (9000, 9001))
        address = f"198.51.100.{next(self._days.hosts) % 250 + 1}"
        self._loop = Machine(self._days, self._node, address, (9000, 9001), self._news.set)
        self._was_opened = True

    async def stop(self):
        if self._loop:
            self._loop.stop()
        self._loop = None


def start_peer(parts):
    parts.core.open(parts.bootstrap.known)
    parts.context.tasks.start("repair", parts.repair.run)


class Days(contextlib.AsyncExitStack):
    """`alter` may replace each datagram, and `is_stalled` keeps the archive from saving."""

    def __init__(self, folder, seed):
        super().__init__()
        self.folder, self.random = folder, random.Random(seed)
        self.machines, self.hosts = {}, itertools.count()
        self.loss, self.is_idle, self.is_stalled = 0.0, False, False
        self.alter = lambda data: data
        self._disk = Disk(read_clocks_ms, SMALL, is_real=True)
        self._timers = {}  # of the archive's two threads
        self._written_s = 0
        wall = SimpleNamespace(time_ns=lambda: read_clocks()[0] * 1_000_000)
        for owner, name, value in (
            (core, "now_ns", lambda: read_clocks()[1] * 1000),
            (core, "time", wall),
            (core, "os", SimpleNamespace(urandom=self.random.randbytes)),
            (wiring, "Core", functools.partial(Core, self)),
            (wiring.Wiring, "_start_tasks", simulated.start_delivery_tasks),
            (wiring.Wiring, "_start_peer", start_peer),
            (copies, "Syncer", mock.MagicMock()),
        ):
            self.enter_context(mock.patch.object(owner, name, value))
        self._start_node()

    def carry(self, data, source, to):
        def arrive():
            if machine := self.machines.get(to):
                machine.receive(self.alter(data), source, to[1])

        if source[0] == to[0]:
            asyncio.get_running_loop().call_later(0.001, arrive)
        elif self.random.random() >= self.loss:
            asyncio.get_running_loop().call_later(DELAY_S, arrive)

    async def join(self, state=None, cluster_id=b"days", socket_peers=False, **options):
        """Returns the room, with `net`, `machine`, and the lists `heard` and `warnings`."""
        state = state and self.folder / state
        settings = {"cluster_id": cluster_id, "peers": ENTRIES, "state": state, **options}
        net = Network(complete(settings))
        self.push_async_callback(net.close, 0)
        room = await net.subcluster(KEY, socket_peers=socket_peers)
        room.net, room.machine, room.heard, room.warnings = net, net._parts.core._loop, [], []
        room.on("said", room.heard.append)
        room.on("#warning", lambda warning: room.warnings.append(warning.code))
        return room

    async def emit(self, *texts, **options):
        """A sender comes, has its events confirmed, and goes."""
        room = await self.join()
        for text in texts:
            await room.emit("said", text, **options)
        await room.flush()
        await room.net.close()

    async def visit(self, state="bot", seconds=20):
        room = await self.join(state)
        await asyncio.sleep(seconds)
        await room.net.close()
        return room

    async def rest(self, seconds):
        """Lets time pass without clients."""
        self.limit.reschedule(self.limit.when() + seconds)
        self.is_idle = True
        await asyncio.sleep(seconds)
        self.is_idle = False
        for machine in self.identities:
            machine.step()
        await asyncio.sleep(40)

    def kill_node(self):
        """The node starts again with what it has saved."""
        for machine in self.identities:
            machine.stop()
        self._disk.crash()
        self._start_node()

    def _start_node(self):
        wall_ms, mono_us = read_clocks()
        siblings = [(number(NODE_ADDRESS), port, named(str(port))) for port in PORTS]
        self.identities = []
        for address, port, peer_id in siblings:
            place = {"address": address, "port": port, "probe_port": port + 2}
            start = {"seed": self.random.randbytes(32), "mono_us": mono_us, "wall_ms": wall_ms}
            node = Node(peer_id=peer_id, indexed_peers=siblings, **place, **start, **SMALL)
            machine = Machine(self, node, NODE_ADDRESS, (port, port + 2))
            machine.on_datagram = self._note_datagram
            self.identities.append(machine)
        self._disk.start([machine.stepper for machine in self.identities], frozenset())
        self._disk.archive.wake_writer = functools.partial(self._plan, self._write, SYNC_S)
        self._write()

    # --- the archive's two threads ---

    def _plan(self, action, after_s):
        loop = asyncio.get_running_loop()
        planned = self._timers.get(action)
        if planned and planned.when() <= loop.time() + after_s:
            return
        if planned:
            planned.cancel()
        self._timers[action] = loop.call_later(after_s, self._run, action)

    def _run(self, action):
        del self._timers[action]
        action()
        for machine in self.identities:
            machine.step()

    def _note_datagram(self, data):
        if data[4] == codec.PUBLISH:
            self._plan(self._write, COMMIT_S)
        elif data[4] in (codec.SYNC, codec.QUERY):
            self._plan(self._answer, 0)

    def _write(self):
        if self.is_stalled:
            return
        self._written_s = asyncio.get_running_loop().time()
        if self._disk.archive.write() <= read_clocks_ms()[1]:
            self._plan(self._write, SYNC_S)

    def _answer(self):
        if asyncio.get_running_loop().time() - self._written_s > 1:  # it would look stalled
            self._write()
        archive = self._disk.archive
        if archive.answer(archive.cores) is not None:
            self._plan(self._answer, SYNC_S)


def live(test, folder, run=0):
    """Runs test(days) in virtual time. SRPNODE_SEED gives each numbered run another seed."""
    seed = run + simulated.RUNS_PER_SEED * (replay.SEED - replay.FIXED_SEED)
    random.seed(seed)

    async def main():
        clock.current.set(simulated.Clock(0))
        async with Days(folder, seed) as days, asyncio.timeout(BUSY_S) as days.limit:
            await asyncio.sleep(5)
            await test(days)

    with asyncio.Runner(loop_factory=simulated.Loop) as runner:
        runner.run(main())


def make_core(days):
    """A core without the layers above it."""
    options = complete({"cluster_id": b"days", "peers": ENTRIES})
    made = Core(days, bytes.fromhex(Encryption.create_id()), options)
    made.open([(NODE_ADDRESS, port, named(str(port))) for port in PORTS])
    days.push_async_callback(made.stop)
    return made
