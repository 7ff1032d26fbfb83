"""Uploads, downloads and removes the attachments of one client.

Invariants:
  - A transfer holds only a few parts, whatever the size of its file.
  - An upload that returns no reference erases its feed. The client keeps trying until it closes.
"""

import asyncio
import contextlib
import logging
import mimetypes
from collections import deque
from collections.abc import AsyncIterator
from hashlib import sha256
from typing import IO

from srpnode.core.logwire import WRITER
from srpnode.peer.crypto import Encryption
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.log.archive import Archive
from srpnode.peer.delivery.room import Restrictions, Room
from srpnode.peer.errors import HistoryError, StalledError
from srpnode.peer.listening.listeners import Listeners
from srpnode.peer.waiting import Waiters
from srpnode.peer.wire.ownership import Rule
from srpnode.rooms.attachments import files, layout
from srpnode.rooms.attachments.layout import Attachment, AttachmentError
from srpnode.rooms.attachments.upload import Upload
from srpnode.rooms.event import read_names
from srpnode.rooms.lookback import OLDEST
from srpnode.rooms.reader import Reader
from srpnode.rooms.records import Records
from srpnode.rooms.server import Server
from srpnode.rooms.waits import Caller

TRANSFERS_MAX = 8  # in each direction; further ones wait
CLEAN_UP_S = 5.0  # that a failed upload and close() wait for the erasure
LEFT_OVER = "the parts of a failed upload stay on the server until they expire: %s"

logger = logging.getLogger("srpnode")


class Attachments:
    def __init__(self, context: Context, server: Server) -> None:
        self._context = context
        self._server = server
        # By direction, in the order of arrival. The first TRANSFERS_MAX have their turn.
        self._turns: dict[str, deque[asyncio.Event]] = {"upload": deque(), "download": deque()}
        self._unfinished: set[Upload] = set()  # neither complete nor erased
        self._waiters = Waiters()

    async def upload(
        self, file: files.Source, name: str | None, kind: str | None, caller: Caller
    ) -> Attachment:
        author = self._context.me.signing_keys.public_key
        feed = self._open_feed(Encryption.create_shared_key(), author)
        async with self._turn("upload", caller):
            with files.open_source(file) as source:
                name = files.name_of(source) if name is None else name
                kind = (mimetypes.guess_type(name)[0] or "") if kind is None else kind
                async with self._uploading(feed) as upload:
                    digest = await _send_file(source, upload, caller)
        return Attachment(
            version=layout.VERSION,
            name=name,
            type=kind,
            size=upload.size,
            author=author.hex(),
            key=feed.shared_key.hex(),
            sha256=digest,
        )

    async def download(self, given: object, to: files.Target, caller: Caller) -> None:
        reference = layout.read_reference(given)
        log = self._server.log
        records = Records(log, self._feed_of(reference))
        reader = Reader(log, records, read_names(layout.PART), OLDEST)
        async with self._turn("download", caller):
            with contextlib.closing(reader), files.open_target(to) as target:
                await _receive_file(reader, reference, target, caller)
                if target is not to:
                    await asyncio.to_thread(files.sync, target)

    async def remove(self, given: object, caller: Caller) -> None:
        feed = self._feed_of(layout.read_reference(given))
        if not feed.is_owner:
            text = "only its author can remove an attachment: join with the author's state or "
            raise AttachmentError(text + "identity_secret", "denied")
        await caller.wait(self._erase(feed))

    async def drain(self, timeout_s: float | None) -> None:
        """Gives the uploads that closing has ended the time to erase their parts."""
        timeout_s = CLEAN_UP_S if timeout_s is None else min(timeout_s, CLEAN_UP_S)
        if not await self._waiters.wait(lambda: not self._unfinished, timeout_s):
            logger.warning(LEFT_OVER, "the client was closed first")

    @contextlib.asynccontextmanager
    async def _turn(self, direction: str, caller: Caller) -> AsyncIterator[None]:
        """The timeout applies only while the client is offline."""
        turns = self._turns[direction]
        turn = asyncio.Event()
        turns.append(turn)
        if len(turns) <= TRANSFERS_MAX:
            turn.set()
        self._server.log.counters["attachments_waited"] += not turn.is_set()
        try:
            while not turn.is_set():
                try:
                    await caller.wait(turn.wait())
                except StalledError:
                    if not self._server.log.connection:
                        raise
            yield
        finally:
            turns.remove(turn)
            if len(turns) >= TRANSFERS_MAX:
                turns[TRANSFERS_MAX - 1].set()

    @contextlib.asynccontextmanager
    async def _uploading(self, feed: Room) -> AsyncIterator[Upload]:
        upload = Upload(self._server, feed)
        self._unfinished.add(upload)
        try:
            yield upload
        except BaseException as error:
            upload.stop()
            if not self._context.listeners.is_closed:
                erasing = self._context.tasks.start("erase", lambda: self._clean_up(upload, feed))
                if not isinstance(error, StalledError):  # the caller's time is up
                    await asyncio.wait([erasing], timeout=CLEAN_UP_S)
            raise
        upload.stop()
        self._finish(upload)

    async def _clean_up(self, upload: Upload, feed: Room) -> None:
        await upload.wait_for_responses()
        try:
            if upload.has_left_parts:
                await self._erase(feed)
        except HistoryError as error:
            logger.warning(LEFT_OVER, error)
        self._finish(upload)

    def _finish(self, upload: Upload) -> None:
        self._unfinished.remove(upload)
        self._waiters.check()

    async def _erase(self, feed: Room) -> None:
        archive = Archive(self._server.log, feed)
        end = await archive.back(None, 0)
        await archive.erase(end.cursor)

    def _feed_of(self, reference: Attachment) -> Room:
        return self._open_feed(bytes.fromhex(reference["key"]), bytes.fromhex(reference["author"]))

    def _open_feed(self, key: bytes, author: bytes) -> Room:
        me = self._context.me
        is_ours = author == me.signing_keys.public_key
        rule = Rule(WRITER, author, me.signing_keys if is_ours else None)
        return Room(me, key, Listeners(self._context.runner), Restrictions(rule, False))


async def _send_file(source: IO[bytes], upload: Upload, caller: Caller) -> str:
    """Returns the digest. An empty file has one empty part, so that its removal shows."""
    total_bytes = files.measure_rest(source)
    digest = sha256()
    has_ended = False
    while not has_ended:
        parts = max(1, upload.free_parts) if total_bytes else 1  # a stream may be slow
        reading = asyncio.to_thread(source.read, parts * layout.PART_BYTES)
        content = await caller.waits.run(reading, None)
        digest.update(content)
        has_ended = not content
        for at in range(0, len(content), layout.PART_BYTES):
            upload.add(content[at : at + layout.PART_BYTES])
        if not upload.size:
            upload.add(b"")
        while upload.free_parts < 1 or (has_ended and not upload.is_stored):
            await caller.wait(upload.wait_for_progress())
        await caller.report(upload.stored_bytes, upload.size if has_ended else total_bytes)
    return digest.hexdigest()


async def _receive_file(
    reader: Reader, reference: Attachment, target: IO[bytes], caller: Caller
) -> None:
    digest = sha256()
    size = 0
    while True:
        batch = await caller.wait(reader.take())
        for event in batch.events:
            offset, content = layout.read_part(event.data)
            if offset < size:  # the upload has repeated it
                continue
            if offset > size:
                raise layout.gone()
            size += len(content)
            digest.update(content)
            is_last = size >= reference["size"]
            if is_last and (size, digest.hexdigest()) != (reference["size"], reference["sha256"]):
                raise layout.damaged()
            await asyncio.to_thread(files.write_all, target, content)
            await caller.report(size, reference["size"])
            if is_last:
                return
        if batch.is_end:
            raise layout.gone()
