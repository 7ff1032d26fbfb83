"""The reference and the parts of an attachment. docs/internals/history-protocol.md has both."""

import re
from typing import TypedDict, cast

from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.room import Room
from srpnode.peer.errors import NetworkError
from srpnode.rooms.data import INTEGER_MAX, encode
from srpnode.rooms.records import to_datagrams

VERSION = 1
PART = "part"  # the name of the feed's events
PART_BYTES = 55_000  # so that a record fits into one request
OFFSET_BYTES = 8
HEX_32 = re.compile("[0-9a-f]{64}")


class Attachment(TypedDict):
    """The result of upload(), to put into an event. Anybody who has it can download the file.

    name, type  the file's name and media type as its author states them, or ""
    size        in bytes
    author      the ID of the client that can remove it
    """

    version: int
    name: str
    type: str
    size: int
    author: str
    key: str
    sha256: str


class AttachmentError(NetworkError):
    """An attachment cannot be downloaded or removed.

    `code` is "gone" (expired or removed), "damaged", "invalid" (no reference) or "denied".
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


def read_reference(given: object) -> Attachment:
    """Any member may have made it. Raises AttachmentError."""
    match given:
        case {"version": int(version)} if version > VERSION:
            text = f"the attachment has the newer format {version}: upgrade srpnode"
            raise AttachmentError(text, "invalid")
        case {"size": int(size), "author": str(author), "key": str(key), "sha256": str(digest)}:
            if 0 <= size <= INTEGER_MAX and all(map(HEX_32.fullmatch, (author, key, digest))):
                return cast(Attachment, given)
    raise AttachmentError("this is no attachment: pass the whole result of upload()", "invalid")


def pack_part(feed: Room, offset: int, content: bytes) -> Entry:
    packets = feed.packer.pack(PART, encode(offset.to_bytes(OFFSET_BYTES) + content))
    return Entry(PART, feed.shared_key, to_datagrams(packets), rule=feed.rule)


def read_part(data: object) -> tuple[int, bytes]:
    """The offset and the content. Raises AttachmentError."""
    if not isinstance(data, bytes) or len(data) < OFFSET_BYTES:
        raise damaged()
    return int.from_bytes(data[:OFFSET_BYTES]), data[OFFSET_BYTES:]


def gone() -> AttachmentError:
    text = "the attachment has expired or was removed: ask its author to upload it again"
    return AttachmentError(text, "gone")


def damaged() -> AttachmentError:
    text = "the attachment does not match its reference: ask its author to upload it again"
    return AttachmentError(text, "damaged")
