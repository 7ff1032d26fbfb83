"""Whatever packets a member of a subcluster gets, in whatever order: nothing fails, and each honest
event is heard once.

    python -m fuzz.peer [DIRECTORY] [-max_total_time=SECONDS]

The options are libFuzzer's. DIRECTORY keeps the inputs that reach new code. An input is a list of
steps: each takes a packet of an honest event, changes some fields, and hands it to the member.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from hashlib import sha256
from itertools import product
from typing import Any

import atheris

with atheris.instrument_imports(include=["srpnode.peer"]):
    from srpnode.core import codec
    from srpnode.peer.crypto import Encryption
    from srpnode.peer.wire.packing import Packer

KEYS = Encryption.create_key_pair("signing")
SHARED_KEY = Encryption.create_shared_key("subcluster")
CLUSTER_ID = Encryption.create_cluster_id("cluster")
SOURCE = ("127.0.0.1", 1)
ROUTE = (bytes(32), bytes(31) + b"\1")
EVENTS = (b"short", b"x" * 900, b"x" * 3000)
BYTES = ["packet_id", "previous_id", "next_id", "usr1", "usr2", "usr3", "usr4", "message", "sig"]


def packed() -> list[list[Any]]:
    """The frames of all honest events; some are published, some streamed."""
    packer = Packer(CLUSTER_ID, SHARED_KEY, KEYS)
    events = [packer.pack("event", data, route=route) for data in EVENTS for route in ((), ROUTE)]
    return [[codec.decode(codec.encode(**packet)) for packet in packets] for packets in events]


HONEST = packed()
FRAMES = [frame for frames in HONEST for frame in frames]


def change(data: atheris.FuzzedDataProvider, frame: Any) -> Any:
    """The frame with one field of another packet, with an id that fits, or with any bytes."""
    name = data.PickValueInList(BYTES)
    ways: list[Callable[[], bytes]] = [
        lambda: data.PickValueInList(FRAMES)[name],
        lambda: sha256(frame["message"]).digest(),
        lambda: codec.sha256(
            codec.sha256(data.PickValueInList(FRAMES)["packet_id"]), codec.sha256(frame["message"])
        ),
        lambda: data.ConsumeBytes(data.ConsumeIntInRange(0, 1024 if name == "message" else 32)),
    ]
    changed = {**frame, name: data.PickValueInList(ways)()}
    if data.ConsumeBool():
        changed["index"] = data.PickValueInList([-2, -1, 0, 1, 2, 3, 4, 8192, 2**31 - 1])
    return changed


def run(given: bytes) -> None:
    """One input: first its steps, then everything that is honest, then answers to questions."""
    data = atheris.FuzzedDataProvider(given)
    packer = Packer(CLUSTER_ID, SHARED_KEY, KEYS)
    heard = []
    for _ in range(data.ConsumeIntInRange(0, 40)):
        frame = data.PickValueInList(FRAMES)
        for _ in range(data.ConsumeIntInRange(0, 3)):
            frame = change(data, frame)
        heard.append(packer.unpack(frame, SOURCE, asked=data.ConsumeBool()))
    heard += [packer.unpack(frame, SOURCE, asked=False) for frame in FRAMES]
    for after_s, announced in product((1, 2, 4, 8), (True, False)):
        missing = packer.composer.missing(time.monotonic() + after_s, announced, 64)
        answers = [frame for frame in FRAMES if frame["packet_id"] in missing]
        heard += [packer.unpack(frame, SOURCE, asked=True) for frame in answers]
    verified = [(m.peer_id, bytes(m)) for m in heard if m is not None and m.verified]
    published = [message for peer_id, message in verified if not peer_id]
    assert sorted(published) == sorted(EVENTS), f"{len(published)} published events were heard"
    assert len(set(verified)) == len(verified), "an event was heard twice"


if __name__ == "__main__":
    atheris.Setup(sys.argv, run)
    atheris.Fuzz()
