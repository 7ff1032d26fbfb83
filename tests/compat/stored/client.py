"""An application with stored state, for any release: client.py STEP ARGUMENTS-AS-JSON

client.mjs has the same steps.
"""

import asyncio
import contextlib
import json
import sys
import time

import srpnode

DEADLINE_S = 240  # as in tests/support/base/waiting.py, which a release cannot import
LINGER_S = 3
KEY = bytes([7] * 32)
SECRET = "the secret of the stored room"
OWNER = srpnode.Encryption.create_key_pair("owner")


@contextlib.asynccontextmanager
async def member(options):
    net = await srpnode.network(cluster_id=KEY, **options)
    try:
        yield net, await net.subcluster(KEY)
    finally:
        await net.close(0)


async def queue(sender, text):
    """Leaves an event in the outbox of a peer that is offline."""
    async with member(sender) as (_, room):
        await room.emit("news", text)
        return room.history()[-1].clock


async def deliver(sender, reader, count):
    """Runs until the reader's history has `count` events."""
    delivered = []
    async with member(reader) as (reading, room):
        room.on("news", lambda message: delivered.append(message.decode()))
        await reading.ready(DEADLINE_S)
        async with member(sender) as (sending, _):
            while len(room.history()) < count or not room.peers:
                await asyncio.sleep(0.05)
            await sending.flush(DEADLINE_S)
            await reading.close(0)  # while it still knows the sender
            return {
                "identities": [[net.peer_id, net.public_key.hex()] for net in (sending, reading)],
                "history": [[m.decode(), m.clock, m.author.hex()] for m in room.history()],
                "delivered": delivered,
            }


async def write(sender, texts):
    async with member(sender) as (_, room):
        for text in texts:
            await room.emit("news", text)
        await room.flush(DEADLINE_S)


async def read(reader):
    """Commits the outbox. Returns the events and gaps up to the end of the room's history."""
    delivered = []
    async with member(reader) as (_, room):
        room.on("news", lambda message: delivered.append(message.decode()))
        room.on("#gap", lambda _: delivered.append("#gap"))
        while not room.synced:
            await asyncio.sleep(0.05)
        await room.flush(DEADLINE_S)
    return delivered


async def join(net, name):
    """The owner reads `inbox`, and others write to it as `letterbox`."""
    if name == "inbox":
        return await net.inbox(OWNER)
    if name == "letterbox":
        return await net.inbox(OWNER.public_key)
    key = srpnode.Encryption.create_shared_key(name)
    if name in ("feed", "photo"):
        return await net.subcluster(key, writer=OWNER)
    return await net.subcluster(key, presence=name == "week")  # that room has no history


class Visit:
    """A room without presence. Its methods are the actions of a plan."""

    def __init__(self, room):
        self.room = room
        self.delivered = []
        self.cursor = None
        room.on("news", self._receive)
        room.on("#gap", lambda _: self.delivered.append("#gap"))
        room.on("#warning", self._note_warning)

    def _note_warning(self, warning):
        if warning.code == "events_missed":
            self.delivered.append("#events_missed")

    def _receive(self, message):
        text = message.decode().rstrip()
        self.delivered.append(text if message.verified else f"unverified {text}")
        self.cursor = message.cursor

    async def read(self):
        while not self.room.synced:
            await asyncio.sleep(0.05)

    async def receive(self, count):
        """Waits for `count` events, and then long enough to notice further ones."""
        while len(self.delivered) < count:
            await asyncio.sleep(0.05)
        await asyncio.sleep(LINGER_S)

    async def stall(self, text, count):
        """Receives `count` events, and never finishes the one with this text."""

        async def handle(message):
            if message.decode() == text:
                await asyncio.Future()

        self.room.on("news", handle)
        while len(self.delivered) < count:
            await asyncio.sleep(0.05)

    async def emit(self, text, size=0):
        await self.room.emit("news", text.ljust(size))

    async def flush(self):
        await self.room.flush(DEADLINE_S)

    async def erase(self):
        await self.room.erase(self.cursor)

    async def snapshot(self, text, cursor=None):
        """Returns once the outbox has it."""
        call = self.room.snapshot("news", text, replaces=cursor or self.cursor)
        self._pending = asyncio.gather(call, return_exceptions=True)
        while text.encode() not in self.room.history():
            await asyncio.sleep(0.05)


async def follow(client, plan):
    """Takes each [room, action, argument...] in turn. Returns what the rooms have delivered."""
    visits = {}
    net = await srpnode.network(cluster_id=srpnode.Encryption.create_cluster_id("rooms"), **client)
    for name, action, *arguments in plan:
        if name not in visits:
            visits[name] = Visit(await join(net, name))
        await getattr(visits[name], action)(*arguments)
    await net.close(0)
    return {
        "delivered": {name: visit.delivered for name, visit in visits.items()},
        "cursors": {name: visit.cursor for name, visit in visits.items()},
    }


async def work(server, state, send=(), queue=(), upload=None, consume=False):
    """Uses join(). Returns the client's ID and what it has consumed, with files as their text."""
    room = await srpnode.join(server, "rooms", SECRET, state=state)
    handled = []

    async def handle(event):
        data = await room.download(event.data) if event.name == "file" else event.data
        handled.append({event.name: data.decode()} if isinstance(data, bytes) else data)

    for data in send:
        await room.send("job", data)
    if upload:
        await room.send("bytes", b"raw")
        await room.send("file", await room.upload(upload.encode()))
    for data in queue:
        await room.queue("job", data)
    if consume:
        await room.flush(timeout_s=DEADLINE_S)
        await room.consume(["job", "bytes", "file"], handle, until="end")
    await room.close(0)
    return {"id": room.client.id, "handled": handled}


async def values(server, store=(), read=()):
    """Stores values as stage.values_of() describes, and returns the data of those in `read`."""
    room = await srpnode.join(server, "rooms", SECRET)
    for name, data in dict(store).items():
        if data is None:
            await room.delete_value(name)
        else:
            await room.set_value(name, data.encode() if name.startswith("bytes") else data)
    found = {}
    for name in read:
        version = await room.get_value(name)
        data = version and version.data
        found[name] = data.decode() if name.startswith("bytes") else data
    await room.close(0)
    return found


async def show(server, state, names, synced):
    """Returns the first data of each value that is from its local copy, or else from the server."""
    room = await srpnode.join(server, "rooms", SECRET, state=state, local_first=True)
    shown = {}

    def note(name, version):
        if version.synced == synced:
            shown.setdefault(name, version.data.decode() if "bytes" in name else version.data)

    for name in names:
        room.on_value(name, lambda version, name=name: note(name, version))
    while len(shown) < len(names):
        await asyncio.sleep(0.05)
    await room.close(0)
    return shown


async def idle(reader):
    async with member(reader):
        await asyncio.sleep(90)


def main(step, time_s, **arguments):
    real_ns, shift_ns = time.time_ns, time_s * 10**9 - time.time_ns()
    time.time_ns = lambda: real_ns() + shift_ns
    time.time = lambda: time.time_ns() / 1e9
    print(json.dumps(asyncio.run(globals()[step](**arguments))))


if __name__ == "__main__":
    main(sys.argv[1], **json.loads(sys.argv[2]))
