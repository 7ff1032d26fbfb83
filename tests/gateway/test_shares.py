"""At a byte limit of the gateway, the heaviest sessions lose first."""

import contextlib
import time

import pytest

from srpnode.core import codec
from tests.gateway.scene import await_count
from tests.support.core.world import named
from tests.support.servers.gateway import Outside
from tests.support.servers.tcp import Tunnel

LIMIT = 50_000
LIMITS = {
    "drop_bandwidth": {"bytes_per_second": LIMIT},
    "drop_bandwidth_out": {"limits": f"bandwidth_out_bytes_per_second = {LIMIT}"},
}
MESSAGES = 30
PAUSE_S = 0.05


def message(text):
    return codec.encode(codec.STREAM, message=text.encode().ljust(300))


@contextlib.contextmanager
def pair(gateway, room, way):
    """A sender and a receiver that have met. At least one is a client of the gateway."""
    node = "127.0.0.1", gateway.node.ports[0]
    other = Tunnel(gateway.at) if way == "between clients" else Outside(node)
    with Tunnel(gateway.at) as client, other:
        other.join(cluster=named(room))
        client.join(cluster=named(room))
        assert client.await_intro() == other.peer.endpoint
        other.await_intro()  # until then, the gateway would not let the greeting in
        client.send(other.peer.endpoint, b"hello")
        other.send(other.await_data(b"hello"), b"welcome")
        client.await_data(b"welcome")
        yield (other, client) if way == "to clients" else (client, other)


def flood(sender, receiver, count):
    for _ in range(count):
        sender.send(receiver.peer.endpoint, message("heavy"))


@pytest.mark.parametrize(
    ("counter", "way"),
    [
        ("drop_bandwidth", "to clients"),
        ("drop_bandwidth_out", "from clients"),
        pytest.param("drop_bandwidth", "from clients", marks=pytest.mark.full),
        pytest.param("drop_bandwidth_out", "between clients", marks=pytest.mark.full),
    ],
)
def test_a_light_client_loses_nothing_beside_a_heavy_one(make_gateway, counter, way):
    gateway = make_gateway(**LIMITS[counter])
    with pair(gateway, "busy", way) as heavy, pair(gateway, "quiet", way) as (sender, receiver):
        for turn in range(MESSAGES):
            time.sleep(PAUSE_S)  # keeps the light client light
            flood(*heavy, 60)
            sender.send(receiver.peer.endpoint, message(f"light {turn}"))
            receiver.await_data(message(f"light {turn}"))

        await_count(gateway, counter)
