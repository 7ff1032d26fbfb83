"""Private nodes, and clients that present tokens to them."""

import json
from dataclasses import dataclass, replace
from pathlib import Path

from srpnode.core import codec, node, tokens
from srpnode.core.access_settings import AccessSettings, Issuer, pack_token
from tests.support.core.world import (
    KEEP_ALIVE,
    NODE_ADDRESS,
    NODE_ID,
    NODE_PORT,
    START_MS,
    SUB,
    Peer,
    World,
    named,
    number,
    only,
    with_cookie,
)

VECTORS = json.loads((Path(__file__).parents[2] / "vectors/access.json").read_text())
SECRET, NOW_S = bytes.fromhex(VECTORS["secret"]), START_MS // 1000
SHOP = Issuer("shop", SECRET)
PRIVATE = AccessSettings(requires_token=True, issuers=(SHOP,))
OLD, NEW = named("old"), named("new")
READS_VERDICTS, SHORT_KEEP_ALIVES = 16, 32
BROWSERS = number("127.64.0.0"), number("255.192.0.0")
SERVER = Peer("203.0.113.9", NODE_PORT)


def mint(subject="ann", seconds=3600, secret=SECRET):
    return tokens.derive(secret, f"shop:{NOW_S + seconds}:{subject}")


@dataclass
class Holder(Peer):
    """A client that reads verdicts, and proves its token if it has one."""

    token: tokens.Token | None = None
    cookie: int = 77_777
    traits: int = READS_VERDICTS
    subcluster: bytes = SUB

    def pong(self, ping, **fields):
        if self.token:
            node_id = bytes.fromhex(ping.message["requesterPeerId"])
            context = b"srp-access1" + ping.message["pingId"].encode() + node_id + self.peer_id
            proof = self.token.prove(context + fields.get("usr3", b""))
            fields = {"sig": self.token.claims.encode(), "usr1": proof} | fields
        return codec.encode(
            codec.PONG,
            clock=self.cookie,
            packet_id=bytes(20) + b"srp1" + bytes([self.traits, 0]) + START_MS.to_bytes(6),
            message=codec.decode(super().pong(ping))["message"],
            **fields,
        )


def configure(world, access_settings):
    world.node.run_command(
        node.ACCESS_SETTINGS, bytearray(access_settings.pack([world.address], NODE_PORT))
    )
    return world.take()


def private(access_settings=PRIVATE, **settings):
    configure(world := World(checks_access=1, **settings), access_settings)
    return world


def verdicts(sent):
    pongs = [item for item in only(sent, codec.PONG) if "rejected" in item.message]
    return [tokens.VERDICTS[item.frame["usr1"][0]] for item in pongs]


def knock(world, token, address="198.51.100.1"):
    peer = Holder(address, token=token)
    return verdicts(world.send(peer, peer.ping(), follow=True))


def reported(world):
    return [event[2] for event in world.node.app_events() if event[0] == "verdict"]


def challenge(world, peer):
    return only(world.send(peer, peer.ping()), codec.PING)[0]


def join_with_cookie(world, peer):
    (pong,) = only(world.send(world.prove(peer), peer.ping()), codec.PONG)
    return verdicts(world.send(peer, with_cookie(peer.join(), pong)))


def respond(world, token, asker, **keys):
    world.node.run_command(node.TOKEN, bytearray(pack_token(token)))
    message = codec.decode(asker.ping(pingId=VECTORS["pingId"], **keys))["message"]
    ping = codec.encode(codec.PING, usr1=b"A", message=message).ljust(400, b"\0")
    return only(world.send(asker, ping), codec.PONG)


STRICT = replace(PRIVATE, issuers=(replace(SHOP, peers_per_subject=1),), revoked={"shop:eve"})
REFUSED = {
    "token_missing": None,
    "token_invalid": mint(secret=bytes(32)),
    "token_expired": mint(seconds=0),
    "token_revoked": mint("eve"),
    "subject_peers": mint("bob"),
}


def refusing(counter):
    world = private(STRICT)
    knock(world, mint("bob"), "198.51.100.9")
    world.told = knock(world, REFUSED[counter])
    return world


def federate(first, second, middle=None):
    """Lets two servers talk until they stop. middle: an address that both take for the other."""
    ends = [Peer(NODE_ADDRESS, NODE_PORT, NODE_ID), Peer("203.0.113.6", NODE_PORT)]
    seen = [replace(end, address=middle or end.address) for end in reversed(ends)]
    worlds = [
        private(
            access_settings, siblings=(other,), address=number(end.address), peer_id=end.peer_id
        )
        for access_settings, end, other in zip((first, second), ends, seen, strict=True)
    ]
    for _ in range(2):
        flight = [(1 - i, item) for i in (0, 1) for item in worlds[i].tick()]
        for to, item in flight:
            flight += [(1 - to, each) for each in worlds[to].send(seen[to], item.data)]
            assert len(flight) < 50
        for world in worlds:
            world.pass_time(KEEP_ALIVE)
    return worlds[0]


def intercepted():
    return federate(
        AccessSettings(secrets=(OLD,)), AccessSettings(secrets=(OLD,)), middle="192.0.2.66"
    )
