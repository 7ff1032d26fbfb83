"""A DNS server on the loopback interface of a namespace."""

import socket
import socketserver
import struct
import threading

HEADER_BYTES = 12
RESPONSE, NXDOMAIN = 0x8180, 3
TYPE_A, CLASS_IN = 1, 1
QUESTION_NAME = 0xC000 | HEADER_BYTES  # a compression pointer
TTL_S = 1


class Handler(socketserver.DatagramRequestHandler):
    def handle(self):
        header, labels = self.rfile.read(HEADER_BYTES), []
        while size := self.rfile.read(1)[0]:
            labels.append(self.rfile.read(size).decode())
        kind, _ = struct.unpack("!HH", self.rfile.read(4))
        name = ".".join(labels)
        self.server.questions.append(name)
        address = self.server.addresses.get(name)
        has_answer = bool(address) and kind == TYPE_A
        flags = RESPONSE if address else RESPONSE | NXDOMAIN
        self.wfile.write(header[:2] + struct.pack("!5H", flags, 1, has_answer, 0, 0))
        self.wfile.write(self.packet[HEADER_BYTES : self.rfile.tell()])
        if has_answer:
            self.wfile.write(struct.pack("!3HIH", QUESTION_NAME, TYPE_A, CLASS_IN, TTL_S, 4))
            self.wfile.write(socket.inet_aton(address))


class NameServer(socketserver.UDPServer):
    """Answers from the dictionary `addresses`, for the commands that `enter` has wrapped."""

    def __init__(self, namespace, folder):
        super().__init__(("127.0.0.1", 53), Handler, bind_and_activate=False)
        self.socket.close()
        self.socket = namespace.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.server_bind()
        self.addresses = {}
        self.questions = []
        self.is_silent = False
        config = folder / "resolv.conf"
        config.write_text("nameserver 127.0.0.1\n")
        script = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
        self._prefix = namespace.enter(["unshare", "--mount", "sh", "-c", script, str(config)])
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def enter(self, command):
        return [*self._prefix, *command]

    def verify_request(self, request, client_address):
        return not self.is_silent

    def server_close(self):
        self.shutdown()
        super().server_close()
