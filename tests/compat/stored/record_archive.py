"""Lets a release's node keep a week in its archive, and records its files and two backups.

The first days are those of record_week.py. On day 8, a linked server brings a line, and the node
ends in the middle of a purge. Each of CASES has a folder, and so has the linked server.

seen.json has what that release itself shows when it opens the files on each of LATER_DAYS.
"""

import json
import shutil
import signal
import sqlite3
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

from srpnode.core import codec
from tests.compat.stored import record_week
from tests.compat.stored.record_week import LATER_DAYS, SERVED, describe_rooms, play_first_days
from tests.compat.stored.weeks import APPLICATIONS, HOUR_S, DatedNode, on_day, visiting
from tests.support.base.waiting import eventually
from tests.support.clients.release import Version

ENDINGS = {"stop": signal.SIGTERM, "kill": signal.SIGKILL}
BACKUPS = {"backup with events": [], "backup with purges": ["--no-events"]}
CASES = *ENDINGS, *BACKUPS
ROOMS = record_week.ROOMS | {"half purged": ("chat", "half purged"), "linked": ("chat", "linked")}
REGRETS = [f"regret {number}" for number in range(150)]
# The recorded node lacks this application, so it has passed over the linked server's old packet.
ANNALS = '[[application]]\nname = "annals"\ncache_retention = "30d"\n'
ANNALS_ROOM = "annals", "old"
BACKUP_CONFIGURATION = f'state_dir = "state"\n[control]\nsocket = "control.sock"\n{APPLICATIONS}'
# With one packet in each commit, a small purge lasts for seconds, as a large one does.
PURGE_SLOWLY = """
import runpy, sys, srpnode.archive.inbox, srpnode.daemon.node.purges
srpnode.archive.inbox.PURGED_AT_ONCE = 1
srpnode.daemon.node.purges.WAIT_S = 0.5
del sys.argv[1:3]
runpy.run_module("srpnode", run_name="__main__")
"""


def say(visitor, room, *texts, **fields):
    for text in texts:
        last = visitor.publish(room, text.encode(), **fields)
    visitor.await_confirmation(last)


def read(visitor, room):
    return [each["message"].decode() for each in visitor.fetch_room(room)]


def pin(node):
    """The tables that link another node to this one, which has run before."""
    table = '[[peer]]\naddress = "127.0.0.1"\nport = {}\npeer_id = "{}"\n'
    return "".join(map(table.format, node.ports, node.peer_ids))


def load_case(version, node, folder):
    """Gives a new node the recorded files, or restores the backup an hour after it was made."""
    if folder.name not in BACKUPS:
        node.load_files(folder)
        return
    options = [] if BACKUPS[folder.name] else ["--move"]
    restore = [*version.srpnode, "restore", *options, folder / "srpnode.tar", "-c", "node.toml"]
    with tempfile.TemporaryDirectory() as machine:
        environment = node.make_environment(on_day(8) + HOUR_S)
        subprocess.run(restore, cwd=machine, env=environment, check=True)
        node.load_files(Path(machine, "state"))


def play_last_day(release, node, linked, ending):
    node.write(APPLICATIONS, pin(linked))
    linked.write(ANNALS, pin(node))
    node.boot(Version(release.source, [*release.python, "-c", PURGE_SLOWLY]), on_day(8))
    linked.boot(release, on_day(8))
    with visiting(node) as visitor, visiting(node, address="127.251.3.1", peer_id=SERVED) as plain:
        plain.join(ROOMS["board"])
        eventually(lambda: len(plain.arrivals(codec.PUBLISH)) == 2, "the retained packets")
        eventually(lambda: read(visitor, ROOMS["linked"]), "the linked server's line", nap_s=1)
        eventually(lambda: not node.query("status")["refill"], "the end of the refill")
        linked.end()
        say(visitor, ROOMS["lines"], "of day 8")
        say(visitor, ROOMS["commands"], "for two hours", ttl=2000 * HOUR_S)
        say(visitor, ROOMS["half purged"], *REGRETS)
    node.purge(*ROOMS["half purged"])
    node.end(ENDINGS[ending])


def check_tables(folder):
    """On a copy, because SQLite would tidy the files of a killed node."""
    with tempfile.TemporaryDirectory() as name:
        shutil.copytree(folder, name, dirs_exist_ok=True)
        with closing(sqlite3.connect(Path(name, "archive.sqlite"))) as db:
            for table in "losses", "purged", "purges", "links", "visits":
                assert db.execute(f"SELECT * FROM {table}").fetchone(), f"{table} is empty"
            sql = "SELECT count(*) FROM packets WHERE instr(data, CAST('regret ' AS BLOB))"
            assert 0 < db.execute(sql).fetchone()[0] < len(REGRETS)


def record_ending(release, ending, folder):
    with closing(DatedNode()) as node, closing(DatedNode(ANNALS)) as linked:
        play_first_days(release, node)
        for day, room in (0, ANNALS_ROOM), (7, ROOMS["linked"]):
            linked.boot(release, on_day(day))
            with visiting(linked) as visitor:
                say(visitor, room, f"of day {day} at the linked server")
            linked.end()
        play_last_day(release, node, linked, ending)
        node.save_files(folder)
        linked.save_files(folder / "linked")
    check_tables(folder)


def record_backup(release, stopped, folder):
    """Its paths are relative, so that it can be restored in any folder."""
    folder.mkdir()
    with closing(DatedNode()) as node:
        node.load_files(stopped)
        (node.directory / "node.toml").write_text(BACKUP_CONFIGURATION)
        # A backup names its host.
        rename = ["unshare", "--uts", "sh", "-c", 'hostname node.example.org && exec "$@"', "sh"]
        backup = ["backup", *BACKUPS[folder.name], folder / "srpnode.tar", "-c", "node.toml"]
        environment = node.make_environment(on_day(8) + HOUR_S // 2)
        command = [*rename, *release.srpnode, *backup]
        subprocess.run(command, cwd=node.directory, env=environment, check=True)


def describe_days(version, node):
    seen = {}
    for day in LATER_DAYS:
        node.boot(version, on_day(day))
        seen[str(day)] = describe_rooms(node, ROOMS)
        node.end()
    return seen | {"peer IDs": node.peer_ids}


def record_archive(release, target):
    with tempfile.TemporaryDirectory() as name:
        for ending in ENDINGS:
            record_ending(release, ending, Path(name, ending))
        for backup in BACKUPS:
            record_backup(release, Path(name, "stop"), Path(name, backup))
        for case in CASES:
            with closing(DatedNode()) as node:
                load_case(release, node, Path(name, case))
                seen = describe_days(release, node)
            Path(name, case, "seen.json").write_text(json.dumps(seen, indent=1))
        shutil.make_archive(target, "xztar", name)
