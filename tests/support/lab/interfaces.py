"""A node in named namespaces, whose interfaces a test changes."""

import itertools
import os
import subprocess
import time

from tests.support.servers.node import DEADLINE_S, Node

NUMBERS = itertools.count()


class Net:
    """A few namespaces with links between them."""

    def __init__(self) -> None:
        self._prefix = f"srp{os.getpid()}-{next(NUMBERS)}"
        self.made: list[str] = []

    def add(self, name: str) -> str:
        """A namespace with loopback up; its full name."""
        full = f"{self._prefix}-{name}"
        run("ip", "netns", "add", full)
        self.made.append(full)
        run("ip", "-n", full, "link", "set", "lo", "up")
        return full

    def link(self, one: str, one_address: str, other: str, other_address: str, name: str) -> None:
        """A link called `name` at both ends, with addresses like 10.0.0.1/24."""
        run(
            "ip",
            "link",
            "add",
            name,
            "netns",
            one,
            "type",
            "veth",
            "peer",
            "name",
            name,
            "netns",
            other,
        )
        for space, address in ((one, one_address), (other, other_address)):
            run("ip", "-n", space, "addr", "add", address, "dev", name)
            run("ip", "-n", space, "link", "set", name, "up")

    def close(self) -> None:
        for full in self.made:
            subprocess.run(["ip", "netns", "del", full], capture_output=True, timeout=DEADLINE_S)


def run(*words: str, text: str | None = None) -> str:
    done = subprocess.run(words, capture_output=True, text=True, timeout=DEADLINE_S, input=text)
    assert done.returncode == 0, (words, done.stderr)
    return done.stdout


def write(node: Node, *extra: str) -> None:
    """One identity on all addresses of its namespace."""
    a, _, probe, _, _ = node.ports
    node.file.write_text(
        "\n".join(
            [
                f'state_dir = "{node.directory}/state"',
                f'[metrics]\nlisten = ""\n[control]\nsocket = "{node.directory}/control.sock"',
                f"[[listen]]\nport = {a}\nprobe_port = {probe}",
                *extra,
            ]
        )
    )


def advertised(node: Node) -> str:
    return str(node.ask("info")[0]["address"])


def wait_advertised(node: Node, address: str) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while advertised(node) != address:
        assert time.monotonic() < deadline, (advertised(node), node.lines)
        time.sleep(0.1)
