"""A list in place of a server's archive, for tests of the core that need no SQLite.

It saves packets only in commit(), so a test decides how slow the disk is.
"""

from functools import partial

from srpnode.archive import cores
from srpnode.archive.cores import Arrival, Core
from srpnode.core import codec
from tests.support.core.world import World, named, only

LIST, STATES = b"\x09", b"\x0a"
LACKING, WITHHELD, CONFIRMED = 1, 2, 3
STATE_AT, ITEM_BYTES = 6, 7
FROM_MEMORY = (1).to_bytes(8)  # as a cursor
WITH_TIMES = b"\x08"
TIMES_BYTES = 12


def run_command(node, kind, data):
    answer = bytearray(data)
    return node.run_command(kind, answer), bytes(answer)


def core_of(node):
    """A node as an archive sees it."""
    return Core(partial(run_command, node))


class Shelf:
    """`packets` has the arrival time, the payer and the datagram of each packet ID."""

    def __init__(self, read_time_s):
        self.read_time_s = read_time_s
        self._began_s = read_time_s()
        self._short_ids = set()
        self.packets = {}
        self.cores = []
        self.questions = []  # that answer() has taken, and left unanswered

    def start(self, *nodes):
        """Gives new nodes the saved packets."""
        now_s, is_restart = self.read_time_s(), bool(self.cores)
        saved = [Arrival(now_s - at_s, payer, data) for at_s, payer, data in self.packets.values()]
        self.cores = [core_of(node) for node in nodes]
        for core in self.cores:
            core.restore(saved, is_news=False)
            core.attach(now_s - self._began_s, is_complete=is_restart)

    def commit(self, commands=10_000):
        """Saves the oldest packets of the backlog. Each command brings 64 kB of them."""
        for core in self.cores:
            arrivals, place, _ = core.export(commands)
            self.add(arrivals)
            core.note_saved(place)

    def add(self, arrivals):
        for age_s, payer, data in arrivals:
            packet_id = codec.decode(data)["packet_id"]
            self.packets.setdefault(packet_id, (self.read_time_s() - age_s, payer, data))
            self._short_ids.add(packet_id[:STATE_AT])

    def answer(self):
        """Confirms the saved packets in lists, and sends readers of pages to the cache."""
        for core in self.cores:
            while questions := list(core.take_questions()):
                for question in questions:
                    if question.kind == cores.STATES:
                        states = self._confirm(question.data)
                        core.send(question.peer, [(cores.OUTBOX_STATES, states)])
                    elif question.kind == cores.PAGE:
                        core.send(question.peer, [(cores.LISTING, _send_to_memory(question.data))])
                    else:
                        self.questions.append(question)

    def _confirm(self, items):
        items = bytearray(items)
        for at in range(0, len(items), ITEM_BYTES):
            if bytes(items[at : at + STATE_AT]) in self._short_ids:
                items[at + STATE_AT] = CONFIRMED
        return bytes(items)


def _send_to_memory(request):
    frame = codec.decode(request)
    times = bytes(TIMES_BYTES if frame["usr1"] == WITH_TIMES else 0)
    return frame["message"][:8] + FROM_MEMORY + b"\1\0" + times


class Shelved(World):
    """A World with a shelf. Pass that of an earlier one to restart it."""

    def __init__(self, shelf=None, **settings):
        super().__init__(**settings)
        self.shelf = shelf or Shelf(self._read_time_s)
        self.shelf.read_time_s = self._read_time_s
        self.shelf.start(self.node)
        (self.core,) = self.shelf.cores

    def _read_time_s(self):
        return self.mono_us // 1_000_000

    def ask_states(self, peer, packet_ids):
        """Sends the list of an outbox. Returns the states in the response, or None without one."""
        items = b"".join(each[:STATE_AT] + b"\0" for each in packet_ids)
        request = codec.encode(codec.SYNC, usr1=LIST, message=items, packet_id=named("list"))
        sent = self.send(self.prove(peer), request)
        self.shelf.answer()
        for response in only(sent + self.take(), codec.SYNC):
            message = response.frame["message"]
            assert (response.frame["usr1"], len(message)) == (STATES, len(items))
            assert all(message[at::ITEM_BYTES] == items[at::ITEM_BYTES] for at in range(STATE_AT))
            return list(message[STATE_AT::ITEM_BYTES])
        return None
