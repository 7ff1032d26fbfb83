"""Five clients of join() that read and change one value until they are closed or killed.

Each makes several calls at once, which it may merge. The last client only reads, so that no stalled
change of its own holds up its reads. Each version is a unique text, and linearizability.py checks
the reports. Three clients also share a list of jobs, whose data returns to an earlier state.

It takes the requests of writers.py on standard input. caller.mjs is for Node.js.
"""

import asyncio
import itertools
import json
import random
import sys
import time

from srpnode import ClosedError, NotAcceptedError, StalledError, UnknownOutcomeError, join

MEMBERS = 5
AT_ONCE_MAX = 4
PAUSE_MAX_S = 2
STAGGER_S = 0, 0, 0.02  # between two calls, so that some find a write in flight
TIMEOUTS_S = 0.7, 30, 30  # the short one ends within a stalled commit
READS = "get", "keep"
KINDS = *READS, "set", *["update"] * 7


def say(event, *facts):
    print(json.dumps({"event": event, "client": "", "facts": ["one", *facts]}), flush=True)


class Caller:
    async def start(self, run, peers, state, strict):
        self.is_calling = True
        self.numbers = itertools.count()
        self.rooms = await asyncio.gather(
            *(
                join(peers[at % len(peers)], "chat", "one", public=True, state=f"{state}-{at}")
                for at in range(MEMBERS)
            )
        )
        self.rooms[0].on_value("door", lambda value: say("seen", value and value.data))
        self.calling = asyncio.gather(
            *(
                self.keep_calling(room, f"{run} {at}", KINDS if at < MEMBERS - 1 else READS)
                for at, room in enumerate(self.rooms)
            ),
            self.keep_working(run, *self.rooms[:3]),
        )

    async def keep_calling(self, room, member, kinds):
        while self.is_calling:
            async with asyncio.TaskGroup() as calls:
                for kind in random.choices(kinds, k=random.randint(1, AT_ONCE_MAX)):
                    calls.create_task(self.call(room, member, kind))
                    if stagger_s := random.choice(STAGGER_S):
                        await asyncio.sleep(stagger_s)
            await asyncio.sleep(random.uniform(0, PAUSE_MAX_S))

    async def keep_working(self, run, producer, *workers):
        while self.is_calling:
            await self.change_jobs(producer, added=f"{run} {next(self.numbers)}")
            await asyncio.gather(*map(self.change_jobs, workers))
            await asyncio.sleep(random.uniform(0, PAUSE_MAX_S))

    async def change_jobs(self, room, added=None):
        """Adds a job, or else takes one. It reports the job that each run has taken."""
        taken = []

        def update(jobs):
            jobs = jobs or []
            taken.append(jobs.pop(0) if jobs and not added else None)
            return [*jobs, added] if added else jobs

        try:
            await room.update_value("jobs", update)
            say("worked", taken)
        except (ClosedError, NotAcceptedError, StalledError, UnknownOutcomeError):
            pass
        except Exception as error:
            say("problem", repr(error))

    async def call(self, room, member, kind):
        name = f"{member} {next(self.numbers)}"
        timeout_s = random.choice(TIMEOUTS_S)
        attempts = itertools.count()

        def update(old):
            if kind == "keep" and old:
                return old
            new = f"{name} {next(attempts)}"
            say("made", name, new, old)
            return new

        say("started", name, member, kind, timeout_s, time.monotonic())
        try:
            if kind == "get":
                value = await room.get_value("door", timeout_s=timeout_s)
            elif kind == "set":
                value = await room.set_value("door", name, timeout_s=timeout_s)
            else:
                value = await room.update_value("door", update, timeout_s=timeout_s)
            say("confirmed", name, time.monotonic(), value and value.data)
        except UnknownOutcomeError:
            say("unknown", name, time.monotonic())
        except (ClosedError, NotAcceptedError, StalledError):
            say("refused", name, time.monotonic())
        except Exception as error:
            say("problem", repr(error))

    async def finish(self):
        self.is_calling = False
        await self.calling

    async def describe(self):
        return [str(room.status) for room in self.rooms]

    async def close(self, timeout_s):
        self.is_calling = False
        await asyncio.gather(*(room.close(timeout_s) for room in self.rooms), self.calling)


async def serve():
    caller = Caller()
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        number = request.pop("id")
        result = await getattr(caller, request.pop("op"))(**request)
        print(json.dumps({"id": number, "result": result}), flush=True)


if __name__ == "__main__":
    asyncio.run(serve())
