"""The part of record.py for a private server with history, and for its clients."""

import json
import shutil
import sqlite3
import tarfile
import time
from contextlib import closing

from tests.compat.stored import stage
from tests.support.servers.cluster import Cluster
from tests.support.servers.running import Running

PASTE = "x" * 70_000  # once it is removed again, the provider writes a snapshot
EDITS = [{"append": "before"}, {"append": PASTE, "remove": len(PASTE)}]


def record_rooms(release, site, target, page):
    """Each reader has read a part of the room, and has one event in its outbox."""
    online = {"peers": stage.URL, "token": (target / "token").read_text()}
    python, nodejs = (stage.Application(name, release, target) for name in ("python", "nodejs"))
    readers = {"python": python, "nodejs": nodejs, "page": page}

    def run(application, step, **arguments):
        return application.request(step, time_s=int(time.time()), **arguments)

    run(python, "write", sender=online, texts=["purged"])
    stage.run_command(release, site, "history", "purge", "--application=stored")
    run(python, "write", sender=online, texts=stage.READ)
    for name, reader in readers.items():
        assert run(reader, "read", reader=online | {"state": name})[-2:] == stage.READ
    run(python, "write", sender=online, texts=stage.UNREAD)

    edits = [*EDITS, {"append": stage.DOCUMENT.removeprefix("before")}]
    assert "yjs snapshot" in run(nodejs, "edit", editor=online, edits=edits)["events"]

    stage.run_command(release, site, "history", "export", target / "export.srph")
    record_tickets(release, target)
    site.service.end()
    site.node.end()
    for name, reader in readers.items():
        run(reader, "queue", sender=online | {"state": name}, text=f"queued by {name}")


def record_tickets(release, target):
    """With a URL and a guest's token, they have version 2."""
    where = f"--via={stage.URL}", f"--token=@{target}/token", f"--key-file={target}/../key"
    for name, words in {"connect": ("expose", 13521), "receive": ("send", __file__)}.items():
        with Running(*release.srpnode, *words, *where) as host:
            (target / f"{name}.ticket").write_text(host.line())


def record_nats(release, target):
    with Cluster(1) as nats:
        with closing(stage.private_site(release, nats)) as site:
            stage.run_command(release, site, "history", "import", target / "export.srph")
        save_nats(nats, target)


def save_nats(nats, target):
    nats.processes[0].terminate()
    nats.processes[0].wait()
    with tarfile.open(target / "nats.tar.gz", "w:gz") as archive:
        archive.add(nats.directory / "0", "0")


def save_database(site, target):
    file = site.node.directory / "state/http/history.sqlite"
    with closing(sqlite3.connect(file)) as database:
        database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    shutil.copy(file, target)


def record_history(release, target):
    target.mkdir()
    with stage.private_site(release) as site, stage.open_local_page(release) as page:
        state = site.node.directory / "state"
        token = stage.run_command(release, site, "token", "alice", "--for=10000d")["token"]
        (target / "token").write_text(token)
        record_rooms(release, site, target, page)
        recorded = {"time_s": int(time.time()), "databases": page.request("dump")}
        (target / "recorded.json").write_text(json.dumps(recorded, indent=1) + "\n")
        save_database(site, target)
        shutil.copy(state / "node.secret", target)
    record_nats(release, target)
