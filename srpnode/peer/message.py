"""An event as the application receives it."""

import json
from typing import Any


class Message(bytes):
    """The payload of an event, with its origin.

    event         its name; "" if the application does not listen to the name
    event_id      SHA-256 of the name; packets have only this hash
    id            32 bytes that identify the event, for all members and also in a replay
    packet_id     32 bytes; for a fragmented message, that of the first fragment. A member that
                  replays the event can change it, so recognize repeats by `id`
    public_key    the sender's Ed25519 key, 32 bytes
    author        the same key if its owner provably made the whole event, else None
    verified      a member of the room made payload, name, key and time, and sent it recently
    signed        the signature is valid. With `socket_peers`, it covers payload, name and room.
                  Events of Socket programs can be signed, but never verified
    sent_s        the time of sending in seconds since 1970, by the sender's clock; 0 if unverified
    peer_id       the sender's peer ID, 64 hex digits; "" for a published event
    source        (address, port) of the peer that sent it to us: the sender or a relay
    hops          the number of relays, according to the packet
    clock         the logical clock of a published event; 0 for a direct message
    parent        the packet_id of the event that this one replies to, or None
    cursor        its position in the room's log if it was read from there, else None
    """

    event: str = ""
    event_id: bytes
    id: bytes
    packet_id: bytes
    public_key: bytes
    verified: bool
    signed: bool
    sent_s: float
    peer_id: str
    source: tuple[str, int]
    hops: int
    author: bytes | None = None
    clock: int = 0
    parent: bytes | None = None
    cursor: str | None = None
    digests: tuple[bytes, ...] = ()  # by which copies are recognized; the last is the most exact

    @property
    def order(self) -> tuple[int, float, bytes]:
        """A sort key that is the same for all members, and puts a reply after its parent."""
        return self.clock, self.sent_s, self.packet_id

    def json(self) -> Any:
        """The payload as JSON. Raises ValueError."""
        try:
            return json.loads(self)
        except RecursionError:
            raise ValueError("the JSON is nested too deeply") from None
