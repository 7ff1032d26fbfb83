"""A real node on any day of a recorded week, and what a peer can see of its rooms on the wire."""

import os
import shutil
import struct
import time
from contextlib import closing, contextmanager
from hashlib import sha256

from srpnode.config.load import load
from srpnode.core import codec
from srpnode.daemon.commands import control
from tests.support.base.c_files import built
from tests.support.base.waiting import eventually
from tests.support.servers.command import clean_environment
from tests.support.servers.node import Node
from tests.support.wire import used
from tests.support.wire.raw import RawPeer

HOUR_S, DAY_S = 3600, 86_400
FIRST_S = 1_790_000_000  # the wall clock on day 0
APPLICATIONS = """
[[application]]
name = "board"
cache_retention = "30d"
[[application]]
name = "crowded"
cache_bytes = "64kB"
"""
WEEK_FILES = "*.cache", "archive.sqlite*", "*.key"  # links know each other by these keys
# The pages of socket-relay.js, and the list of an outbox.
REQUEST_LABEL, LISTING_LABEL, LIST_LABEL, STATES_LABEL = b"\x08", b"\x02", b"\x09", b"\x0a"
REQUEST = struct.Struct(">8s8sQIIB")  # token, cursor, wanted packets, cookie, since, flags
LISTING = struct.Struct(">8s8s?B")  # token, next cursor, whether more follows, packets sent
TIMES = struct.Struct(">III")  # read, next since, reach
FIRST_VISIT = 2
INCOMPLETE = ALL_BITS = 2**32 - 1
CONFIRMED = 3
ASK_AGAIN_S = 0.5


def named(text):
    return sha256(text.encode()).digest()


def on_day(day):
    return round(FIRST_S + day * DAY_S)


class DatedNode(Node):
    """Each start is a new boot, with the wall clock that the test chooses."""

    def __init__(self, settings=APPLICATIONS):
        super().__init__()
        self.state = self.directory / "state"
        self.state.mkdir(0o700)
        self.write(settings)
        self._boots = 0

    def boot(self, version, wall_s):
        self.command = lambda *words: [*version.srpnode, *words]
        self._boots += 1
        self.start(environment=self.make_environment(wall_s))
        entries = self.query("info")
        self.entries = [used.read_entry(each) for each in entries]
        self.peer_ids = [each["peerId"] for each in entries]

    def make_environment(self, wall_s):
        """For a process on this node's machine, whose wall clock shows this time."""
        clocks = {"SKEW_S": wall_s - round(time.time()), "BOOT_SKEW_S": self._boots % 3 * 999}
        skew = {name: str(value) for name, value in clocks.items()}
        return clean_environment() | skew | {"LD_PRELOAD": str(built("skew.so"))}

    def purge(self, cluster, room=None):
        """Returns the number of packets."""
        ids = {"cluster": named(cluster).hex(), "room": room and named(room).hex()}
        config = load(str(self.file)).config
        return control.ask(config, "purge", age_s=None, bytes=0, **ids)["packets"]

    def load_files(self, folder):
        _copy_week(folder, self.state)

    def save_files(self, folder):
        folder.mkdir(parents=True, exist_ok=True)
        _copy_week(self.state, folder)


def _copy_week(source, target):
    for pattern in WEEK_FILES:
        for path in source.glob(pattern):
            shutil.copy(path, target)


class Visitor(RawPeer):
    """A connected peer. Rooms are pairs of an application's name and a room's name."""

    def __init__(self, entry, address="127.251.1.1", peer_id=None):
        super().__init__(address)
        self.peer_id = peer_id or self.peer_id
        self.entry = entry
        self.connect(entry)

    def list_frames(self, kind):
        return [codec.decode(each.data) for each in self.arrivals(kind)]

    def publish(self, room, message, **fields):
        fields = {"packet_id": sha256(message).digest(), "ttl": codec.TTL_MS} | fields
        data = codec.encode(codec.PUBLISH, hops=1, message=message, **_name_room(room), **fields)
        self.send(data, self.entry)
        return fields["packet_id"]

    def await_confirmation(self, packet_id):
        def is_confirmed():
            fields = {"usr1": LIST_LABEL, "message": packet_id[:6] + b"\0"}
            self.send(codec.encode(codec.SYNC, packet_id=os.urandom(32), **fields), self.entry)
            states = [each["message"] for each in self.list_frames(codec.SYNC)]
            return packet_id[:6] + bytes([CONFIRMED]) in states

        eventually(is_confirmed, "a confirmation", nap_s=0.1)

    def join(self, room):
        self.join_cluster(self.entry, *_name_room(room).values())

    def read_page(self, room, cursor=bytes(8), since_s=0, flags=0, wanted=0):
        """Returns the short IDs, the cursor of a further page or None, and the room's reach."""
        token = os.urandom(8)
        cookie = self.list_frames(codec.PONG)[-1]["clock"]
        message = REQUEST.pack(token, cursor, wanted, cookie, since_s, flags)
        fields = {"usr1": REQUEST_LABEL, "message": message, **_name_room(room)}

        def is_listing(arrival):
            return arrival.packet.usr1 == LISTING_LABEL and arrival.packet.message[:8] == token

        def ask():
            self.send(codec.encode(codec.SYNC, packet_id=os.urandom(32), **fields), self.entry)
            found = self._poll(is_listing, ASK_AGAIN_S)
            is_final = found and TIMES.unpack(found.packet.message[-TIMES.size :])[0]
            if found and not is_final:
                self._arrivals.remove(found)
            return is_final and found.packet.message

        listing = eventually(ask, f"a page of {room}", nap_s=0.1)
        _, cursor, has_more, _ = LISTING.unpack_from(listing)
        ids = [listing[at : at + 8] for at in range(LISTING.size, len(listing) - TIMES.size, 8)]
        return ids, cursor if has_more else None, TIMES.unpack(listing[-TIMES.size :])[2]

    def list_room(self, room, since_s=0):
        found, cursor = [], bytes(8)
        while cursor:
            ids, cursor, _ = self.read_page(room, cursor, since_s)
            found += ids
        return found

    def fetch_room(self, room):
        """The frames of all packets, in the order of the pages."""
        ids, cursor = [], bytes(8)
        while cursor:
            page, following, _ = self.read_page(room, cursor, wanted=ALL_BITS)
            if len(page) > 32:
                self.read_page(room, cursor, wanted=ALL_BITS << 32)
            ids, cursor = ids + page, following
        frames = {each["packet_id"][:8]: each for each in self.list_frames(codec.PUBLISH)}
        return [frames[each] for each in ids]

    def gets_notice(self, room, last_visit_s=None):
        """Whether a reader is told that events may be missing."""
        if last_visit_s is None:
            return self.read_page(room, flags=FIRST_VISIT)[2] == INCOMPLETE
        return self.read_page(room, since_s=last_visit_s)[2] > last_visit_s


def _name_room(room):
    return {"cluster_id": named(room[0]), "subcluster_id": room[1] and named(room[1])}


@contextmanager
def visiting(node, identity=0, **options):
    with closing(Visitor(node.entries[identity], **options)) as visitor:
        yield visitor
