"""Builds the ping of a program that has no core."""

import secrets
from typing import Any

from srpnode.core import codec

PADDING = bytes(32)  # a response may have only three times the size of its request


def encode_ping(**keys: Any) -> bytes:
    """A ping from a random peer ID, with further keys in its message."""
    message = codec.write_message({"requesterPeerId": secrets.token_hex(32), **keys})
    return codec.encode(codec.PING, message=message, usr3=PADDING, usr4=PADDING)
