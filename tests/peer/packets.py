"""Packs and frames the packets of one room."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from srpnode import Encryption
from srpnode.core import codec
from srpnode.peer.wire.packing import Packer

if TYPE_CHECKING:
    from srpnode.core.codec import Frame

PEER = ("127.0.0.1", 3511)


def packer() -> Packer:
    shared_key = Encryption.create_shared_key("subcluster")
    return Packer(bytes(32), shared_key, Encryption.create_key_pair("sender"))


def frame(packet: dict[str, Any], **fields: Any) -> Frame:
    """A packet as it arrives, with other fields."""
    return cast("Frame", {**codec.decode(codec.encode(**packet)), **fields})
