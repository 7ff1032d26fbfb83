"""Takes the place of systemd, which hears from a node and keeps descriptors for its next process."""

import os
import queue
import socket
import sys
import threading
from contextlib import ExitStack

from tests.support.servers.node import DEADLINE_S

# Arguments: the descriptors, separated by commas, and the command.
PASS_DESCRIPTORS = """
import fcntl, os, sys
copies = [fcntl.fcntl(int(fd), fcntl.F_DUPFD_CLOEXEC, 100) for fd in sys.argv[1].split(",")]
for wanted, copy in enumerate(copies, 3):
    os.dup2(copy, wanted)
os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(copies)))
os.execvp(sys.argv[2], sys.argv[2:])
"""


class DescriptorStore(ExitStack):
    def __init__(self, node, keeps_sockets=False):
        super().__init__()
        self._keeps_sockets, self._messages = keeps_sockets, []
        self._node, self._path = node, f"{node.directory}/notify"
        self._stored, self._barriers = {}, queue.SimpleQueue()
        self._socket = self.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self._socket.bind(self._path)
        reader = threading.Thread(target=self._read, daemon=True)
        reader.start()
        self.callback(lambda: [os.close(fd) for fd in self._stored.values()])
        self.callback(reader.join)
        self.callback(self._socket.sendto, b"", self._path)

    def stored(self):
        """The descriptors by name, after all messages so far."""
        self._socket.sendto(b"BARRIER=1", self._path)
        return self._barriers.get(timeout=DEADLINE_S)

    def messages(self):
        """The lines of all messages so far."""
        self.stored()
        return [*self._messages]

    def start_node(self, through=(), environment=None):
        fds = [*self.stored().values()]
        passing = [sys.executable, "-ISc", PASS_DESCRIPTORS, ",".join(map(str, fds))] if fds else []
        environment = {"NOTIFY_SOCKET": self._path, **(environment or {})}
        self._node.start(through=[*passing, *through], fds=fds, environment=environment)

    def _read(self):
        while (message := socket.recv_fds(self._socket, 4096, 1))[0]:
            text, descriptors, *_ = message
            self._messages += text.decode().splitlines()
            name = text.decode().partition("FDNAME=")[2]
            if text == b"BARRIER=1":
                self._barriers.put(dict(self._stored))
            elif text.startswith(b"FDSTOREREMOVE=1") and name in self._stored:
                os.close(self._stored.pop(name))
            elif descriptors and self._keeps_sockets and name not in self._stored:
                self._stored[name] = descriptors[0]
            elif descriptors:
                os.close(descriptors[0])
