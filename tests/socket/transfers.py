"""Measures a file or a photo on a given line, and the chat beside it."""

from dataclasses import dataclass

from tests.socket.conversations import HOME, SCRIPT, list_noted
from tests.socket.scenes import list_codes, play

KBIT, MBIT = 1000, 1_000_000
DEEP_MS = 30_000
PART_BYTES = 1024
FILE = "sent(partner.emit('told', payload))"
PHOTO = "sent(room.emit('told', payload))"
EACH = "[...room.peers.values()].map(each => sent(each.emit('told', payload)))"
TO_ALL = f"Promise.all({EACH})"
TO_FIRST = f"Promise.any({EACH})"  # ends with the first confirmation
# As on a radio, each datagram takes up to 100 ms longer, and none overtakes another.
JITTER = """{
  const send = device.send.bind(device)
  let leavesMs = 0
  device.send = (...datagram) => {
    leavesMs = Math.max(leavesMs + 0.001, device.clock.ms + 100 * Math.random())
    device.clock.at(leavesMs, () => send(...datagram))
  }
}"""
# The sender emits a line of chat every 0.7 s, until the payload is confirmed.
TRANSFER = """
let [parts, lists] = [0, 0]
peer.on('#send', ({{ type, usr1, message }}) => {{
  parts += message?.length === 1024
  lists += type === 7 && usr1[0] === 9
}})
room.on('chat', sentMs => note(['chat', Date.now() - Number(String(sentMs))]))
at({start_s} - 1, () => {{ {line} }})
at({start_s}, async () => {{
  const [payload, startMs, startBytes] = ['x'.repeat({size}), Date.now(), device.offeredBytes]
  const chat = {chats} && setInterval(() => room.emit('chat', `${{Date.now()}}`), 700)
  await {send}
  note(['sent', (Date.now() - startMs) / 1000, device.offeredBytes - startBytes, parts, lists])
  clearInterval(chat)
}})
"""


@dataclass
class Transfer:
    seconds: float
    sent_bytes: int
    parts: int  # with their repeats
    lists: int
    chat_ms: list[float]  # the delay of each line


def limit(bits_per_second, queue_ms):
    return f"device.limitRate({bits_per_second}, {queue_ms})"


def transfer(model, send, size, line="", *, chats=False, start_s=10, habit="", **changes):
    """The first member sends on `line`. The second one must get the payload."""
    fields = {"send": send, "size": size, "line": line, "start_s": start_s}
    script = SCRIPT + TRANSFER.format(chats=int(chats), **fields) + habit
    run = play(model, script, **{"members": [HOME] * 2, "is_idle": True} | changes)

    sender, receiver, *_ = run.journals
    assert (list_codes(run)[0], run.errors) == ([], [])
    ((*figures, _),) = list_noted(sender, "sent")
    assert size in [length for _, length, _ in list_noted(receiver, "heard")]
    return Transfer(*figures, [ms for ms, _ in list_noted(receiver, "chat")])
