"""The part of record.py for feeds, inboxes, snapshots, floors and compacted client state."""

import json
import time
from contextlib import ExitStack, contextmanager

from srpnode import Encryption
from srpnode.core import codec, logwire
from srpnode.peer.wire.packing import Packer
from tests.compat.stored import stage
from tests.compat.stored.record_history import save_database, save_nats
from tests.support.servers.cluster import Cluster

KINDS = ["python", "nodejs", "page"]
READ_ALL = [[name, "read"] for name in ("feed", "photo", "inbox", "board", "tally")]
# This memory holds the chat's authors, but not all its IDs, so each client keeps floors instead.
CHAT_EVENTS = 1400
CHAT_AUTHORS = 1000
MEMORY = {
    "python": {"memory_bytes": 1_000_000},
    "nodejs": {"memoryBytes": 340_000},
    "page": {"memoryBytes": 340_000},
}


def commit(room, text, size=0):
    return [[room, "emit", text, size], [room, "flush"]]


def follow(application, client, *plan):
    return application.request("follow", time_s=int(time.time()), client=client, plan=plan)


@contextmanager
def open_clients(release, target):
    """At the end, it saves the time and the page's databases."""
    target.mkdir(parents=True)
    with ExitStack() as stack:
        clients = {
            kind: stack.enter_context(stage.open_client(kind, release, target)) for kind in KINDS
        }
        yield clients
        recorded = {"time_s": int(time.time()), "databases": clients["page"].request("dump")}
        (target / "recorded.json").write_text(json.dumps(recorded) + "\n")


def write_before_reading(clients, online):
    python, nodejs = clients["python"], clients["nodejs"]
    follow(python, online, *commit("feed", "erased"), *commit("letterbox", "erased"))
    follow(nodejs, online, *(step for name in ("feed", "inbox") for step in erase(name)))
    names = "feed", "photo", "letterbox", "board", "tally"
    follow(python, online, *(step for name in names for step in commit(name, "read")))


def erase(room):
    return [[room, "read"], [room, "erase"]]


def write_after_reading(clients, online):
    """The photo's room becomes empty, and a snapshot replaces an event that nobody has read."""
    for kind in "python", "nodejs":
        letter = commit("letterbox", f"letter by {kind}")
        follow(clients[kind], online, *commit("feed", f"post by {kind}"), *letter)
    follow(clients["python"], online, *commit("feed", "large", 70_000), *commit("board", "unread"))
    snapshot = ["board", "read"], ["board", "snapshot", "snapshot"], ["board", "flush"]
    follow(clients["nodejs"], online, *erase("photo"), *snapshot, *commit("board", "last"))


def record_engine(release, target, nats=None):
    """Each client has read a part of each room, and has one event of each kind in its outbox."""
    site = stage.public_site(release, nats, gateway=True)
    with site, open_clients(release, target) as clients:
        online = {"peers": site.url}
        write_before_reading(clients, online)
        for kind, client in clients.items():
            result = follow(client, online | {"state": kind}, *READ_ALL)
            assert all(texts == ["read"] for texts in result["delivered"].values()), result
        write_after_reading(clients, online)
        stage.run_command(release, site, "history", "export", target / "export.srph")
        site.service.end()
        site.node.end()
        for kind, client in clients.items():
            queued = [[name, "emit", "queued"] for name in ("feed", "letterbox", "board")]
            snapshot = ["tally", "snapshot", "queued", result["cursors"]["tally"]]
            follow(client, online | {"state": kind}, *queued, snapshot)
        if nats:
            save_nats(nats, target)
        else:
            save_database(site, target)


def record_rooms(release, target):
    record_engine(release, target / "sqlite")
    with Cluster(1) as nats:
        record_engine(release, target / "nats", nats)


def record_compact(release, target):
    """Each client has read a long chat. Its first and last record are kept, and one more."""
    cluster_id = Encryption.create_cluster_id("rooms")
    shared_key = Encryption.create_shared_key("chat")

    def pack(text, clock):
        author = Encryption.create_key_pair(f"author {clock if clock <= CHAT_AUTHORS else 1}")
        packets = Packer(cluster_id, shared_key, author).pack("news", text, position=(clock, b""))
        return logwire.join_record(codec.encode(**packet) for packet in packets)

    texts = ["forgotten", *["filler"] * (CHAT_EVENTS - 2), "remembered", "new"]
    records = [pack(text, clock) for clock, text in enumerate(texts, 1)]
    site = stage.public_site(release, gateway=True)
    with site, open_clients(release, target) as clients:
        stage.append_records(site, records[:-1])
        for kind, client in clients.items():
            options = {"peers": site.url, "state": kind} | MEMORY[kind]
            result = follow(client, options, ["chat", "read"])
            assert result["delivered"]["chat"] == texts[:-1]
    kept = [record.hex() for record in (records[0], *records[-2:])]
    (target / "records.json").write_text(json.dumps(kept, indent=1) + "\n")
