"""Reads what a node sends while it synchronises its cache."""

from __future__ import annotations

from srpnode.core import codec
from tests.support.core.world import Peer, Sent, only
from tests.support.wire import summaries


class Reader(Peer):
    """Its pongs describe its cache, like those of a reference peer."""

    ids = ()

    def pong(self, ping, **message):
        digest, _ = summaries.summarize(self.ids)
        return super().pong(ping, cacheSize=len(self.ids), cacheSummaryHash=digest.hex(), **message)


def got(peer: Peer) -> list[bytes]:
    """The packets that a peer was sent, in order."""
    return [item.frame["packet_id"] for item in only(peer.received, codec.PUBLISH)]


def below(sent: list[Sent]) -> list[str]:
    """The prefixes of the summaries among these."""
    return [summaries.decode(item.frame["message"])[0] for item in only(sent, codec.SYNC)]
