"""What the server and its commands confirm is on disk, and survives a power failure."""

import json
import os
import subprocess
from contextlib import closing

import pytest

from srpnode.core.logwire import LogError
from tests.promises.scene import DEADLINE, Room, Server, connect
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.status import first_entry, read_archive
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet
from tests.support.wire.raw import RawPeer

pytestmark = pytest.mark.xdist_group("promises")
LIST, STATES = b"\x09", b"\x0a"  # the labels of an outbox's list, and of the response
CONFIRMED = 3


def run(command):
    return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def test_keys_blocks_and_confirmed_events_survive_a_power_failure(server, disk, drivers):
    with Room(server, drivers["python"]) as room:
        assert run(server.command("block", "192.0.2.1")).returncode == 0
        room.join().commit("small")
        room.join(drivers["nodejs"]).commit("large", size=70_000)

        rebooted = Server(disk)
        disk.after_power_failure(server.state, rebooted.state)

        with rebooted:
            assert room.join(peers=rebooted.url).read() == ["small", "large"]
            assert peer_ids(rebooted) == peer_ids(server)
            assert [row["what"] for row in rebooted.node.query("blocks")] == ["192.0.2.1/32"]


def peer_ids(server):
    return [entry["peerId"] for entry in server.node.query("info")]


@pytest.mark.parametrize("op", ["append", "large append", "snapshot", "erase"])
@asynchronous
async def test_the_log_confirms_no_change_before_its_sync(server, disk, op):
    owner = Room(server, None).owner
    async with connect(server) as client:
        room = await client.open_owned("writer", owner.public_key, signer=owner)
        cursor = await room.append(room.make())
        change = {
            "append": lambda: room.append(room.make()),
            "large append": lambda: room.append(room.make(70_000)),
            "snapshot": lambda: room.ask("snapshot", room.make(), replaces=cursor),
            "erase": lambda: room.ask("erase", cursor=cursor),
        }[op]

        with disk.failing(server.history), pytest.raises(LogError) as refusal:
            await change()

        assert refusal.value.code == "unavailable"
        await change()


@pytest.mark.parametrize("size", [0, 70_000], ids=["whole", "in parts"])
def test_flush_returns_only_after_the_sync(room, server, disk, size):
    writer = room.join()
    writer.read()
    with disk.failing(server.history) as failed:
        writer.emit(text="kept", size=size)
        eventually(lambda: failed, "the client appends")
        assert writer.flush(timeout="50ms") == "StalledError"
        eventually(lambda: len(failed) > 1, "the client repeats its append")
        assert writer.flush(timeout="50ms") == "StalledError"

    assert writer.flush(timeout=DEADLINE) is None
    assert room.join().read() == ["kept"]


def test_an_export_and_its_import_survive_a_power_failure(server, disk, drivers, tmp_path):
    backups = disk.make_folder(tmp_path / "backups")
    with Room(server, drivers["python"]) as room, closing(Server(disk)) as moved:
        room.append("kept")
        only_this = "--room", room.id.hex()

        assert run(server.command("history", "export", backups / "all.srph")).returncode == 0
        file = disk.after_power_failure(backups, tmp_path / "rebooted") / "all.srph"
        imported = run(moved.command("history", "import", file, *only_this))

        assert imported.returncode == 0, imported.stderr
        rebooted = Server(disk)
        rebooted.state.mkdir(0o700)
        disk.after_power_failure(moved.history, rebooted.history)
        with rebooted:
            assert room.join(peers=rebooted.url).read() == ["kept"]


def test_an_export_that_cannot_be_synced_fails_and_keeps_the_earlier_one(server, disk, tmp_path):
    command = server.command("history", "export", tmp_path / "all.srph")
    Room(server, None).append("first")
    assert run(command).returncode == 0
    earlier = (tmp_path / "all.srph").read_bytes()
    Room(server, None).append("second")

    with disk.failing(tmp_path):
        done = run(command)

    assert done.returncode == 1
    assert "Input/output error" in done.stderr
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [earlier]


def test_a_purge_that_cannot_be_synced_fails(server, disk):
    room = Room(server, None)
    room.append("unwanted")

    with disk.failing(server.history) as failed:
        done = run(
            server.command("history", "purge", "--application=chat", "--room", room.id.hex())
        )

    assert (done.returncode, bool(failed)) == (1, True)


def test_a_block_that_cannot_be_synced_has_a_warning(server, disk):
    with disk.failing(server.state):
        done = run(server.command("block", "192.0.2.2", "--json"))
    run(server.command("unblock", "192.0.2.2"))

    assert "restart" in json.loads(done.stdout)["warnings"][0]


def test_a_packet_that_an_outbox_may_drop_survives_a_power_failure(server, disk):
    packet_id = os.urandom(32)
    entry = first_entry(server.node)

    def is_confirmed():
        fields = {"usr1": LIST, "message": packet_id[:6] + b"\0", "packet_id": os.urandom(32)}
        sender.send(Packet(datagram.SYNC, **fields), entry)
        responses = (at.packet for at in sender.arrivals(datagram.SYNC))
        return any(each.usr1 == STATES and each.message[6] == CONFIRMED for each in responses)

    with closing(RawPeer("127.0.0.1")) as sender:
        sender.connect(entry)
        sender.send(Packet(datagram.PUBLISH, hops=1, packet_id=packet_id, message=b"news"), entry)
        eventually(is_confirmed, "the confirmation", nap_s=0.05)
        rebooted = Server(disk)
        disk.after_power_failure(server.state, rebooted.state)

    with rebooted:
        assert read_archive(rebooted.node)["packets"] >= 1
        entry = first_entry(rebooted.node)
        with closing(RawPeer("127.0.0.1")) as reader:
            reader.connect(entry)
            reader.query(packet_id, entry)
            reader.wait(lambda each: each.packet.message == b"news", "the packet")
