"""Publishes lines and photos to a scripted server, and tells which of them a reader gets."""

from srpnode.core import codec
from tests.support.core.walker import FIRST_VISIT, INCOMPLETE, Walker, tags
from tests.support.core.world import Peer, named

FRAGMENT_BYTES = 1024
SIGNED = {"usr1": bytes(32), "usr2": bytes(32), "sig": bytes(64)}  # as Socket's packets are


def choose_sender(server, user):
    server.publisher = Peer(f"198.{18 + user // 250}.{user % 250}.1", cluster=None)


def send_lines(server, user, count, room=None, size=300):
    """Each user has an address, and by default a room of its own. Returns the tags."""
    choose_sender(server, user)
    return tags(server.publish(count, named(room or f"room {user}"), size=size, **SIGNED))


def send_photo(server, user, size, room=None):
    choose_sender(server, user)
    room_id = named(room or f"room {user}")
    ids = server.publish(1, room_id, index=0, **SIGNED)
    linked = {"previous_id": ids[0], "next_id": ids[0], "size": FRAGMENT_BYTES, **SIGNED}
    for index in range(1, size // FRAGMENT_BYTES + 1):
        ids += server.publish(1, room_id, index=index, **linked)
    return tags(ids)


def read(server, room):
    return server.read(named(room if isinstance(room, str) else f"room {room}"))


def fetch(server, room):
    """The packets that a reader gets, and not only their tags."""
    walker = Walker(server, subcluster=named(room), cluster=named("cluster"))
    cursor, packets = bytes(8), []
    while True:
        listing = walker.request(cursor=cursor, wanted=2**64 - 1)
        packets += [codec.decode(each.data) for each in walker.packets]
        cursor = listing.cursor
        server.pass_time(1)
        if not listing.has_more:
            return packets


def is_told(server, room):
    """Whether a first visit gets the notice."""
    room_id = named(room if isinstance(room, str) else f"room {room}")
    walker = Walker(server, subcluster=room_id, cluster=named("cluster"))
    return walker.request(flags=FIRST_VISIT).reach_s == INCOMPLETE
