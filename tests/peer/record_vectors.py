"""Writes tests/vectors/records.json: python -m tests.peer.record_vectors

Each record is what a member or a dishonest server can make of one genuine event.
"""

import json
from hashlib import sha256
from pathlib import Path

from srpnode import Encryption
from srpnode.core import codec, logwire
from srpnode.peer.crypto import Sealer
from srpnode.peer.wire.authorship import read_proof
from srpnode.peer.wire.packing import Packer, _hash_fields

PATH = Path(__file__).parents[1] / "vectors/records.json"
CLUSTER_ID = codec.sha256(b"cluster")
SHARED_KEY = codec.sha256(b"key")
AUTHOR = Encryption.create_key_pair("author")
TEXT = "open the gate " * 10
PACKER = Packer(CLUSTER_ID, SHARED_KEY, AUTHOR)
(EVENT,) = PACKER.pack("news", TEXT, position=(77, b""))
PROOF = read_proof(codec.decode(codec.encode(**EVENT)))
NO_PROOF = {"next_id": codec.UNSET, "usr3": codec.UNSET, "usr4": codec.UNSET}


def flip(data, at=-1):
    changed = bytearray(data)
    changed[at] ^= 1
    return bytes(changed)


def tagged(first, *fragments, time_ms=PROOF.sent_ms):
    """Every member can compute a tag, for which the packer has no public method."""
    return [first | {"previous_id": PACKER._tag(first, time_ms, ())}, *fragments]


def split(**changes):
    """The event as a head and a fragment."""
    digest = sha256(EVENT["message"]).hexdigest()
    meta = {"sha256": digest, "fields": _hash_fields(EVENT).hex(), "author": PROOF.for_head()}
    text = json.dumps(meta | changes, separators=(",", ":"))
    parts = codec.split(EVENT["message"], text, ts=PROOF.sent_ms, with_head=True)
    return tagged(*(EVENT | NO_PROOF | part for part in parts))


def without_room_signature():
    keys = Encryption.create_key_pair(SHARED_KEY)
    outer = Encryption.open(Sealer(keys).seal(TEXT.encode()), keys)
    return tagged(EVENT | NO_PROOF | {"message": Encryption.seal(flip(outer, 0), keys.public_key)})


def make_cases():
    head, fragment = split()
    stranger = Encryption.create_key_pair("stranger").public_key
    return {
        "authored": {
            "the genuine event": [EVENT],
            "a replay as head and fragment": [head, fragment],
            "a replay with a later tag": tagged(EVENT, time_ms=PROOF.sent_ms + 1),
            "a replay with another sig": tagged(EVENT | {"sig": flip(EVENT["sig"], 0)}),
        },
        "anonymous": {
            "a copy without the proof": tagged(EVENT | NO_PROOF),
            "a seal without the room's signature": without_room_signature(),
        },
        "dropped": {
            "a flipped bit in the tag": [EVENT | {"previous_id": flip(EVENT["previous_id"])}],
            "no tag": [EVENT | {"previous_id": codec.UNSET}],
            "a tag with an impossible time": tagged(EVENT, time_ms=2**60 + 1),
            "a flipped bit in the payload": [EVENT | {"message": flip(EVENT["message"])}],
            "a flipped bit in the proof": [EVENT | {"usr3": flip(EVENT["usr3"])}],
            "another name": [EVENT | {"usr1": codec.sha256(b"other")}],
            "another name, with a new tag": tagged(EVENT | {"usr1": codec.sha256(b"other")}),
            "another key, with a new tag": tagged(EVENT | {"usr2": stranger}),
            "another room": [EVENT | {"subcluster_id": stranger}],
            "a whole event twice": [EVENT, EVENT],
            "a head alone": [head],
            "a fragment alone": tagged(fragment),
            "a head twice": [head, head, fragment],
            "a changed fragment": [head, fragment | {"message": flip(fragment["message"])}],
            "a head with another ID": [head | {"packet_id": flip(head["packet_id"])}, fragment],
            "a head with wrong fields": split(fields="00" * 32),
            "a head with a digest in capitals": split(
                sha256=sha256(EVENT["message"]).hexdigest().upper()
            ),
        },
    }


if __name__ == "__main__":
    vectors = {
        "about": "What a reader makes of a record, with or without the genuine event before it. "
        "An authored one has `id`, an anonymous one has no author, and a dropped one is not read.",
        "clusterId": CLUSTER_ID,
        "sharedKey": SHARED_KEY,
        "text": TEXT,
        "author": AUTHOR.public_key,
        "id": sha256(sha256(EVENT["message"]).digest() + AUTHOR.public_key).digest(),
        "records": [
            {
                "name": name,
                "verdict": verdict,
                "bytes": logwire.join_record([codec.encode(**packet) for packet in packets]),
            }
            for verdict, cases in make_cases().items()
            for name, packets in cases.items()
        ],
    }
    PATH.write_text(json.dumps(vectors, indent=1, default=bytes.hex) + "\n")
