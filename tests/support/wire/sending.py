"""Sends events to a real node, and reads them back, with the requests of socket-relay.js."""

import os
import struct
from contextlib import closing, contextmanager

from tests.support.base.waiting import eventually
from tests.support.wire import datagram
from tests.support.wire.raw import RawPeer
from tests.support.wire.used import read_entry

CLUSTER, ROOM = bytes(range(32)), bytes(range(1, 33))
LISTING, PAGE, LIST, STATES = b"\x02", b"\x08", b"\x09", b"\x0a"  # labels of sync packets
LACKING, WITHHELD, CONFIRMED = 1, 2, 3
IDS_AT, TIMES_BYTES = 18, 12  # in a listing
IN_FLIGHT = 32


class Sender:
    def __init__(self, peer, entry):
        self._peer = peer
        self._entry = entry

    def _send(self, kind, **fields):
        fields = {"cluster_id": CLUSTER, "subcluster_id": ROOM, **fields}
        packet_id = fields.setdefault("packet_id", os.urandom(32))
        self._peer.send(datagram.Packet(kind, **fields), self._entry)
        return packet_id

    def _request(self, label, message, response_label, echoed):
        """Returns the message of the response, which repeats the first bytes of the request."""

        def list_responses():
            packets = (each.packet for each in self._peer.arrivals(datagram.SYNC))
            messages = (each.message for each in packets if each.usr1 == response_label)
            return [each for each in messages if each[:echoed] == message[:echoed]]

        before = len(list_responses())
        self._send(datagram.SYNC, usr1=label, message=message)
        return eventually(lambda: list_responses()[before:], "the response", nap_s=0.002)[0]

    def publish(self, size=600, text=b"", **fields):
        return self._send(datagram.PUBLISH, hops=1, message=text.ljust(size, b"\0"), **fields)

    def ask(self, packet_id):
        """What the node responds to an outbox's list."""
        return self._request(LIST, packet_id[:6] + b"\0", STATES, 6)[6]

    def await_confirmation(self, packet_id):
        eventually(lambda: self.ask(packet_id) == CONFIRMED, "the confirmation", nap_s=0.005)

    def _get_cookie(self):
        self._peer.ping(self._entry)
        return self._peer.arrivals(datagram.PONG)[-1].packet.clock

    def read_reach_s(self):
        """A returning reader gets `events_missed` if its last visit was before this date."""
        request = os.urandom(8) + bytes(8) + struct.pack(">QIIB", 0, self._get_cookie(), 1, 0)
        return int.from_bytes(self._request(PAGE, request, LISTING, 8)[-4:])

    def list_room(self):
        cookie = self._get_cookie()
        listed, cursor, has_more = [], bytes(8), True
        while has_more:
            request = os.urandom(8) + cursor + struct.pack(">QIIB", 0, cookie, 0, 0)
            listing = self._request(PAGE, request, LISTING, 8)
            cursor, has_more = listing[8:16], listing[16]
            listed += _read_ids(listing)
        return list(dict.fromkeys(listed))

    def fetch_room(self):
        """The IDs of the packets that a reader gets. It asks again until it has a whole page."""
        cookie = self._get_cookie()
        fetched, cursor, has_more = {}, bytes(8), True
        while has_more:
            wanted = 0
            while True:
                request = os.urandom(8) + cursor + struct.pack(">QIIB", wanted, cookie, 0, 0)
                listing = self._request(PAGE, request, LISTING, 8)
                ids = [each.packet.packet_id for each in self._peer.arrivals(datagram.PUBLISH)]
                fetched = {each[:8]: each for each in ids}
                listed = enumerate(_read_ids(listing))
                if not (wanted := sum(1 << n for n, each in listed if each not in fetched)):
                    break
            cursor, has_more = listing[8:16], listing[16]
        return list(fetched.values())


def _read_ids(listing):
    return [listing[at : at + 8] for at in range(IDS_AT, len(listing) - TIMES_BYTES, 8)]


@contextmanager
def connect(node):
    entry = read_entry(node.ask("info")[0])
    with closing(RawPeer("127.0.0.1")) as peer:
        peer.connect(entry, cluster_id=CLUSTER)
        yield Sender(peer, entry)


def send_confirmed(node, count, **fields):
    """Returns the packet IDs. The node saves in order, so a confirmation covers earlier packets."""
    sent = []
    with connect(node) as sender:
        while len(sent) < count:
            sent += [sender.publish(**fields) for _ in range(min(count - len(sent), IN_FLIGHT))]
            sender.await_confirmation(sent[-1])
    return sent


def list_room(node):
    """The first eight bytes of each packet ID that a reader is offered."""
    with connect(node) as reader:
        return reader.list_room()


def fetch_room(node):
    with connect(node) as reader:
        return reader.fetch_room()


def is_told_of_loss(node, visited_s):
    """Whether a member that was last here at this date gets `events_missed`."""
    with connect(node) as reader:
        return visited_s < reader.read_reach_s()
