"""A bare client of the log's protocol, for tests and benchmarks of the service alone."""

import asyncio
import itertools
import os

from srpnode.core import codec, logwire, tokens
from srpnode.core.logwire import PART_BYTES, LogError
from srpnode.peer.crypto import Encryption, sign_whole

EVENT = bytes(range(32))


class Client:
    @classmethod
    async def connect(cls, session, url, application, host="127.0.0.1", **options):
        self, token = cls(), options.pop("token", None)
        self.cluster, self.host = Encryption.create_cluster_id(application), host
        self.socket = await session.ws_connect(
            f"{url}/srp/log", protocols=[logwire.SUBPROTOCOL], **options
        )
        greeting = logwire.decode(await self.socket.receive_bytes())
        self.nonce = bytes.fromhex(greeting.header["nonce"])
        self._ids, self._pending, self._followed = itertools.count(1), {}, {}
        self.reader = asyncio.create_task(self._read())
        context = tokens.log_context(self.nonce, self.cluster, host)
        access = token and {"claims": token.claims, "proof": token.prove(context).hex()}
        hello = await self.ask("hello", cluster=self.cluster.hex(), host=host, access=access)
        self.terms = hello.header
        return self

    async def ask(self, op, body=b"", **keys):
        request_id = self.last_id = next(self._ids)
        response = self._pending[request_id] = asyncio.Future()
        await self.socket.send_bytes(logwire.encode(request_id, {"op": op, **keys}, body))
        return _check(await response)

    async def send(self, op, **keys):
        """Sends a request and ignores its response."""
        await self.socket.send_bytes(logwire.encode(next(self._ids), {"op": op, **keys}))

    async def follow(self, **keys):
        request_id = next(self._ids)
        pages = self._followed[request_id] = Pages()
        await self.socket.send_bytes(logwire.encode(request_id, {"op": "follow", **keys}))
        return pages

    def pause(self):
        """Leaves the socket unread. aiohttp has no public way to do that."""
        self.socket._writer.transport.pause_reading()

    def resume(self):
        self.socket._writer.transport.resume_reading()

    def prove(self, room_id, keys):
        challenge = logwire.room_challenge(self.nonce, self.cluster, room_id, self.host)
        return sign_whole(challenge, keys.private_key).hex()

    async def open(self, name="room"):
        keys = Encryption.create_key_pair(name)
        room = OpenRoom(self, keys.public_key)
        await room.ask("open", proof=self.prove(room.id, keys))
        return room

    async def open_owned(self, role, owner, name="room", signer=None):
        """`signer` makes the owner's proof."""
        keys = Encryption.create_key_pair(name)
        room = OpenRoom(self, logwire.owned_room_id(role, owner, keys.public_key))
        header = {"role": role, "owner": owner.hex(), "key": keys.public_key.hex()}
        if signer:
            challenge = logwire.room_challenge(self.nonce, self.cluster, room.id, self.host)
            proof = sign_whole(logwire.owner_challenge(challenge), signer.private_key)
            header["owner_proof"] = proof.hex()
        await room.ask("open", proof=self.prove(room.id, keys), **header)
        return room

    async def _read(self):
        async for message in self.socket:
            frame = logwire.decode(message.data)
            if pages := self._followed.get(frame.request_id):
                pages.frames.put_nowait((frame, len(message.data)))
            if (response := self._pending.pop(frame.request_id, None)) and not response.done():
                response.set_result(frame)
        for response in self._pending.values():
            if not response.done():
                response.set_result(None)
        for pages in self._followed.values():
            pages.frames.put_nowait((None, 0))


def _check(frame):
    if frame is None:
        raise ConnectionError("the service closed the connection")
    if "error" in frame.header:
        error = LogError(frame.header["error"], frame.header["message"])
        error.header = frame.header
        raise error
    return frame


class Pages:
    """The responses to one `follow`."""

    def __init__(self):
        self.frames = asyncio.Queue()
        self.taken_bytes = 0

    async def take(self):
        frame, size = await self.frames.get()
        self.taken_bytes += size
        return _check(frame)

    async def records(self, count):
        """The bytes of at least so many further records, which have no gap."""
        records = []
        while len(records) < count:
            frame = await self.take()
            assert not frame.header["gap"]
            records += [each.data for each in logwire.read_page(frame)]
        return records


class OpenRoom:
    def __init__(self, client, room_id):
        self.client, self.id = client, room_id

    def ask(self, op, body=b"", **keys):
        return self.client.ask(op, body, room=self.id.hex(), **keys)

    def follow(self, credit=logwire.CREDIT_BYTES_MAX, **keys):
        return self.client.follow(room=self.id.hex(), credit=credit, **keys)

    def make(self, size=500, event=EVENT):
        """A record of valid packets around random bytes, which a server cannot tell from a seal."""
        fields = {"cluster_id": self.client.cluster, "subcluster_id": self.id, "usr1": event}
        messages = (os.urandom(min(1024, size - start)) for start in range(0, size, 1024))
        return logwire.join_record(
            codec.encode(codec.PUBLISH, packet_id=os.urandom(32), message=message, **fields)
            for message in messages
        )

    async def append(self, record, **keys):
        for offset in range(0, len(record), PART_BYTES):
            part = record[offset : offset + PART_BYTES]
            response = await self.ask("append", part, size=len(record), offset=offset, **keys)
        return response.header["cursor"]

    async def fill(self, count):
        """Appends records, 100 at a time. Returns them and their cursors."""
        records, cursors = [self.make() for _ in range(count)], []
        for start in range(0, count, 100):
            cursors += await asyncio.gather(*map(self.append, records[start : start + 100]))
        return records, cursors

    async def page(self, op="read", **keys):
        """The header of a page, with the records' bytes as "data"."""
        frame = await self.ask(op, **keys)
        data = [each.data or await self._fetch(each) for each in logwire.read_page(frame)]
        return {**frame.header, "data": data}

    async def wait(self, **keys):
        """The first page of a `follow`, which has no credit for a second one."""
        return await self.page("follow", credit=1, **keys)

    async def read_all(self, after=None):
        records, page = [], {"more": True, "cursor": after}
        while page["more"]:
            page = await self.page(after=page["cursor"])
            assert not page["gap"]
            records += page["data"]
        return records

    async def _fetch(self, listed):
        offsets = range(0, listed.size, PART_BYTES)
        parts = [await self.ask("fetch", cursor=listed.cursor, offset=at) for at in offsets]
        return b"".join(part.body for part in parts)
