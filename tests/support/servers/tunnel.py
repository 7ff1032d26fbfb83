"""A blocking client of /srp/tunnel, which can also send what a library would refuse to."""

import socket
import ssl

from tests.support.servers.tcp import Tunnel
from tests.support.wire.webrtc import TIMEOUT_S

TEXT, BINARY, CLOSE, PING = 1, 2, 8, 9
HANDSHAKE = (
    "GET /srp/tunnel HTTP/1.1\r\nHost: [::1]:3516\r\nConnection: Upgrade\r\n"
    "Upgrade: websocket\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
    "Sec-WebSocket-Protocol: srp-tunnel-1\r\n"
)


def header(kind, size):
    """Of a frame with the mask 0."""
    return bytes([0x80 | kind, 0xFF]) + size.to_bytes(8) + bytes(4)


class WebSocket:
    """Is used like a connected UDP socket. `server` is a Site or a Proxy, `via` a CONNECT proxy."""

    def __init__(self, server, source="127.0.0.1", forwarded="", via=None):
        self.tcp = socket.create_connection(
            ("127.0.0.1", (via or server).port), TIMEOUT_S, (source, 0)
        )
        if via:
            assert self._request(f"CONNECT 127.0.0.1:{server.port} HTTP/1.1\r\n") == 200
        if server.url.startswith("https"):
            context = ssl.create_default_context(cafile=server.certificate)
            self.tcp = context.wrap_socket(self.tcp, server_hostname="localhost")
        self.status = self._request(HANDSHAKE + (forwarded and f"X-Forwarded-For: {forwarded}\r\n"))
        self.settimeout, self.close = self.tcp.settimeout, self.tcp.close
        self._stream = bytearray()

    def _request(self, head):
        self.tcp.sendall(f"{head}\r\n".encode())
        response = b""
        while not response.endswith(b"\r\n\r\n"):
            response += self._exactly(1)
        return int(response.split()[1])

    def _exactly(self, size):
        data = b""
        while len(data) < size:
            if not (part := self.tcp.recv(size - len(data))):
                raise ConnectionResetError
            data += part
        return data

    def send_message(self, data, kind=BINARY):
        self.tcp.sendall(header(kind, len(data)) + data)

    def receive_message(self):
        first, size = self._exactly(2)
        if size > 125:
            size = int.from_bytes(self._exactly(2 if size == 126 else 8))
        return first & 15, self._exactly(size)

    def send(self, data):
        self.send_message(len(data).to_bytes(2) + data)

    def recv(self, _size=0):
        while len(self._stream) < (end := 2 + int.from_bytes(self._stream[:2])):
            kind, data = self.receive_message()
            if kind == CLOSE:
                raise ConnectionResetError
            self._stream += data
        frame = bytes(self._stream[2:end])
        del self._stream[:end]
        return frame


class Client(Tunnel):
    """An SRP peer behind a WebSocket."""

    def __init__(self, *where, **how):
        self.socket = WebSocket(*where, **how)

    def __exit__(self, *_):
        self.socket.close()
