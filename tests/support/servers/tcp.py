"""Clients of the gateway's TCP port."""

import json
import socket

import pytest

from tests.support.servers.gateway import Page
from tests.support.wire.webrtc import GATEWAY, TIMEOUT_S


class Framed(socket.socket):
    """A TCP connection that is used like a connected UDP socket."""

    def __init__(self, gateway, source="127.0.0.1"):
        super().__init__()
        self.settimeout(TIMEOUT_S)
        self.bind((source, 0))
        self.connect(gateway)

    def send(self, data):
        self.sendall(len(data).to_bytes(2) + data)

    def recv(self, _size=0):
        return self._exactly(int.from_bytes(self._exactly(2)))

    def _exactly(self, size):
        data = b""
        while len(data) < size:
            if not (part := super().recv(size - len(data))):
                raise ConnectionResetError
            data += part
        return data


class TcpPage(Page):
    def __init__(self, gateway):
        super().__init__(gateway)
        self.socket.close()
        self.socket = Framed(gateway)


class Tunnel(TcpPage):
    def dial(self, label=""):
        self.send(GATEWAY, b"+" + label.encode())
        source, greeting = self.receive()
        while source != GATEWAY:  # a late response to a connectivity check that was repeated
            source, greeting = self.receive()
        self.greeting = json.loads(greeting)
        return self.greeting

    def send(self, to, data):
        self.socket.send(socket.inet_aton(to[0]) + to[1].to_bytes(2) + data)

    def receive(self, timeout_s=TIMEOUT_S):
        frame = self.read(timeout_s)
        return (socket.inet_ntoa(frame[:4]), int.from_bytes(frame[4:6])), frame[6:]


def assert_closed(connection):
    with pytest.raises(ConnectionResetError):
        connection.recv()
