"""A linked server that has not responded since the start holds the times of readers back."""

import socket
import struct
import time

import pytest

from srpnode.core import codec
from srpnode.daemon.node.federation import Remote, has_unfound_server
from tests.support.base.waiting import eventually
from tests.support.core.world import CLUSTER, MAIN, SUB, Peer, Sent

ID = "a" * 64
FOUND = Remote("one.test", "192.0.2.1", 3511, "found", ID, ID)
SOCKET_REQUEST = b"\x08"
DAY_S = 86_400


@pytest.mark.parametrize(
    ("other", "is_unfound"),
    [
        (Remote("two.test", "192.0.2.2", 3511, "silent"), True),
        (Remote("two.test", "", 0, "unresolved"), True),
        (Remote("one.test", "192.0.2.2", 3511, "silent"), True),
        (Remote("one.test", "192.0.2.1", 3512, "silent"), False),
        (Remote("one.test", "2001:db8::1", 3511, "silent"), False),
        (Remote("own.test", "192.0.2.9", 3511, "self"), False),
    ],
    ids=["silent", "unresolved", "same name", "unused port", "unused family", "self"],
)
def test_only_a_whole_server_counts_as_unfound(other, is_unfound):
    assert has_unfound_server([FOUND, other]) == is_unfound


def ask_next_start_s(entry, since_s):
    """Requests a page as socket-relay.js does. Returns None if a datagram is late."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(1)
        sock.connect(("127.0.0.1", entry["port"]))
        peer, cookie = Peer(*sock.getsockname()), 0
        sock.send(peer.connection_ping())
        try:
            while True:
                sent = Sent(sock.recv(2048), peer.endpoint, "127.0.0.1", MAIN)
                if sent.type == codec.SYNC:
                    return int.from_bytes(sent.frame["message"][-8:-4])
                if sent.type == codec.PING:
                    sock.send(peer.pong(sent))
                    sock.send(peer.ping())
                elif sent.type == codec.PONG:
                    cookie = sent.frame["clock"]
                message = bytes(24) + struct.pack(">IIB", cookie, since_s, 0)
                ids = {"cluster_id": CLUSTER, "subcluster_id": SUB}
                sock.send(codec.encode(codec.SYNC, usr1=SOCKET_REQUEST, message=message, **ids))
        except TimeoutError:
            return None


@pytest.mark.full
def test_removing_a_dead_server_lets_the_next_start_move_on(make_node):
    node, since_s = make_node(), int(time.time()) - DAY_S
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as dead:
        dead.bind(("127.0.0.1", 0))
        node.write(f'[[peer]]\naddress = "127.0.0.1"\nport = {dead.getsockname()[1]}\n')
        node.start()
        entry = node.query("info")[0]
        assert eventually(lambda: ask_next_start_s(entry, since_s), "a listing") == since_s

        node.write()
        node.query("reload")

        eventually(lambda: (ask_next_start_s(entry, since_s) or 0) > since_s, "a later start")
