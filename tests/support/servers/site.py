"""A node with its gateway and its HTTP service on loopback."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

from tests.support.base.ports import free_port
from tests.support.servers.gateway import SESSION_PORT, Gateway
from tests.support.servers.node import DEADLINE_S, Node
from tests.support.wire import used


class Service(Node):
    """`srpnode http` beside a node, with the same configuration."""

    def __init__(self, node):
        super().__init__()
        self.file = node.file

    def command(self, *words):
        return super().command("http", *words[1:])


class Site:
    """Starts the three processes in a `with` statement. Takes what configure() takes.

    With `busy`, the node is a used one, and the cluster of this name has many other rooms.
    """

    def __init__(self, *lines, gateway=True, busy=None, **settings):
        self._busy, self._stack = busy, contextlib.ExitStack()
        self.node = Node()
        self.gateway = Gateway(self.node)
        self.service = Service(self.node)
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self._children = [self.gateway, self.service] if gateway else [self.service]
        self.configure(*lines, **settings)

    def configure(self, *lines, top="", http=None, web=None):
        """Writes the configuration: further lines, top-level keys, and keys of [http] and [web]."""
        home = self.gateway.directory
        paths = {"state_dir": str(home), "status_file": f"{home}/web.json"}
        ports = {"port": self.gateway.port, "session_port": SESSION_PORT}
        self.node.write(
            *_table("web", {**ports, **paths, **(web or {})}),
            *_table("http", {"listen": f"127.0.0.1:{self.port}", **(http or {})}),
            *lines,
            top=top,
        )

    def __enter__(self):
        try:
            if self._busy:
                self._stack.enter_context(used.running(self.node, self._busy))
            else:
                self.node.start()
            with ThreadPoolExecutor() as pool:
                list(pool.map(Node.start, self._children))
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        for process in (self.service, self.gateway, self._stack, self.node):
            process.close()

    def get(self, path, headers=None, source="127.0.0.1"):
        """The response, with its content as `body`."""
        client = HTTPConnection("127.0.0.1", self.port, DEADLINE_S, (source, 0))
        with contextlib.closing(client):
            client.request("GET", path, headers=headers or {})
            response = client.getresponse()
            response.body = response.read()
            return response

    def status(self):
        """The status of the service, as it is now."""
        file, asked_s = self.node.directory / "state/http.json", time.time()
        while (status := json.loads(file.read_text()))["time"] < asked_s:
            assert time.time() < asked_s + DEADLINE_S, "the service writes no status"
            time.sleep(0.05)
        return status

    def count(self, name):
        return self.status()["counters"][name]


def _table(name, keys):
    """None leaves a key at its default."""
    given = (f"{key} = {json.dumps(value)}" for key, value in keys.items() if value is not None)
    return [f"[{name}]", *given]
