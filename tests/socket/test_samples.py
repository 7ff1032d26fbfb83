"""The programs of socket-runtime.md, with both versions of the unmodified reference peer."""

import asyncio
import contextlib
import json
import subprocess

import pytest

from srpnode import Encryption, network
from tests.support.base.needs import ROOT
from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.clients.manual import blocks, shell, substitute, talking
from tests.support.clients.socket_runtime import (
    FIRST_PROGRAM,
    PAGE,
    fill_in_sample,
    make_command,
)
from tests.support.servers.command import srpnode
from tests.support.wire.reference import VERSIONS

pytestmark = [pytest.mark.full, pytest.mark.parametrize("version", VERSIONS)]

MOVE = blocks(PAGE, "js", "Move an existing program")[0].replace("'relay.example.org'", "NODES")
# Once it knows both other members, it publishes an event and sends each a direct message.
GREET_BOTH = """
room.on('#join', function greet() {
  if (room.peers.size < 2) return
  room.removeListener('#join', greet)
  room.emit('said', 'event of NAME')
  for (const member of room.peers.values()) member.emit('said', 'message of NAME')
})
"""
# JSON does not keep the types of the keys.
OPTIONS = """
import { network, Encryption } from 'socket:network'
const saved = SAVED
const options = saved ?? { peerId: await Encryption.createId() }
options.clusterId = await Encryption.createClusterId('TEST')
options.signingKeys = await Encryption.createKeyPair()
if (saved) saved.config.clusterId = options.clusterId
"""
PRINT_STATE = """
peer.on('#ready', async () => {
  const state = await (peer.getState ?? peer.state)()
  PREPARE
  console.log(JSON.stringify(state))
})
"""
MOVED = OPTIONS + MOVE + PRINT_STATE.replace("PREPARE", "delete state.peers")
(WITHOUT_MODULE,) = blocks(PAGE, "js", "Without the module")
PLAIN = OPTIONS + WITHOUT_MODULE + PRINT_STATE.replace("PREPARE", "delete state.config.peers")


@pytest.mark.parametrize("blank", ["NODES", "SECRET"])
def test_a_placeholder_that_is_left_fails_at_once(version, blank):
    other = {"NODES": "SECRET", "SECRET": "NODES"}[blank]
    command = make_command(version, FIRST_PROGRAM.replace(other, "'text'"))

    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)

    assert f"ReferenceError: {blank} is not defined" in done.stderr


def test_two_copies_of_the_first_program_greet_each_other(version, node):
    command = make_command(version, fill_in_sample(node.ask("info"), FIRST_PROGRAM))

    with talking(command) as one, talking(command) as other:
        for program in one, other:
            program.wait_for('the room heard {"food":true}')
            program.wait_for("a member said hello")


def test_three_members_get_each_others_events_and_direct_messages(version, node):
    source, names = fill_in_sample(node.ask("info")) + GREET_BOTH, {"Ada", "Bob", "Cy"}
    commands = {name: make_command(version, source.replace("NAME", name)) for name in names}

    with contextlib.ExitStack() as stack:
        members = {name: stack.enter_context(talking(commands[name])) for name in names}

        for name, member in members.items():
            for other in names - {name}:
                member.wait_for(f"event of {other}")
                member.wait_for(f"message of {other}")


def test_a_program_and_the_commands_hear_each_other(version, node):
    entries = node.ask("info")
    places = ",".join(f"{entry['address']}:{entry['port']}" for entry in entries)
    room = "--cluster=hello", "--subcluster=lobby", "--public", f"--via={places}", "--socket-peers"

    with talking(make_command(version, fill_in_sample(entries))) as program:
        program.wait_for("hello from JavaScript")
        assert "hello from JavaScript" in srpnode("listen", "said", "-n1", *room).stdout
        srpnode("publish", "said", "hello from Python", *room, check=True)
        program.wait_for("hello from Python")


async def answer_the_program(entries, program):
    cluster_id = Encryption.create_cluster_id("hello")
    async with await network(cluster_id=cluster_id, peers=entries) as net:
        room = await net.subcluster(Encryption.create_shared_key("lobby"), socket_peers=True)
        heard = []
        room.on("asked", lambda value, *_: heard.append(value))
        await eventually_async(lambda: heard and room.peers, "the question")
        (member,) = room.peers.values()
        await member.emit("said", "the answer")
        await asyncio.to_thread(program.wait_for, "the answer")


def test_a_program_and_a_python_client_exchange_direct_messages(version, node):
    entries = node.ask("info")
    ask = "\nroom.on('#join', member => member.emit('asked', 'who is there?'))"

    with talking(make_command(version, fill_in_sample(entries) + ask)) as program:
        program.wait_for("hello from JavaScript")
        asyncio.run(answer_the_program(entries, program))


async def hear_a_photo(entries):
    cluster_id = Encryption.create_cluster_id("hello")
    async with await network(cluster_id=cluster_id, peers=entries) as net:
        room = await net.subcluster(Encryption.create_shared_key("lobby"), socket_peers=True)
        heard = []
        room.on("photo", lambda value, *_: heard.append(value))
        await eventually_async(lambda: heard, "the photo")
        return heard[0]


@pytest.mark.one_version
def test_a_python_client_gets_an_announced_photo_whole(version, node):
    entries = node.ask("info")
    emit = "\npeer.on('#ready', () => room.emit('photo', 'x'.repeat(100_000)))"

    with talking(make_command(version, fill_in_sample(entries) + emit)) as program:
        program.wait_for("hello from JavaScript")
        assert len(asyncio.run(hear_a_photo(entries))) == 100_000


def run_until_ready(version, node, sample, saved):
    source = fill_in_sample(node.ask("info"), sample).replace("SAVED", json.dumps(saved))
    with talking(make_command(version, source)) as program:
        return json.loads(program.wait_for('"config"'))


@pytest.mark.parametrize("saver", [MOVED, PLAIN], ids=["module", "plain"])
def test_a_moved_program_arrives_with_and_without_a_saved_state(version, node, saver):
    first = run_until_ready(version, node, saver, None)
    listed = shell("srpnode peers", node)
    second = run_until_ready(version, node, MOVED, first)

    assert first["config"]["peerId"][:12] in listed
    assert second["config"]["peerId"] == first["config"]["peerId"]


def run_to_end(version, entries, sample):
    command = make_command(version, fill_in_sample(entries, sample).replace("SAVED", "null"))
    return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def test_a_program_keeps_its_own_callback_and_ends_when_it_closes_the_peer(version, node):
    callback = "options.onListening = () => console.log('listening')\n"
    # Node.js throws if the peer sends the rest of its queue to a closed socket.
    close = """
    process.on('uncaughtException', error => {
      if (error.code !== 'ERR_SOCKET_DGRAM_NOT_RUNNING') throw error
    })
    peer.on('#ready', () => (peer.peer ?? peer).close())"""

    done = run_to_end(version, node.ask("info"), OPTIONS + callback + MOVE + close)

    assert (done.returncode, done.stdout) == (0, "listening\n")


def test_a_single_entry_is_refused_with_the_remedy(version):
    done = run_to_end(version, [{"address": "127.0.0.1"}], MOVED)

    assert "pass all of `srpnode info --json`" in done.stderr


@pytest.mark.parametrize(
    "change",
    [
        "options.mcast = null",
        "Object.defineProperty(options, '_listen', { set() {}, configurable: true })",
    ],
    ids=["a missing method", "no core"],
)
def test_an_unknown_version_of_socket_gets_one_warning(version, node, change):
    """The core takes its options as properties, so they can imitate another version."""
    again = "await connect(options, NODES)\nprocess.exit()"

    done = run_to_end(version, node.ask("info"), f"{OPTIONS}{change}\n{MOVE}{again}")

    assert (done.returncode, done.stderr.count("failover is off")) == (0, 1)


def test_the_metrics_work_without_the_worker(version, node):
    show = """
    const metrics = peer.getMetrics ? await peer.getMetrics() : peer.peer.metrics
    console.log(...Object.keys(metrics))
    process.exit()"""

    assert run_to_end(version, node.ask("info"), OPTIONS + MOVE + show).stdout == "i o\n"


def test_a_peer_in_nodejs_can_open_its_sockets_for_hole_punching(version, node):
    """Loopback has no NAT, so the program hands its core the introduction."""
    reveal = "let core\noptions.onListening = function () { core = this }\n"
    punch = """
    const [symmetric, portRestricted, id] = [5, 7, Buffer.alloc(32)]
    const message = {
      requesterPeerId: 'ab'.repeat(32), natType: portRestricted,
      address: '127.0.0.1', port: core.config.port
    }
    core.natType = symmetric
    await core._onIntro({ packetId: id, clusterId: id, subclusterId: id, usr1: id, message })
    console.log(`${core.socketPool.length} sockets`)
    process.exit()"""

    done = run_to_end(version, node.ask("info"), OPTIONS + reveal + MOVE + punch)

    assert done.stdout == "256 sockets\n", done.stderr


PROVE = """
import { Encryption, Packet } from 'socket:network'
import { connect } from './socket-relay.js'
const { peerId, nodeId, pingId, endpoint: { address, port } } = VECTORS
const signingKeys = await Encryption.createKeyPair()
const options = { peerId, clusterId: Buffer.alloc(32), signingKeys }
const message = { pingId, requesterPeerId: nodeId, responderPeerId: peerId }
let core
options.onListening = function () {
  core = this
  core.send = data => {
    const { type, clock, sig, usr1, usr3 } = Packet.decode(data)
    const proof = [usr1, usr3].map(field => field.toString('hex'))
    if (type === 2) console.log('pong', clock, String(sig), ...proof)
  }
}
const entry = { address, port, peerId: SHIPPED_ID, natType: 31, indexed: true }
await connect(options, [entry, { ...entry, port: port + 1 }], { token: TOKEN })
core.send(await Packet.encode(new Packet({ type: 2, message })), port, address)
"""
ACCESS = json.loads((ROOT / "tests/vectors/access.json").read_text())


def make_prover(version, shipped_id, token):
    """Its `send` only prints, so no datagram goes to the vectors' address."""
    values = {"VECTORS": ACCESS, "SHIPPED_ID": shipped_id, "TOKEN": token}
    source = substitute(PROVE, {name: json.dumps(value) for name, value in values.items()})
    return make_command(version, source)


@pytest.mark.parametrize("row", ACCESS["tokens"], ids=["user", "guest"])
@pytest.mark.parametrize("has_new_id", [False, True])
def test_the_proof_agrees_with_the_vectors_and_has_no_cookie(version, row, has_new_id):
    shipped_id = "ab" * 32 if has_new_id else ACCESS["nodeId"]

    with talking(make_prover(version, shipped_id, row["text"])) as program:
        _, clock, claims, *proof = program.wait_for("pong").split()

    bound = [row["endpointProof"], ACCESS["endpoint"]["bytes"]]
    assert (clock, claims) == ("1", row["text"].partition(".")[0])
    assert proof == (bound if has_new_id else [row["proof"], "00"])


def test_a_text_that_is_no_token_fails_at_once(version):
    command = make_prover(version, ACCESS["nodeId"], ACCESS["tokens"][0]["text"][:-1])

    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)

    assert "RangeError: this is no access token" in done.stderr
