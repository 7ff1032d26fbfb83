"""An operator asks a running node why two of our own clients do not meet."""

import contextlib
import dataclasses
import json
import os
import re
import socket

import pytest

from tests.support.base.waiting import eventually
from tests.support.clients.release import TODAY
from tests.support.servers.command import srpnode
from tests.support.servers.node import Node
from tests.support.wire.reference import Client, Entry, ReferenceProcess, sha256_hex

CHAT = sha256_hex(b"chat")
CLONED = "ab" * 32
python_in_the_gate = pytest.mark.parametrize(
    "scene", ["python", pytest.param("javascript", marks=pytest.mark.long)], indirect=True
)


class Scene:
    def __init__(self, node, process):
        self.node = node
        self.process = process
        keys = "name", "address", "port", "probePort", "peerId"
        self.entries = [Entry(*(entry[key] for key in keys)) for entry in node.ask("info")]

    def join(self, cluster="chat", secret="secret", entries=None, **options):
        name = os.urandom(4).hex()
        entries = entries or self.entries
        client = Client(self.process, name, "127.0.0.1", entries, cluster=cluster, **options)
        client.join(secret)
        return client.peer_id[:16]

    def run(self, *words):
        return srpnode(*words, "-c", str(self.node.file), check=True)

    def wait_for(self, expected, a, b):
        """Waits until the findings on each peer and on the pair have these names."""

        def found():
            answer = self.node.query("explain", peer=a, other=b)
            subjects = *answer["peers"], answer["pair"]
            return [each["name"] for subject in subjects for each in subject["findings"]]

        eventually(lambda: found() == expected, f"the findings {expected}")

    def find_unnamed(self):
        rows = self.node.ask("peers")
        return next((f"127.0.0.1:{row['port']}" for row in rows if "claimedPeerId" in row), None)


@pytest.fixture(params=["python", pytest.param("javascript", marks=pytest.mark.full)])
def scene(request, monkeypatch):
    monkeypatch.setenv("COLUMNS", "200")
    node = Node()
    node.write("[access]", f'allow_clusters = ["{CHAT}", "{sha256_hex(b"blog")}"]')
    process = ReferenceProcess(TODAY.driver(request.param))
    try:
        node.start()
        yield Scene(node, process)
    finally:
        process.close()
        node.close()


def test_each_mistake_is_named_and_a_correct_pair_meets(scene):
    a, b = scene.join(peer_id=CLONED), scene.join()
    scene.wait_for(["meet"], a, b)
    scene.wait_for(["other_room"], a, scene.join(secret="other"))
    scene.wait_for(["other_cluster"], a, scene.join(cluster="blog"))
    scene.wait_for(["refused", "not_served"], a, scene.join(cluster="shop"))
    scene.join(peer_id=CLONED)
    clone = eventually(scene.find_unnamed, "a peer without its ID")
    scene.wait_for(["name_claimed", "name_lost", "unnamed"], a, clone)

    assert sha256_hex(b"shop") in scene.node.wait_for("asked for the cluster")
    text = " ".join(scene.run("peers", a, b).stdout.split())
    assert "seems to be srpnode" in text
    assert f"cluster {CHAT[:16]}, " in text
    assert "no rule keeps them apart" in text


@pytest.mark.full
@python_in_the_gate
def test_block_takes_what_the_table_prints_and_warns_of_a_prefix(scene):
    client = scene.join()
    eventually(lambda: any(row["roomIds"] for row in scene.node.ask("peers")), "a join")
    line = next(line for line in scene.run("peers").stdout.splitlines() if CHAT[:16] in line)
    _, _, peer_id, *_, cluster, room = line.split()

    assert (peer_id, cluster) == (client, CHAT[:16])
    assert "only the start of an ID" in scene.run("block", room).stderr
    assert scene.run("block", CHAT).stderr == ""
    assert scene.run("block", peer_id).stdout.startswith("127.0.0.1/32 is blocked")


@pytest.mark.full
@python_in_the_gate
def test_a_client_that_names_old_peer_ids_is_stuck(scene):
    old = [dataclasses.replace(entry, peer_id=entry.peer_id[::-1]) for entry in scene.entries]

    wrong, right = scene.join(entries=old), scene.join()

    assert "names other peer IDs" in scene.node.wait_for("1 of 2 peers never finished")
    scene.wait_for(["stuck", "not_joined"], wrong, right)


@pytest.mark.full
@pytest.mark.parametrize("scene", ["python"], indirect=True)
def test_notes_reach_the_operator_but_change_no_verdict(scene):
    before = scene.node.ask("status")["conditions"], scene.node.http("/readyz?strict")
    reference = ReferenceProcess()
    try:
        Client(reference, "stuck", "127.0.0.1", scene.entries[:1])
        with socket.socket(type=socket.SOCK_DGRAM) as old:
            old.sendto(b"\3\5\x0b\x11\1\0\2" + bytes(200), ("127.0.0.1", scene.node.ports[0]))

        scene.node.wait_for("has wire version 2")
        entry = scene.node.wait_for("1 of 1 peer never finished NAT discovery")

        assert f"closes UDP port {scene.node.ports[1]}" in entry
        assert " stuck " in scene.run("peers").stdout
        assert "note  1 of 1 peer never finished" in scene.run("status").stdout
        doctor = srpnode("doctor", "--json", "-c", str(scene.node.file))
        (note,) = [each for each in json.loads(doctor.stdout) if each["check"] == "peers_stuck"]
        assert note["state"] == "fine"
        assert "127.0.0.1" not in str(note)
        assert (scene.node.ask("status")["conditions"], scene.node.http("/readyz?strict")) == before
    finally:
        reference.close()


@pytest.mark.relay
@pytest.mark.full
@python_in_the_gate
def test_traffic_shows_in_peers_and_nowhere_else(scene):
    scene.node.end()
    scene.node.write("[log]", 'level = "debug"')
    scene.node.start()
    talker = Client(scene.process, "talker", "127.0.0.1", scene.entries, cluster="chat")
    talker.join("secret")
    scene.wait_for(["meet"], talker.peer_id, scene.join())
    for number in range(150):
        talker.emit("secret", "news", bytes([number]) * 800)
    last = []

    def has_settled():
        last.append(
            scene.node.query("explain", peer=talker.peer_id)["peers"][0]["traffic"]["bytes"]
        )
        return last[-1] > 120_000 and last[-5:] == last[-1:] * 5

    eventually(has_settled, "the publishes")
    ranked = json.loads(scene.run("peers", "--busiest", "--json").stdout)
    first_row = scene.run("peers", "--busiest").stdout.splitlines()[1]
    outputs = [json.dumps(scene.node.query(command)) for command in ("status", "peers", "overview")]
    outputs += [scene.node.http(path)[1] for path in ("/", "/metrics")]
    scene.node.end()
    outputs += scene.node.lines
    saved = {
        path.name: path.read_bytes() for path in scene.node.directory.rglob("*") if path.is_file()
    }
    outputs += [data.decode("latin-1") for data in saved.values()]

    figure = ranked["peers"][0]["bytes"]
    assert (ranked["peers"][0]["peerId"], figure >= last[-1]) == (talker.peer_id, True)
    assert first_row.split()[2:4] == ["127.0.0.1", talker.peer_id[:16]]
    assert {row["server"] for row in ranked["servers"]} <= {"this one"}
    assert talker.peer_id.encode() in saved["a.peers"]
    leak = re.compile(rf'\b{figure}\b|"traffic"|"partner"|relayedAge')
    assert [text for text in outputs if leak.search(text)] == []


@pytest.mark.relay
@pytest.mark.full
@pytest.mark.parametrize("scene", ["python"], indirect=True)
def test_a_used_up_quota_is_stated_until_it_is_raised(scene):
    a, b = scene.join(), scene.join()
    scene.wait_for(["meet"], a, b)

    scene.node.write("[limits]", "volume_bytes_per_month = 1", 'volume_action = "refuse"')
    scene.node.ask("reload")

    text = " ".join(scene.run("peers", a, b).stdout.split())
    assert text.endswith("the monthly quota is used up, so the node refuses all peers.")
    assert "no rule keeps them apart" not in text
    scene.node.write()
    scene.node.ask("reload")
    scene.wait_for(["meet"], a, b)


@pytest.mark.full
@pytest.mark.parametrize("scene", ["python"], indirect=True)
def test_a_client_without_a_token_is_unknown_and_the_token_is_the_first_cause(scene):
    scene.node.end()
    scene.node.write("[access]", "require_token = true")
    scene.node.start()
    reference = ReferenceProcess()
    try:
        client = Client(reference, "tokenless", "127.0.0.1", scene.entries)
        scene.node.wait_for("it has no access token. If it is a Socket program, pass `token`")

        text = " ".join(scene.run("peers", client.peer_id).stdout.split())
    finally:
        reference.close()

    assert text.endswith("see `journalctl SRPNODE_EVENT=token`.")


@pytest.mark.full
@pytest.mark.parametrize("scene", ["python"], indirect=True)
def test_the_first_line_on_a_socket_program_that_a_reload_expels_names_the_module(scene):
    with contextlib.closing(ReferenceProcess()) as reference:
        client = Client(reference, "tokenless", "127.0.0.1", scene.entries)
        eventually(lambda: client.peer_id in str(scene.node.ask("peers")), "the peer")

        scene.node.write("[access]", "require_token = true")
        scene.node.ask("reload")

        assert "socket-relay.js" in scene.node.wait_for("it has no access token")


@pytest.mark.full
@pytest.mark.parametrize("scene", ["python"], indirect=True)
def test_ping_and_nat_are_never_stuck(scene):
    scene.node.end()
    scene.node.write(top="keep_alive = 8")  # their records outlast the 20 s of a stuck peer
    scene.node.start()
    places = [f"127.0.0.1:{port}" for port in scene.node.ports[:2]]
    srpnode("ping", places[0], check=True)
    srpnode("nat", "--via", places[0], check=False)
    srpnode("nat", "--via", ",".join(places), check=True)

    def are_forgotten():
        rows = [row for row in scene.node.ask("peers") if not row["indexed"]]
        assert not any(row["stuck"] for row in rows)
        return not rows

    eventually(are_forgotten, "the end of their records")


@pytest.mark.full
@pytest.mark.parametrize("scene", ["python"], indirect=True)
def test_a_visitor_of_the_cache_is_listed_and_stays_in_the_totals_after_it_has_left(scene):
    def ask():
        return json.loads(scene.run("peers", "--busiest", "--json").stdout)

    talker = Client(scene.process, "talker", "127.0.0.1", scene.entries, cluster="chat")
    talker.join("secret")
    for number in range(50):
        talker.emit("secret", "news", bytes([number]) * 800)
    talker.close()
    visitor = Client(scene.process, "visitor", "127.0.0.1", scene.entries, cluster="chat")
    visitor.listen("secret", "news")
    eventually(lambda: len(visitor.events("message")) == 50, "the cached packets")

    (reader,) = ask()["cacheReaders"]
    visitor.close()
    eventually(lambda: not ask()["cacheReaders"], "the visitor's departure")
    totals = ask()["totals"]

    assert reader["peerId"] == visitor.peer_id
    assert totals["sentBytes"] > reader["cacheBytes"] > 50 * 800
    assert totals["cachePackets"] >= 50
    assert totals["gatewayBytes"] is None
