"""Reads a room at the servers of linked.py."""

import itertools
import struct

from srpnode.core import codec
from tests.support.core.walker import FIRST_VISIT, INCOMPLETE, SOCKET_REQUEST, START, read_listing
from tests.support.core.world import CLUSTER, SUB, only


class Reader:
    """Keeps the times and the cursor of one room, as socket-relay.js does."""

    _numbers = itertools.count(100)

    def __init__(self, net, room=SUB):
        self.net, self.room = net, room
        self.since_s = self.read_s = 0
        self.cursor = START
        self.is_told = False

    def visit(self, server, pages=1000):
        """A new start. Returns the tags of the packets that it is offered."""
        self.cursor = START
        return self.walk(server, pages)

    def walk(self, server, pages=1000):
        client, listed, since_s = self.net.client(next(self._numbers)), [], self.since_s
        for _ in range(pages):
            listing = self._request(client, server.endpoints[0], since_s)
            is_first = self.read_s == 0
            self.is_told |= (
                listing.reach_s == INCOMPLETE if is_first else self.read_s < listing.reach_s
            )
            listed += listing.tags
            self.cursor = listing.cursor
            if listing.read_s:
                self.since_s, self.read_s = listing.next_since_s, listing.read_s
            if not listing.has_more:
                break
        client.peer.alive = False
        return listed

    def _request(self, client, to, since_s):
        client.send(to, client.peer.ping())
        self.net.run(0.01)
        cookie = only(client.peer.received, codec.PONG)[-1].frame["clock"]
        message = bytes(8) + self.cursor + struct.pack(">QII", 0, cookie, since_s)
        message += b"\0" if self.read_s else FIRST_VISIT
        ids = {"cluster_id": CLUSTER, "subcluster_id": self.room}
        client.send(to, codec.encode(codec.SYNC, usr1=SOCKET_REQUEST, message=message, **ids))
        self.net.run(0.15)  # a last page may wait for a commit
        return read_listing(only(client.peer.received, codec.SYNC)[-1].frame["message"])
