"""Lets a release's node keep a week, and records its files after each way that a run can end.

    day 0   a line, which has ended by day 8
    day 6   lines, a photo, commands, retained packets, a purge, and a room that overflows
    day 8   a further line and command, and a plain peer that gets the retained packets

seen.json has what that release itself shows when it opens the files on each of LATER_DAYS.
"""

import json
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import closing, contextmanager
from hashlib import sha256
from pathlib import Path

from srpnode.core import codec
from tests.compat.stored.weeks import DAY_S, HOUR_S, DatedNode, named, on_day, visiting
from tests.support.base.waiting import eventually

ENDINGS = "stop", "kill", "full disk", "boot in 1970", "clock ahead"
LATER_DAYS = 8.05, 11.5, 13.5
LAST_VISITS = 5, 7  # the days of returning readers
ROOMS = {
    **{name: ("chat", name) for name in ("ended", "lines", "photo", "commands", "purged")},
    "board": ("board", "notices"),
    "crowded": ("crowded", "noise"),
}
FRAGMENTS = 70
REWRITE_S = 2  # a node rewrites its files just after its start
PHOTOGRAPHER = "127.251.2.1"
SERVED = named("a plain peer").hex()


def publish_photo(visitor):
    head = {"ts": 0, "size": 1024 * FRAGMENTS, "indexes": FRAGMENTS}
    head_id = visitor.publish(ROOMS["photo"], json.dumps(head).encode(), index=0)
    for index in range(1, FRAGMENTS + 1):
        message = f"fragment {index}".encode().ljust(1024)
        last = visitor.publish(ROOMS["photo"], message, index=index, previous_id=head_id)
    visitor.await_confirmation(last)


def say(visitor, room, *texts, size=0, **fields):
    for text in texts:
        last = visitor.publish(ROOMS[room], text.encode().ljust(size), **fields)
    visitor.await_confirmation(last)


def await_sibling(node):
    def agree():
        a, b = (each["gauges"]["cache_packets"] for each in node.query("status")["identities"])
        return a == b

    eventually(agree, "both caches agree")


def play_first_days(release, node):
    node.boot(release, on_day(0))
    with visiting(node) as visitor:
        say(visitor, "ended", "of day 0")
    node.end()

    node.boot(release, on_day(6))
    with visiting(node) as visitor, visiting(node, 1, address=PHOTOGRAPHER) as photographer:
        say(visitor, "lines", "first", "second", "größer")
        publish_photo(photographer)
        say(visitor, "commands", "for an hour", ttl=1000 * HOUR_S)
        say(visitor, "commands", "for a day", ttl=1000 * DAY_S)
        say(visitor, "commands", "for five days", ttl=5000 * DAY_S)
        say(visitor, "board", "rules", "agenda")
        say(visitor, "crowded", *(f"noise {number}" for number in range(70)), size=900)
        say(visitor, "purged", "regretted")
    await_sibling(node)
    assert node.purge(*ROOMS["purged"]) == 1
    node.end()


def play_last_day(release, node, ending):
    wall_s = {"boot in 1970": 100, "clock ahead": on_day(10)}.get(ending, on_day(8))
    if ending == "boot in 1970":
        node.boot(release, on_day(8))
        time.sleep(REWRITE_S)
        node.end()
    node.boot(release, wall_s)
    with visiting(node) as visitor, visiting(node, address="127.251.3.1", peer_id=SERVED) as plain:
        plain.join(ROOMS["board"])
        eventually(lambda: len(plain.arrivals(codec.PUBLISH)) == 2, "the retained packets")
        say(visitor, "lines", "of day 8")
        say(visitor, "commands", "for two hours", ttl=2000 * HOUR_S)
        await_sibling(node)
        if ending == "full disk":
            subprocess.run(["cp", "/dev/zero", node.state / "filler"], stderr=subprocess.DEVNULL)
            say(visitor, "lines", "unsaved")
    node.end(signal.SIGKILL if ending == "kill" else signal.SIGTERM)
    (node.state / "filler").unlink(missing_ok=True)
    if ending == "clock ahead":
        node.boot(release, on_day(8))
        node.end()


def describe_room(visitor, room):
    def name_packet(frame):
        assert sha256(frame["message"]).digest() == frame["packet_id"]
        return frame["message"].decode().rstrip()

    notices = {str(day): visitor.gets_notice(room, on_day(day)) for day in LAST_VISITS}
    return {
        "packets": list(map(name_packet, visitor.fetch_room(room))),
        "since day 7": len(visitor.list_room(room, on_day(7))),
        "notices": notices | {"first visit": visitor.gets_notice(room)},
    }


def describe_rooms(node, rooms=ROOMS):
    """Each room gets a visitor of its own, because the node limits the requests of a peer."""
    seen = {}
    for number, (name, room) in enumerate(rooms.items()):
        with visiting(node, address=f"127.251.{10 + number}.1") as visitor:
            seen[name] = describe_room(visitor, room)
    return seen


@contextmanager
def on_small_disk():
    with closing(DatedNode()) as node:
        options = "size=40m,mode=0700"
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", node.state], check=True)
        try:
            yield node
        finally:
            subprocess.run(["umount", "--lazy", node.state], check=True)


def record_ending(release, first_days, ending, folder):
    with on_small_disk() as node:
        shutil.copytree(first_days, node.state, dirs_exist_ok=True)
        play_last_day(release, node, ending)
        node.save_files(folder)
        seen = {}
        for day in LATER_DAYS:
            node.boot(release, on_day(day))
            seen[day] = describe_rooms(node)
            node.end()
    (folder / "seen.json").write_text(json.dumps(seen, indent=1))


def record_week(release, target):
    with tempfile.TemporaryDirectory() as name, closing(DatedNode()) as node:
        play_first_days(release, node)
        for ending in ENDINGS:
            record_ending(release, node.state, ending, Path(name, ending))
        shutil.make_archive(target, "xztar", name)
