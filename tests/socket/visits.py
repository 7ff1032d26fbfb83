"""A scene in which Ann emits, and Bob visits the room several times."""

from dataclasses import replace

from tests.socket.scenes import PHONE, SENDER, disrupt, list_notes, play

HOUR_S, DAY_S, FOR_GOOD_S = 3600, 86_400, 10**6
TEN = [str(number) for number in range(10)]
CONNECT = "return connect(options, entries, { token })"
EMIT_TEN = "at(8, async () => { for (let n = 0; n < 10; n++) await room.emit('line', `${n}`) })\n"
# `start` counts Bob's starts from 0, which ends at 5 s. `hear` notes [start, text] for each event.
BOB = """
const start = device.starts
const hear = (name, emitter = room) => emitter.on(name, value => note([start, String(value)]))
const after = (seconds, action) => setTimeout(action, 1000 * seconds)
const noteCaughtUp = () => caughtUp(room).then(() => note([start, 'caught up']))
peer.on('#error', error => error.code === 'events_missed' && note([start, 'notice']))
"""
COUNT_STARTS = "device.starts = (device.starts ?? -1) + 1\n"


def play_visits(model, ann, bob, starts_s=(20,), start=CONNECT, *, further=(), **changes):
    """`ann` and `bob` are their habits. Bob is away from 5 s until the first of `starts_s`.

    Each further start kills the one before it. `further` has more disruptions.
    """
    reader = replace(PHONE, start=COUNT_STARTS + start, **changes.pop("reader", {}))
    sender = replace(PHONE, **changes.pop("sender", {}))
    restarts = [disrupt("restart", 5, starts_s[0] - 5, member=1)] if starts_s else []
    restarts += [disrupt("restart", at_s, member=1) for at_s in starts_s[1:]]
    scene = {"uptime_s": 60, "is_idle": True, "length_s": max(starts_s, default=10) + 10} | changes
    habit = f"{SENDER}\nif (isSender) {{ {ann}\n}} else {{ {BOB}\n{bob}\n}}"
    return play(model, habit, members=[sender, reader], disruptions=[*restarts, *further], **scene)


def list_heard(run):
    """Bob's notes, by start."""
    heard = {}
    for start, text in list_notes(run.journals[1]):
        heard.setdefault(start, []).append(text)
    return heard
