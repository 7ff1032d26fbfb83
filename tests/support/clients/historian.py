"""The operations of web/tests/historian.js for the Python client, on stdin and stdout."""

import asyncio
import json
import sys
import traceback
from collections import defaultdict

from srpnode import DeliveryError, Encryption, HistoryError, StalledError, network
from tests.support.base.waiting import DEADLINE_S

ERRORS = []


def label(message):
    return message.decode().rstrip()


class Member:
    async def join(self, entries, application, key, url=None, **how):
        self.net = await network(
            cluster_id=Encryption.create_cluster_id(application),
            peers=url or entries,
            state=how.get("state"),
        )
        shared_key = Encryption.create_shared_key(key)
        self.room = await self.net.subcluster(shared_key, latest=how.get("latest"))
        self.events = []
        if how.get("iterate"):
            self.iterator = self.room.events("said")
        else:
            self.room.on("said", lambda message: self.events.append(label(message)))
        for name in ("#synced", "#gap"):
            self.room.on(name, lambda _, name=name: self.events.append(name))

    async def emit(self, texts, size=0):
        for text in texts:
            await self.room.emit("said", text.ljust(size))

    async def flush(self, timeout=DEADLINE_S):
        try:
            await self.room.flush(timeout)
        except DeliveryError as error:
            return error.undelivered[0].error.code
        except StalledError:
            return "StalledError"
        return ""

    async def snapshot(self, text, replaces, size=0, partial=False, wait=True):
        """Returns the error code. Without `wait`, it returns once the outbox has the snapshot."""
        call = self.room.snapshot("said", text.ljust(size), replaces=replaces, partial=partial)
        try:
            await asyncio.wait_for(call, None if wait else 0.1)
        except HistoryError as error:
            return error.code
        except TimeoutError:
            pass
        return ""

    async def cursors(self):
        return [message.cursor for message in self.room.history()]

    async def take(self, count):
        return [label(await anext(self.iterator)) for _ in range(count)]

    async def older(self, count):
        return [label(message) for message in await self.room.older(count)]

    async def heard(self):
        return self.events

    async def status(self):
        return {
            "has_history": self.room.has_history,
            "synced": self.room.synced,
            "gossip_skipped": self.net.counters().get("gossip_skipped", 0),
        }

    async def origins(self):
        return [[m.verified, list(m.author), list(m.parent or b"")] for m in self.room.history()]

    async def close(self):
        await self.net.close(0)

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
        except Exception:
            response["error"] = traceback.format_exc()
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    asyncio.run(serve())
