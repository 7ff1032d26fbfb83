"""Packs and frames the packets of one room."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from srpnode import Encryption
from srpnode.core import codec
from srpnode.peer.wire.packing import Packer, SocketPeers

if TYPE_CHECKING:
    from srpnode.core.codec import Frame

PEER = ("127.0.0.1", 3511)


def packer(socket_peers: SocketPeers = SocketPeers.NONE) -> Packer:
    shared_key = Encryption.create_shared_key("subcluster")
    keys = Encryption.create_key_pair("sender")
    return Packer(bytes(32), shared_key, keys, socket_peers=socket_peers)


def frame(packet: dict[str, Any], **fields: Any) -> Frame:
    """A packet as it arrives, with other fields."""
    return cast("Frame", {**codec.decode(codec.encode(**packet)), **fields})
