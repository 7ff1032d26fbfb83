"""Asks a core for the records of its cache (core/cache/export.pxd).

Each function raises OperatorError if the core does not respond.
"""

from collections.abc import Callable, Iterator

from srpnode.core import node

Ask = Callable[[int, bytes], tuple[int, bytes]]  # runs a command in the core

COMMAND_BYTES = 1 << 16  # of records; the loop handles no datagram during a command
BEGINNING = bytes(node.EXPORT_PLACE_BYTES)


class Cursor:
    """Reads the packets in passes. Each has those that have arrived since the last one began."""

    def __init__(self, ask: Ask, place: bytes = BEGINNING) -> None:
        self._ask = ask
        self.place = place

    def read_pass(self) -> Iterator[bytes]:
        """Yields the rest of a pass. `place` follows the records that were yielded last."""
        while records := self._read(node.EXPORT_CACHE):
            yield records

    def _read(self, command: int) -> bytes:
        size, answer = self._ask(command, bytes(COMMAND_BYTES) + self.place)
        self.place = answer[COMMAND_BYTES:]
        return answer[:size]


class IdCursor(Cursor):
    """Reads the IDs of the packets that have left the cache."""

    def read_pass(self) -> Iterator[bytes]:
        """Ends once it has caught up, because a flood adds IDs without end."""
        while records := self._read(node.EXPORT_IDS):
            yield records
            if len(records) < COMMAND_BYTES // 2:
                return


def find_end(ask: Ask) -> bytes:
    """The place after all present packets."""
    return ask(node.SKIP_EXPORT, BEGINNING)[1]


def read_reach(ask: Ask) -> bytes:
    size, answer = ask(node.EXPORT_REACH, bytes(COMMAND_BYTES))
    return answer[:size]


def read_served(ask: Ask) -> Iterator[bytes]:
    """Yields the members that have had the retained packets. Only for a core without a loop."""
    size, answer = ask(node.EXPORT_SERVED, bytes(COMMAND_BYTES))
    while size:
        yield answer[:size]
        size, answer = ask(node.EXPORT_SERVED, answer)


def measure_bytes(ask: Ask) -> int:
    """The size of the records of all packets and IDs."""
    return 1000 * ask(node.EXPORT_SIZE, b"")[0]
