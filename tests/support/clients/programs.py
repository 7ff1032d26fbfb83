"""The programs of tests/policy/finishing.json. web/tests/programs.js has the same for srpnode.js.

As a script, this file makes one run in a real process.
"""

import asyncio
import contextlib
import json
import os
import signal
import sys

from srpnode import Encryption, network

BATCH = 500


class DatabaseError(Exception):
    pass


def parse_numbers(text):
    """The numbers of a text such as "0-2 5"."""
    ranges = [[int(end) for end in word.split("-")] for word in text.split()]
    return [number for ends in ranges for number in range(ends[0], ends[-1] + 1)]


class Programs:
    """`stage` has note(number), publish(count) and kill(). `run` is an entry of the vectors."""

    def __init__(self, net, room, run, stage):
        self.net = net
        self.room = room
        self.run = run
        self.stage = stage
        self.fails = set(parse_numbers(run.get("fails", "")))
        self.lasts_s = run.get("lasts_s", 8)

    async def perform(self):
        try:
            return await getattr(self, self.run["program"])()
        finally:
            await self.net.close()

    def store(self, message):
        if int(message) in self.fails:
            if self.run.get("fails_once"):
                self.fails.clear()
            raise DatabaseError(f"cannot store {int(message)}")
        self.stage.note(int(message))

    async def work(self, message):
        await asyncio.sleep(self.run.get("work_ms", 5) / 1000)
        self.store(message)

    async def consume(self):
        async for message in self.room.events("news"):
            await self.work(message)

    async def close_after(self, waiting):
        await waiting
        await self.net.close(self.run.get("timeout_s", 30))

    async def synced(self):
        if not self.room.synced:
            await self.room.once("#synced")

    # --- workers ---

    async def callback(self):
        self.room.on("news", self.work)
        await self.synced()

    async def serving_callback(self):
        self.room.on("news", self.work)
        await asyncio.sleep(self.lasts_s)

    async def loop(self):
        self.closing = asyncio.create_task(self.close_after(asyncio.sleep(self.lasts_s)))
        await self.consume()

    async def loop_until_synced(self):
        self.closing = asyncio.create_task(self.close_after(self.synced()))
        if "timeout_s" in self.run:  # the process ends when close() has
            self.consuming = asyncio.create_task(self.consume())
            await self.closing
        else:
            await self.consume()

    async def restarting_loop(self):
        async def publish_live():
            await self.synced()
            await self.stage.publish(self.run.get("live", 0))

        self.publishing = asyncio.create_task(publish_live())
        self.closing = asyncio.create_task(self.close_after(asyncio.sleep(self.lasts_s)))
        while True:
            try:
                return await self.consume()
            except DatabaseError:
                await self.stage.publish(self.run.get("meanwhile", 0))
                await asyncio.sleep(1)

    async def failing_loop(self):
        with contextlib.suppress(DatabaseError):
            await self.consume()
        await self.synced()
        await asyncio.sleep(self.lasts_s)

    async def close_after_failure(self):
        with contextlib.suppress(DatabaseError):
            await self.consume()

    async def killed_loop(self):
        self.consuming = asyncio.create_task(self.consume())
        await asyncio.sleep(self.lasts_s)
        await self.stage.kill()

    async def batch(self):
        rows, written = [], asyncio.Event()

        async def add(message):
            rows.append(message)
            if len(rows) == BATCH:
                for row in rows:
                    self.store(row)
                written.set()
            await written.wait()

        self.room.on("news", add)
        await asyncio.wait_for(written.wait(), 30)

    async def stuck_callback(self):
        async def record(message):
            if int(message) == 1:
                await asyncio.Event().wait()
            self.store(message)

        self.room.on("news", record)
        await self.synced()
        if "kill_s" in self.run:
            await self.room.emit("news", "99")
            self.closing = asyncio.create_task(self.net.close())
            await asyncio.sleep(self.run["kill_s"])
            await self.stage.kill()

    # --- inboxes: the result is the position of the first letter that is kept ---

    async def erase(self):
        cursor = await self.room.erase()
        return cursor and int(cursor.split("-")[0])

    async def read_letters(self):
        self.room.on("news", self.store)
        return await self.erase()

    async def read_one_letter(self):
        await self.close_after_break()
        await asyncio.sleep(0.1)
        return await self.erase()

    async def pass_letter(self):
        self.room.on("news", self.store)
        await self.room.erase(await self.room.erase())
        await asyncio.sleep(5)
        return await self.erase()

    # --- one event in each run ---

    async def close_in_loop(self):
        async for message in self.room.events("news"):
            await self.work(message)
            await self.net.close()

    async def close_after_break(self):
        async for message in self.room.events("news"):
            await self.work(message)
            break

    async def close_after_once(self):
        await self.work(await self.room.once("news"))

    async def close_in_callback(self):
        closed = asyncio.Event()

        async def take(message):
            self.store(message)
            try:
                await self.net.close()
            finally:
                closed.set()

        self.room.on("news", take)
        await closed.wait()

    # --- listeners that go on during or after close() ---

    async def replying_loop(self):
        self.closing = asyncio.create_task(self.close_after(self.synced()))
        async for message in self.room.events("news"):
            await self.work(message)
            with contextlib.suppress(Exception):
                await self.room.emit("reply", bytes(message))

    async def read_replies(self):
        self.room.on("reply", self.store)
        await self.synced()

    async def close_and_store(self, message):
        await asyncio.sleep(0.2)
        await self.net.close()
        self.store(message)

    async def fail_after_close_in_loop(self):
        async for message in self.room.events("news"):
            await self.close_and_store(message)

    async def fail_after_close_in_callback(self):
        self.room.on("news", self.close_and_store)
        await asyncio.sleep(self.lasts_s)
        raise DatabaseError("cannot store")  # as the callback's error does in Node.js

    async def fail_later(self):
        await getattr(self, self.run["first"])()
        raise DatabaseError("cannot store a summary")

    async def kill_after_close(self):
        async for message in self.room.events("news"):
            await self.close_and_store(message)
            await self.stage.kill()

    # --- listeners that miss events ---

    async def late_callback(self):
        await self.synced()
        self.room.on("news", self.store)
        if self.run.get("reads_history"):
            for message in self.room.history("news"):
                self.store(message)

    # --- applications that are no workers ---

    async def publish(self):
        """The result is the number of events that it had to read."""
        await self.synced()
        count = len(self.room.history("news"))
        await self.room.emit("other", "")
        await self.room.flush()
        return count

    async def history(self):
        await self.synced()
        self.room.history()

    async def history_of_rooms(self):
        rooms = [await self.stage.join(number) for number in range(self.run["rooms"])]
        while not all(room.synced for room in rooms):
            await asyncio.sleep(0.2)
        return min(len(room.history()) for room in rooms)

    async def remove_callback(self):
        def take(message):
            self.room.off("news", take)
            self.store(message)

        self.room.on("news", take)
        await self.synced()

    async def leave_loop(self):
        await self.close_after_break()
        await self.synced()

    async def next_live(self):
        await self.synced()
        for _ in range(2):
            self.publishing = asyncio.create_task(self.stage.publish(1))
            async for message in self.room.events("news"):
                self.store(message)
                await self.publishing
                await self.stage.publish(1)  # it waits for this loop, which does not want it
                await asyncio.sleep(1)
                break
            await self.stage.publish(1)  # no loop is there
            await asyncio.sleep(1)


class Process:
    """The stage of a real process, which prints what tests/compat/test_finishing.py checks."""

    def __init__(self, case, run, name, url, state, count):
        self.case, self.run, self.name, self.count = case, run, name, count
        self.options = {"cluster_id": Encryption.create_cluster_id("chat"), "peers": url}
        self.options["timeout_s"] = 120
        self.state = state if run.get("state", True) else None
        self.writer = None

    async def join(self, number=0, net=None):
        how = {"ordered": True} if self.case.get("ordered") and not net else {}
        if self.case.get("inbox"):
            return await self.net.inbox(Encryption.create_key_pair(self.name), **how)
        key = Encryption.create_shared_key(f"{self.name} {number}")
        return await (net or self.net).subcluster(key, **how)

    def note(self, number):
        print(json.dumps({"handled": number}), flush=True)

    async def publish(self, count):
        if count and not self.writer:
            self.writer = await self.join(net=await network(**self.options))
        for _ in range(count):
            number = self.count
            self.count += 1  # before any wait, because two tasks may publish
            await self.writer.emit("news", str(number))
            await self.writer.flush()

    async def kill(self):
        os.kill(os.getpid(), signal.SIGKILL)

    async def main(self):
        self.net = await network(**self.options, state=self.state)
        result = await Programs(self.net, await self.join(), self.run, self).perform()
        print(json.dumps({"result": result}), flush=True)


if __name__ == "__main__":
    asyncio.run(Process(**json.loads(sys.argv[1])).main())
