"""Prepares a TURN server (RFC 8656) to relay the load's streams, on its fastest path: channels."""

import contextlib
import os
import socket
import struct
from ipaddress import IPv4Address

from bench.support.measure import LOAD_PORT, endpoint_base
from bench.support.servers import ADDRESS

CHANNEL = 0x4000
COOKIE = 0x2112A442
ALLOCATE, CHANNEL_BIND, SUCCESS = 0x0003, 0x0009, 0x0100
CHANNEL_NUMBER, XOR_PEER_ADDRESS, REQUESTED_TRANSPORT = 0x000C, 0x0012, 0x0019
IPV4 = 1
TRIES, TIMEOUT_S = 20, 0.5


def bind_channels(pairs: int, port: int) -> None:
    """Gives each sending endpoint a channel to the next endpoint. Raises RuntimeError, OSError."""
    for index in range(pairs):
        address = int(IPv4Address(endpoint_base(index + 1)))
        peer = struct.pack("!HHI", IPV4, LOAD_PORT ^ COOKIE >> 16, address ^ COOKIE)
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.bind((endpoint_base(index), LOAD_PORT))
            client.connect((ADDRESS, port))
            client.settimeout(TIMEOUT_S)
            _request(
                client, ALLOCATE, {REQUESTED_TRANSPORT: struct.pack("B3x", socket.IPPROTO_UDP)}
            )
            channel = struct.pack("!H2x", CHANNEL)
            _request(client, CHANNEL_BIND, {CHANNEL_NUMBER: channel, XOR_PEER_ADDRESS: peer})


def _request(client: socket.socket, method: int, attributes: dict[int, bytes]) -> None:
    body = b"".join(struct.pack("!HH", kind, len(data)) + data for kind, data in attributes.items())
    request = struct.pack("!HHI12s", method, len(body), COOKIE, os.urandom(12)) + body
    for _ in range(TRIES):
        client.send(request)
        with contextlib.suppress(TimeoutError):
            if int.from_bytes(client.recv(2)) == method | SUCCESS:
                return
    raise RuntimeError(f"the TURN server did not grant request {method}")
