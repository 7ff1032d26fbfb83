"""For bench/crowd.py: pupils.py URL APPLICATION SECRET COUNT PAUSE_S. Members in one process."""

import asyncio
import sys

import srpnode


async def enter(*where: str) -> srpnode.Room:
    room = await srpnode.join(*where)
    members: list[srpnode.Member] = []
    heard: list[object] = []

    def note_members(current: list[srpnode.Member]) -> None:
        members[:] = current

    room.on_members(note_members)
    room.on_broadcast("task", lambda sent: heard.append(sent.data))
    room.handle("report", lambda call: [len(members), call.data in heard])
    return room


async def main(url: str, application: str, secret: str, count: str, pause_s: str) -> None:
    entering = []
    for _ in range(int(count)):
        entering.append(asyncio.create_task(enter(url, application, secret)))
        await asyncio.sleep(float(pause_s))
    await asyncio.gather(*entering)
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
