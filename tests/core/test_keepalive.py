"""What a node accepts as a short keep-alive. tests/sim has their effects over time."""

import pytest

from srpnode.core import codec
from tests.support.core.private import Holder
from tests.support.core.world import KEEP_ALIVE, START_MS, World, only

REQUEST, RESPONSE = b"\4", b"\5"


class Client:
    def __init__(self):
        self.world = World()
        self.peer = self.world.connect(Holder("198.51.100.1"))
        [pong] = only(self.world.send(self.peer, self.peer.ping()), codec.PONG)
        self.cookie = pong.frame["clock"]

    def write(self, echo=bytes(4), label=REQUEST, used=0, cut=None):
        body = b"salt" + echo + self.peer.cookie.to_bytes(4) + (600).to_bytes(4)
        body += b"\x3c" + START_MS.to_bytes(6) + b"\xff" * 4 + used.to_bytes(4)
        return codec.encode(
            codec.SYNC, clock=self.cookie, packet_id=label, usr1=label, message=body[:cut]
        )

    def ask(self, echo=bytes(4)):
        """Returns the challenge of the response, or None."""
        sent = self.world.send(self.peer, self.write(echo))
        return sent[0].frame["message"][:4] if sent else None


def test_a_response_echoes_the_challenge_and_is_about_as_small_as_the_request():
    client = Client()
    [response] = client.world.send(client.peer, request := client.write())
    assert (response.frame["usr1"], response.frame["clock"]) == (RESPONSE, client.peer.cookie)
    assert response.frame["message"][4:8] == b"salt"
    assert len(response.data) == len(request) == 86


@pytest.mark.parametrize(("echo", "lasts"), [("fresh", True), ("old", False), ("none", False)])
def test_only_a_fresh_echo_prolongs_a_validation(echo, lasts):
    client = Client()
    first = latest = client.ask()
    for _ in range(10):
        client.world.pass_time(KEEP_ALIVE)
        latest = client.ask({"fresh": latest, "old": first, "none": bytes(4)}[echo])
    assert client.world.known(client.peer)["validated"] == (latest is not None) == lasts


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"cut": 26}, "summary"),
        ({"cut": 30}, "summary"),
        ({"used": 1}, "summary"),
        ({"label": RESPONSE, "cut": 30}, "summary"),
        ({"label": RESPONSE}, "pong_unasked"),
    ],
)
def test_a_truncated_or_unrequested_one_is_dropped(fields, reason):
    client = Client()
    before = client.world.counters()
    assert client.world.send(client.peer, client.write(**fields)) == []
    assert client.world.drops(before) == {reason: 1}


def test_one_without_the_cookie_or_from_another_endpoint_gets_no_response():
    client = Client()
    before = client.world.counters()
    assert client.world.send(("198.51.100.1", 9001), client.write()) == []
    client.cookie += 1
    assert client.ask() is None
    assert client.world.drops(before) == {"unvalidated": 1, "forged": 1}
