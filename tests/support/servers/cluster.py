"""Real NATS servers on loopback. SRPNODE_NATS names another nats-server to test with."""

import asyncio
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

import nats
import pytest

from tests.support.base.ports import free_ports
from tests.support.base.waiting import DEADLINE_S, eventually

UNPACKED = Path(__file__).parents[3] / "build/nats"


class Cluster:
    """Runs in a `with` statement. `url` is for history.engine; `settings` go to every server."""

    def __init__(self, size=3, settings="", store_bytes=None):
        name = os.environ.get("SRPNODE_NATS", "nats-server")
        self.program = shutil.which(name, path=f"{UNPACKED}/usr/sbin:/usr/sbin")
        if not self.program:
            pytest.skip("nats-server is missing: make nats")
        self.directory = Path(tempfile.mkdtemp(prefix="nats-"))
        ports = free_ports(3 * size)
        self.ports, self.routes, self._monitors = ports[::3], ports[1::3], ports[2::3]
        self.groups = {}  # the group ID of a server's process, by which a firewall can match it
        self.urls = [f"nats://127.0.0.1:{port}" for port in self.ports]
        self.url = ",".join(self.urls)
        self.processes = {}
        peers = json.dumps([f"nats://127.0.0.1:{port}" for port in self.routes])
        limit = f", max_file_store: {store_bytes}" if store_bytes else ""
        for index in range(size):
            lines = [
                f"server_name: n{index}",
                f'listen: "127.0.0.1:{self.ports[index]}"',
                f'http: "127.0.0.1:{self._monitors[index]}"',
                f'jetstream {{ store_dir: "{self.directory}/{index}"{limit} }}',
                settings,
            ]
            if size > 1:
                route = f'"127.0.0.1:{self.routes[index]}"'
                lines.append(f"cluster {{ name: test, listen: {route}, routes: {peers} }}")
            (self.directory / f"{index}.conf").write_text("\n".join(lines))

    def __enter__(self):
        try:
            self.form()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for index in list(self.processes):
            self.kill(index)
        shutil.rmtree(self.directory)

    def form(self):
        """Starts all servers, and waits until they can place streams. Raises TimeoutError."""
        for index in range(len(self.ports)):
            self.start(index)
        self.wait_ready()
        self._wait(self.is_complete)

    def start(self, index):
        base = self.directory / str(index)
        command = [self.program, "-c", f"{base}.conf", "-l", f"{base}.log"]
        self.processes[index] = subprocess.Popen(command, group=self.groups.get(index))

    def kill(self, index):
        with self.processes.pop(index) as process:
            process.kill()

    def stop(self, index):
        with self.processes.pop(index) as process:
            process.terminate()

    def pause(self, index):
        """The server stays connected but silent, as behind a partition."""
        self.processes[index].send_signal(signal.SIGSTOP)

    def resume(self, index):
        self.processes[index].send_signal(signal.SIGCONT)

    @contextmanager
    def cut_off(self, index):
        """Parts a server from the others, but not from its clients. It needs one of `groups`.

        Packets are dropped on arrival, so that TCP backs off as it does in a real partition.
        """
        sender = f"meta skgid {self.groups[index]}"
        ports = ",".join(map(str, self.routes))
        ends = "sport", "dport"
        marks = "".join(f"{sender} tcp {end} {{ {ports} }} mark set 1;" for end in ends)
        leaving = f"chain leaving {{ type filter hook output priority 0; {marks} }}"
        arriving = "chain arriving { type filter hook input priority 0; mark 1 drop; }"
        subprocess.run(["nft", f"table ip cut {{ {leaving}; {arriving}; }}"], check=True)
        try:
            yield
        finally:
            subprocess.run(["nft", "delete table ip cut"], check=True)

    def find_meta_leader(self):
        """The index of the server that leads the cluster itself."""
        name = eventually(lambda: self.report(0, "jsz")["meta_cluster"].get("leader"), "a leader")
        return int(name.removeprefix("n"))

    async def lead(self, index):
        """Makes one server the leader of all streams."""
        request = json.dumps({"placement": {"preferred": f"n{index}"}}).encode()
        async with asyncio.timeout(DEADLINE_S), await nats.connect(self.urls[index]) as client:
            while streams := self._find_led_by_others(index):
                for stream in streams:
                    await client.publish(
                        f"$JS.API.STREAM.LEADER.STEPDOWN.{stream}", request, client.new_inbox()
                    )
                await asyncio.sleep(1)

    def _find_led_by_others(self, index):
        (account,) = self.report(index, "jsz?streams=true")["account_details"]
        streams = account["stream_detail"]
        return [each["name"] for each in streams if each["cluster"].get("leader") != f"n{index}"]

    def wait_ready(self):
        running = self.processes
        self._wait(lambda: all(self.report(i, "healthz").get("status") == "ok" for i in running))

    def is_complete(self):
        """A server reports itself healthy before the leader knows it and can place streams."""
        size = len(self.ports)
        groups = (self.report(index, "jsz").get("meta_cluster", {}) for index in range(size))
        return any(len(group.get("replicas", ())) == size - 1 for group in groups)

    def _wait(self, is_done):
        deadline_s = time.monotonic() + DEADLINE_S
        while not is_done():
            if time.monotonic() > deadline_s:
                raise TimeoutError((self.directory / "0.log").read_text())
            time.sleep(0.1)

    def report(self, index, page):
        """A page of the server's monitoring port; empty while it is down."""
        client = HTTPConnection("127.0.0.1", self._monitors[index], timeout=10)
        with suppress(OSError), closing(client):
            client.request("GET", f"/{page}")
            return json.load(client.getresponse())
        return {}
