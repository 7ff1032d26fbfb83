"""Clients that a test drives through stdin and stdout. member.mjs has the same operations."""

import asyncio
import json
import os
import sys
import traceback
from collections import defaultdict

from srpnode import Encryption, NetworkError, network

ERRORS = []


def name_of(error):
    return getattr(error, "code", None) or type(error).__name__


class Member:
    """An operation that raises a NetworkError returns the error's code, or else its class."""

    async def start(self, application, **options):
        self.seen = defaultdict(list)
        self.net = await network(cluster_id=Encryption.create_cluster_id(application), **options)
        self.net.on("#undelivered", self._note_undelivered)

    async def join(self, key, role="", owner="", is_owner=False, latest=None):
        keys = Encryption.create_key_pair(owner)
        known = keys if is_owner else keys.public_key
        if role == "reader":
            self.room = await self.net.inbox(known)
        else:
            options = {"writer": known} if role else {"latest": latest}
            self.room = await self.net.subcluster(Encryption.create_shared_key(key), **options)
        self.room.on("said", self._note_message)
        self.room.on("#gap", lambda _: self.seen["events"].append("#gap"))
        self.room.on("#error", lambda error: self.seen["errors"].append(name_of(error)))

    def _note_message(self, message):
        text = message.decode().rstrip()
        self.seen["events"].append(text)
        self.seen["cursors"].append(message.cursor)
        if message.author:
            self.seen["authors"].append([text, message.author.hex()])

    def _note_undelivered(self, lost):
        self.seen["undelivered"].append(lost.value.decode().rstrip())

    async def look(self, what):
        return self.seen[what]

    async def status(self):
        return {"synced": self.room.synced, "peers": len(self.room.peers)}

    async def identity(self):
        return [self.net.peer_id, self.net.public_key.hex()]

    async def ready(self, timeout):
        await self.net.ready(timeout)

    async def emit(self, text, size=0, ttl=None):
        await self.room.emit("said", text.ljust(size), ttl_s=ttl)

    async def whisper(self, text):
        (peer,) = self.room.peers.values()
        await peer.emit("said", text)

    async def flush(self, timeout):
        await self.net.flush(timeout)

    async def explain_stall(self, timeout):
        try:
            await self.net.flush(timeout)
        except NetworkError as error:
            return str(error)
        return ""

    async def snapshot(self, text, replaces):
        await self.room.snapshot("said", text, replaces=replaces)

    async def older(self):
        return [message.decode() for message in await self.room.older()]

    async def erase(self):
        await self.room.erase()

    async def close(self):
        if hasattr(self, "net"):
            await self.net.close(0)

    async def pid(self):
        return os.getpid()

    async def errors(self):
        return ERRORS


async def serve():
    asyncio.get_running_loop().set_exception_handler(lambda _, context: ERRORS.append(str(context)))
    members = defaultdict(Member)
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        response = {"id": request.pop("id")}
        operation = getattr(members[request.pop("member", "")], request.pop("op"))
        try:
            response["result"] = await operation(**request)
        except NetworkError as error:
            response["result"] = name_of(error)
        except Exception:
            response["error"] = traceback.format_exc()
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    asyncio.run(serve())
