"""Turns events into packets and packets into events.

An event is signed, sealed and split as in the reference peer. This protects its payload. A relay
could still change its name, sender and time. So the first packet has a tag in previousId, which
reference peers ignore: 8 bytes of time (ms since 1970, big-endian), and a code of 24 bytes for time
and fields, which only members of the subcluster can compute. Socket peers make no tags, so only a
room that has chosen to have such members accepts an event without one.

Every message that a room could accept is decrypted, however many have failed before it. The core
has cached its packets, so no catch-up would bring them again. Under a flood, packets are dropped
before that point, and a catch-up fetches them later.

The protocol's signature of the payload would let an observer test guesses. So `sig` signs a
constant, and the author's proof (authorship.py) covers the event. Socket peers check `sig`, so
their rooms sign a keyed hash of the whole message instead.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import Enum, auto
from functools import cached_property, lru_cache
from hashlib import sha256
from hmac import compare_digest
from operator import itemgetter
from typing import TYPE_CHECKING, Any

from srpnode.core import codec, logwire
from srpnode.peer.clock import monotonic, wall_ms, wall_s
from srpnode.peer.crypto import (
    Encryption,
    KeyPair,
    Sealer,
    SealError,
    check_length,
    sign,
    sign_whole,
    verify,
    verify_whole,
)
from srpnode.peer.errors import TooLargeError
from srpnode.peer.message import Message
from srpnode.peer.wire.authorship import Proof, read_proof, tagged_part, was_altered
from srpnode.peer.wire.history import Seen, Trace, clock_at, make_trace
from srpnode.peer.wire.ownership import Rule
from srpnode.peer.wire.reassembly import Composer

if TYPE_CHECKING:
    from srpnode.core.codec import Frame

PACKET_BYTES = codec.FRAGMENT_BYTES  # of an event in one packet
MESSAGE_BYTES_MAX = 8_000_000  # half of a default cache, which must hold a whole message
EVENT_AGE_S_MAX = 21_600.0  # peers keep a packet for six hours
TAG_AGE_S_MAX = EVENT_AGE_S_MAX + 86_400  # clocks may be a day apart
TTL_MS_MAX = 19_799_000  # a node takes 5.5 hours for the default, and keeps such a packet a week
TTL_AT = 19  # in a datagram
TAG_RENEWAL_S = 3600
TAG_TIME_MS_MAX = 2**53 - 1  # JavaScript has no larger exact integer
REFUSALS_PER_SECOND = 500  # that are decrypted, only to tell a member's message from garbage
NO_SOURCE = ("", 0)  # of our own events
TAGGED = itemgetter("cluster_id", "next_id", "usr1", "usr2", "sig", "message")

Value = bytes | bytearray | memoryview | str | dict[str, Any] | list[Any]


class SocketPeers(Enum):
    """Whether a room has Socket peers, and how they get our signatures."""

    NONE = auto()
    WHOLE = auto()  # of the whole message, as in socket-relay.js
    CLEAR = auto()  # the protocol's own


class Packer:
    """Packs and unpacks the events of one subcluster."""

    def __init__(
        self,
        cluster_id: bytes,
        shared_key: bytes,
        signing_keys: KeyPair,
        rule: Rule | None = None,
        socket_peers: SocketPeers = SocketPeers.NONE,
    ) -> None:
        keys = Encryption.create_key_pair(check_length(shared_key, 32, "shared_key"))
        self.subcluster_id = rule.room_id(keys.public_key) if rule else keys.public_key
        self.unopened = 0  # messages that the key did not open, or that the room refuses
        self.publish_age_max_s = TAG_AGE_S_MAX  # of a valid tag
        self.oldest_tag_s = 0  # unless it is 0, a publish from this time on may be older
        self.is_sessions_only = False  # it refuses direct messages under the room key
        self.on_refusal: Callable[[], None] = lambda: None  # of a message that the key opens
        self._socket_peers = socket_peers
        self._cluster_id = cluster_id
        self._signing_keys = rule.keys if rule and rule.keys else signing_keys
        self._rule = rule
        self._sealer = Sealer(keys)
        # The digest of each event, alone and with the hash of its fields. Another member may send a
        # copy as its own: that is another event.
        self.seen = Seen()
        self._refusals = 0  # in this second
        self._second = 0
        self.composer = Composer(self._promise, self._open)

    def sign_with(self, owner_keys: KeyPair) -> None:
        """A follower becomes the owner. It has signed nothing so far."""
        self._signing_keys = owner_keys

    @cached_property
    def _constant_sig(self) -> bytes:
        """Ed25519 is deterministic, so one signature serves all events."""
        return sign(b"", self._signing_keys.private_key)

    def pack(
        self,
        event: str,
        value: Value,
        ttl_s: float | None = None,
        route: tuple[bytes, ...] = (),
        position: tuple[int, bytes] = (1, b""),
    ) -> list[dict[str, Any]]:
        """The packets of an event, as arguments of codec.encode().

        route    the peerIds of receiver and sender, if the event is streamed and not published
        position the clock of a published event, and the packetId of its parent if it has one
        """
        event_id = hash_name(event)
        if ttl_s is not None and not 0 < ttl_s <= EVENT_AGE_S_MAX:
            raise ValueError(
                "ttl_s must be positive and at most 6 hours; use history to keep events longer"
            )
        plain = to_bytes(value)
        if self._rule:
            plain = self._rule.wrap(plain, self._signing_keys.public_key)
        sealed = self._sealer.seal(plain)
        private_key = self._signing_keys.private_key
        time_ms = wall_ms()
        common = {
            "kind": codec.STREAM if route else codec.PUBLISH,
            "cluster_id": self._cluster_id,
            "subcluster_id": self.subcluster_id,
            "usr1": event_id,
            "usr2": self._signing_keys.public_key,
            "ttl": codec.TTL_MS if ttl_s is None else _to_ttl_ms(ttl_s),
            **(
                {"usr3": route[0], "usr4": route[1], "hops": 1} if route else {"clock": position[0]}
            ),
        }
        common["sig"] = self._sign(common, plain, sealed)
        proof = Proof(position[0], time_ms, position[1])
        if not route:
            proof = proof.sign(common, sha256(sealed).digest(), private_key)
        return self._split(common, sealed, proof, route)

    def _sign(self, common: dict[str, Any], plain: bytes, sealed: bytes) -> bytes:
        if self._socket_peers is SocketPeers.NONE:
            return self._constant_sig
        private_key = self._signing_keys.private_key
        if self._socket_peers is SocketPeers.CLEAR:
            return sign(plain, private_key)
        return sign_whole(self._make_statement(common["kind"], common, sealed), private_key)

    def _make_statement(self, kind: int, first: Mapping[str, Any], sealed: bytes) -> bytes:
        route = (first["usr3"], first["usr4"]) if kind == codec.STREAM else ()
        named = first["cluster_id"], first["usr1"], *route
        return self._sealer.make_statement(kind, named, sealed)

    def _split(
        self, common: dict[str, Any], sealed: bytes, proof: Proof, route: tuple[bytes, ...]
    ) -> list[dict[str, Any]]:
        """common: the fields that all packets of the event share."""
        time_ms = proof.sent_ms
        has_head = len(sealed) > PACKET_BYTES or bool(proof.parent)
        meta = self._describe(common, sealed, proof) if has_head else ""
        parts = codec.split(sealed, meta, ts=time_ms, with_head=has_head)
        packets = [{**common, **part} for part in parts]
        if len(packets) == 1 and not route:
            packets[0] |= proof.for_packet()
        packets[0]["previous_id"] = self._tag(packets[0], time_ms, route)
        return packets

    def _describe(self, common: dict[str, Any], sealed: bytes, proof: Proof) -> str:
        """What the head of a fragmented event says about it."""
        meta = {"sha256": sha256(sealed).hexdigest(), "fields": _hash_fields(common).hex()}
        if common["kind"] == codec.PUBLISH:
            meta["author"] = proof.for_head()
        return json.dumps(meta, separators=(",", ":"))

    def renew_tag(self, datagram: bytes) -> bytes:
        """The first packet of one of our publishes, with the present time in its tag."""
        first = codec.decode(datagram)
        tag = self._tag(first, wall_ms(), ())
        return datagram.replace(first["previous_id"], tag, 1)

    def open_own(self, datagrams: list[bytes], plain: bytes | None = None) -> Message:
        """One of our publishes as others receive it. From now on, copies of it are duplicates.

        plain    its payload, if we have just packed it: that saves decrypting and verifying
        """
        message = self.read_own(datagrams, plain)
        self.remember(message)
        return message

    def read_own(self, datagrams: list[bytes], plain: bytes | None = None) -> Message:
        """Like open_own(), but it remembers nothing."""
        first, *fragments = map(codec.decode, datagrams)
        sealed = b"".join(each["message"] for each in fragments or [first])
        message = self._decrypt(first, sealed, _tag_time_ms(first), own=plain)
        message.source = NO_SOURCE
        message.hops = 0
        return message

    def open_record(self, record: bytes) -> Message | None:
        """The event in a record of the log, however old. None if its maker had no right to.

        The result depends on the record alone, so that all ordered readers see one sequence.
        tests/vectors/records.json holds srpnode.js to the same results.
        """
        with suppress(logwire.LogError, ValueError, codec.Malformed):
            first, *fragments = map(codec.decode, logwire.split_record(record))
            if first["index"] != (0 if fragments else -1):
                return None
            sealed = b"".join([each["message"] for each in fragments or [first]])
            if not self._is_vouched(first, sha256(sealed).digest()):
                return None
            message = self._decrypt(first, sealed, _tag_time_ms(first), is_logged=True)
            if tagged_part(first) and not message.author:  # no honest client makes a false proof
                self.unopened += 1
                return None
            return self._apply(self._rule, message) if self._rule else message
        return None

    def _apply(self, rule: Rule, message: Message) -> Message:
        """Raises SealError."""
        try:
            opened = Message(rule.unwrap(message, message.author))
        except SealError:
            self.unopened += 1
            raise
        opened.__dict__ = message.__dict__
        return opened

    def recall(self, record: bytes) -> Trace | None:
        """The trace of a record's event if we already have it. The first packet is enough."""
        with suppress(ValueError, codec.Malformed):
            first = codec.decode(record[2 : 2 + int.from_bytes(record[:2])])
            if (digest := _stated_digest(first)) not in self.seen:
                return None
            if (key := _exact_key(first, digest)) in self.seen:
                author = self.seen.sender_of(key).removeprefix(first["usr2"])
                proof = read_proof(first) or Proof(0, 0)
                return make_trace((digest, key), author, proof.sent_ms, proof.clock)
        return None

    def remember(self, message: Message) -> None:
        """Makes gossiped copies of an event duplicates."""
        self.seen.add(message.digests, _sender_of(message), 0)

    def unpack(self, frame: Frame, source: tuple[str, int], asked: bool) -> Message | None:
        """The event that this packet completes. None for a duplicate or an incomplete event.

        source   (address, port) of the peer that sent us the packet
        asked    whether we asked for the packet
        """
        message: Message | None = None
        now_s = monotonic()
        promise = self._promise(frame) if frame["index"] == 0 else ""
        if promise and _exact_key(frame, bytes.fromhex(promise)) in self.seen:
            return None
        if frame["index"] != -1:
            message = self.composer.add(frame, now_s, asked=asked)
        else:
            with suppress(SealError):
                message = self._open(frame, frame["message"])
        if message is not None:
            message.source = source
            message.hops = frame["hops"]
        return message

    def _open(self, first: Frame, sealed: bytes) -> Message | None:
        """The event that begins with this packet. None for a duplicate. Raises SealError."""
        digest = sha256(sealed).digest()
        tag_ms = self._read_tag(first)
        if (_exact_key(first, digest) if tag_ms else digest) in self.seen:
            return None
        if self._is_refused(first, tag_ms):
            self.unopened += 1
            self._report_refusal(sealed)
            raise SealError("this room takes no message of this kind")
        return self._read(first, sealed, tag_ms)

    def _report_refusal(self, sealed: bytes) -> None:
        """Raises SealError for a stranger's garbage, which needs no report."""
        second = int(monotonic())
        if second != self._second:
            self._refusals = 0
            self._second = second
        self._refusals += 1
        if self._refusals <= REFUSALS_PER_SECOND:
            self._sealer.open(sealed)
            self.on_refusal()

    def _is_refused(self, first: Frame, tag_ms: int) -> bool:
        """An old tag still vouches for the name, and a cache can keep an event for days."""
        if first["type"] == codec.STREAM and self.is_sessions_only:
            return True
        needs_tag = self._socket_peers is SocketPeers.NONE
        return needs_tag and not tag_ms and not self._read_tag(first, math.inf)

    def _read(self, first: Frame, sealed: bytes, tag_ms: int) -> Message:
        """Opens an event and remembers it. tag_ms: 0 without a valid tag. Raises SealError."""
        message = self._decrypt(first, sealed, tag_ms)
        sender = _sender_of(message)
        if not message.peer_id:
            tag_ms = 0  # the ledger recognises a replayed publish
        elif self.seen.may_be_replay(sender, tag_ms):
            message.verified = False
            message.author = None
        self.seen.add(message.digests, sender, tag_ms)
        return message

    def _decrypt(
        self,
        first: Frame,
        sealed: bytes,
        tag_ms: int,
        *,
        own: bytes | None = None,
        is_logged: bool = False,
    ) -> Message:
        """Raises SealError.

        own          the payload, if the event is ours
        is_logged    the tag covers the payload, and the caller drops repeats by their trace
        """
        digest = sha256(sealed).digest()
        try:
            message = Message(self._sealer.open(sealed, is_logged) if own is None else own)
        except SealError:
            self.unopened += 1
            raise
        message.event_id = first["usr1"]
        message.packet_id = first["packet_id"]
        message.public_key = first["usr2"]
        message.peer_id = first["usr4"].hex() if first["type"] == codec.STREAM else ""
        message.sent_s = tag_ms / 1000
        if first["type"] != codec.STREAM:
            _set_position(message, first, digest, tag_ms, is_own=own is not None)
        # The author's proof covers more than `sig` does.
        is_proved = own is not None or message.author is not None
        message.signed = is_proved or self._is_signed(message, first, sealed, digest)
        message.verified = bool(tag_ms) and (
            message.signed or self._has_partial_signature(message, first, sealed)
        )
        message.id = sha256(digest + (message.author or b"")).digest()
        message.digests = (digest, _exact_key(first, digest)) if tag_ms else (digest,)
        return message

    def _is_signed(self, plain: bytes, first: Frame, sealed: bytes, digest: bytes) -> bool:
        """Checks `sig`, or else the proof of an event whose tag is too old."""
        if self._socket_peers is not SocketPeers.NONE:
            statement = self._make_statement(first["type"], first, sealed)
            if verify_whole(statement, first["sig"], first["usr2"]):
                return True
        accepts_partial = self._socket_peers is not SocketPeers.WHOLE
        if accepts_partial and self._has_partial_signature(plain, first, sealed):
            return True
        proof = read_proof(first)
        return proof is not None and proof.holds(first, digest)

    def _has_partial_signature(self, plain: bytes, first: Frame, sealed: bytes) -> bool:
        """The protocol's own signature covers only the payload, from its 65th byte on."""
        return verify(plain, self._sealer.unmask(first["sig"], sealed), first["usr2"])

    def _is_vouched(self, first: Frame, digest: bytes) -> bool:
        """Whether a member has published this first packet, for a payload with this digest."""
        address = first["type"], first["cluster_id"], first["subcluster_id"]
        is_valid = address == (codec.PUBLISH, self._cluster_id, self.subcluster_id)
        if first["index"] == 0:
            text = first["message"]
            is_valid &= sha256(text).digest() == first["packet_id"]
            is_valid &= _hash_fields(first).hex().encode() in text
            is_valid &= f'"sha256":"{digest.hex()}"'.encode() in text
        return is_valid and bool(self._read_tag(first, math.inf))

    def _promise(self, head: Frame) -> str:
        """The digest of the sealed message, if its sender has made this head; else "".

        Another member can put its own name and key into a copy of the head, with a valid tag. The
        hash of the fields reveals that: to change it would change the packetId.
        """
        digest = head["message"].partition(b'"sha256":"')[2][:64]
        is_true = _hash_fields(head).hex().encode() in head["message"]
        return digest.decode("latin-1") if is_true and self._read_tag(head) else ""

    def _read_tag(self, first: Frame, age_max_s: float = 0) -> int:
        """The time (ms) at which a member emitted the event. 0 if the tag is wrong or too old."""
        tag = first["previous_id"]
        sent_ms = _tag_time_ms(first)
        if not age_max_s:
            age_max_s = TAG_AGE_S_MAX if first["type"] == codec.STREAM else self.publish_age_max_s
        is_recent = abs(wall_s() - sent_ms / 1000) <= age_max_s
        is_since_visit = 0 < self.oldest_tag_s <= sent_ms / 1000 < wall_s()
        is_missed = is_since_visit and first["type"] != codec.STREAM
        is_timely = sent_ms <= TAG_TIME_MS_MAX and (is_recent or is_missed)
        if len(tag) != 32 or not is_timely or was_altered(first):
            return 0
        route = (first["usr3"], first["usr4"]) if first["type"] == codec.STREAM else ()
        return sent_ms if compare_digest(tag, self._tag(first, sent_ms, route)) else 0

    def _tag(self, first: Mapping[str, Any], sent_ms: int, route: tuple[bytes, ...]) -> bytes:
        sent = sent_ms.to_bytes(8, "big")
        return sent + self._sealer.authenticate(sent, *TAGGED(first), *route)


def hash_name(event: str) -> bytes:
    """The ID of an event name. Raises ValueError."""
    if not isinstance(event, str) or not event or event.startswith("#"):
        raise ValueError('the event name must be a non-empty string that does not start with "#"')
    return _hash_text(event)


@lru_cache
def _hash_text(text: str) -> bytes:
    return sha256(text.encode()).digest()


def has_old_tag(datagram: bytes) -> bool:
    return abs(wall_s() - _tag_time_ms(codec.decode(datagram)) / 1000) > TAG_RENEWAL_S


def with_ttl(datagram: bytes, ttl_s: float) -> bytes:
    """A cache counts the ttl from the arrival, so a packet that has waited needs a shorter one."""
    return datagram[:TTL_AT] + _to_ttl_ms(ttl_s).to_bytes(4) + datagram[TTL_AT + 4 :]


def _to_ttl_ms(ttl_s: float) -> int:
    return min(max(1, round(1000 * ttl_s)), TTL_MS_MAX)


def _sender_of(message: Message) -> bytes:
    """Any member can use another's key without a proof, so such events are tracked apart."""
    return message.public_key + (message.author or b"")


def _stated_digest(first: Frame) -> bytes:
    """The digest of the sealed payload, according to its first packet. Raises ValueError."""
    if first["index"] != 0:
        return sha256(first["message"]).digest()
    return bytes.fromhex(first["message"].partition(b'"sha256":"')[2][:64].decode())


def _tag_time_ms(first: Frame) -> int:
    return int.from_bytes(first["previous_id"][:8], "big")


def _set_position(message: Message, first: Frame, digest: bytes, tag_ms: int, is_own: bool) -> None:
    """Sets the clock, parent and author of a published event."""
    if not tag_ms:
        previous = first["previous_id"]
        is_parent = len(previous) == 32 and not previous.startswith(bytes(2))  # else a bad tag
        message.clock = first["clock"]
        message.parent = previous if is_parent else None
        return
    if first["index"] == -1:
        message.packet_id = digest  # the tag does not cover the field
    proof = read_proof(first)
    if proof and (is_own or proof.holds(first, digest)):
        message.author = message.public_key
    elif proof is None or proof.signature:
        proof = Proof(clock_at(tag_ms / 1000), tag_ms)
    message.clock = proof.clock
    message.parent = proof.parent or None
    message.sent_s = proof.sent_ms / 1000


def _exact_key(first: Frame, digest: bytes) -> bytes:
    """Identifies a tagged event together with everything that its sender states about it."""
    return sha256(digest + _hash_fields(first) + tagged_part(first)).digest()


def _hash_fields(first: Mapping[str, Any]) -> bytes:
    """A hash of what the sender says of an event: its name, its key and its signature."""
    return _hash_each(first["usr1"], first["usr2"], first["sig"])


@lru_cache
def _hash_each(*fields: bytes) -> bytes:
    """Cached, because a writer's events have the same fields while its signature is constant."""
    return sha256(b"".join(sha256(each).digest() for each in fields)).digest()


def to_bytes(value: Value) -> bytes:
    """The payload of an event. Raises TooLargeError, ValueError and TypeError."""
    if type(value) is bytes:
        plain = value
    elif isinstance(value, str):
        plain = value.encode()
    elif isinstance(value, bytes | bytearray | memoryview):
        plain = bytes(value)
    else:
        plain = json.dumps(value, separators=(",", ":"), allow_nan=False).encode()
    if len(plain) > MESSAGE_BYTES_MAX:
        raise TooLargeError(
            f"an event has at most {MESSAGE_BYTES_MAX} bytes: send more in parts, "
            "or in a byte stream as examples/file_transfer.py does"
        )
    return plain
