"""Lets a release write the data that test_stored*.py open. After `make released`, as root:

unshare -nm sh -c 'ip link set lo up; python -m tests.compat.stored.record COMMIT FORMAT...'

Name only the FORMATS that the release has added or changed.
"""

import json
import shutil
import sys
from pathlib import Path

from tests.compat.stored import stage
from tests.compat.stored.record_archive import record_archive
from tests.compat.stored.record_copies import record_backup, record_copies
from tests.compat.stored.record_history import record_history
from tests.compat.stored.record_join import record_join
from tests.compat.stored.record_node import record_configuration, record_node
from tests.compat.stored.record_readers import record_readers
from tests.compat.stored.record_rooms import record_compact, record_rooms
from tests.compat.stored.record_store import record_store, record_unfinished
from tests.compat.stored.record_values import record_values
from tests.compat.stored.record_week import record_week
from tests.compat.stored.stage import SEEN, TIME_S, WAITING
from tests.support.clients.internet import Internet
from tests.support.clients.release import Release
from tests.support.servers.running import Running


def write_json(path, value):
    path.write_text(json.dumps(value, indent=1) + "\n")


def record_clients(application, copy_sender, offline, online, endpoint):
    """The sender's outbox gets two events. The reader has the first, from a copy of the sender."""
    sender = {"state": "sender", "peers": offline}
    application.request("queue", time_s=TIME_S, sender=sender, text=SEEN)
    copy_sender()
    clock = application.request("queue", time_s=TIME_S, sender=sender, text=WAITING)
    peers = online()
    copy, reader = {"state": "copy", "peers": peers} | endpoint, {"state": "reader", "peers": peers}
    result = application.request("deliver", time_s=TIME_S, sender=copy, reader=reader, count=1)
    assert result["delivered"] == [SEEN]
    history = [*result["history"], [WAITING, clock, result["identities"][0][1]]]
    return result | {"history": history, "delivered": [WAITING]}


def record_folders(release, folder):
    folder.mkdir()
    with stage.fixed_node(release.srpnode) as node:
        expected = record_clients(
            stage.Application(folder.name, release, folder),
            lambda: shutil.copytree(folder / "sender", folder / "copy"),
            stage.SILENT,
            lambda: node.ask("info"),
            stage.SENDER,
        )
    shutil.rmtree(folder / "copy")
    write_json(folder / "expected.json", expected)


def record_page(release, target):
    with Internet(link=None) as internet:
        page, server = stage.open_page(internet, release), internet.server

        def copy_sender():
            dump = page.request("dump")
            page.request("restore", databases={n.replace("sender", "copy"): dump[n] for n in dump})

        def start_server():
            server.start()
            return server.entries

        server.kill()
        expected = record_clients(page, copy_sender, server.entries, start_server, {})
        kept = {name: each for name, each in page.request("dump").items() if "copy" not in name}
    write_json(target / "indexeddb.json", {"databases": kept, "expected": expected})


def record_commands(release, target):
    srpnode, key_file = release.srpnode, f"--key-file={target}/key"
    with stage.fixed_node(srpnode) as node:
        with Running(*srpnode, "expose", 13521, stage.VIA, key_file) as host:
            (target / "connect.ticket").write_text(host.line())
        offer = stage.write_offer(node.directory)
        with Running(*srpnode, "send", offer, stage.VIA, key_file) as sender:
            (target / "receive.ticket").write_text(ticket := sender.line())
            limited = ["prlimit", f"--fsize={stage.PART_BYTES}", "env", "PYTHONDONTWRITEBYTECODE=1"]
            with Running(*limited, *srpnode, "receive", ticket, f"--into={target}/partial") as cut:
                assert cut.finish() == 1


def record_basics(release: Release, target: Path) -> None:
    """The formats of 0.2.0, which lie directly in the release's folder."""
    record_folders(release, target.parent / "python")
    record_folders(release, target.parent / "nodejs")
    record_commands(release, target.parent)
    record_page(release, target.parent)


FORMATS = {
    "basics": record_basics,
    "node": record_node,
    "configuration": record_configuration,
    "history": record_history,
    "rooms": record_rooms,
    "compact": record_compact,
    "store": record_store,
    "unfinished": record_unfinished,
    "join": record_join,
    "values": record_values,
    "copies": record_copies,
    "backup": record_backup,
    "week": record_week,
    "archive": record_archive,
    "readers": record_readers,
}


def main(commit: str, *formats: str) -> None:
    if not formats or not FORMATS.keys() >= set(formats):
        sys.exit(f"name one or more of these formats: {', '.join(FORMATS)}")
    release, target = Release(commit), Path(stage.HERE, commit)
    release.require()  # or today's code would write the data
    target.mkdir(exist_ok=True)
    for name in formats:
        FORMATS[name](release, target / name)


if __name__ == "__main__":
    main(*sys.argv[1:])
