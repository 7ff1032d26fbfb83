"""The local copy of a value: the record of the last version that the server has sent or stored.

docs/internals/local-copy.md has the format, which later versions must keep reading.
"""

from hashlib import blake2b

from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from srpnode.core.logwire import position
from srpnode.peer.delivery.state.state import State
from srpnode.rooms.values.layout import UnreadableValueError, Value, mark_as_copy
from srpnode.rooms.values.register import Reading, Register

NAME_BYTES = 16


class ValueCopy:
    """The listeners and the changes of one value share it."""

    def __init__(self, state: State, room_id: bytes, room_key: bytes, register: Register) -> None:
        seed = b"srpnode\0copy" + room_key + register.name.encode()
        key = blake2b(seed, digest_size=32).digest()
        self._register = register
        self._copies = state.copies
        self._box = SecretBox(key)
        self._name = f"{room_id.hex()}-{blake2b(key, digest_size=NAME_BYTES).hexdigest()}"
        self._had_listener = False
        self._saved: tuple[object, int] = None, 0  # the version's connection and position

    def load(self) -> Value | None:
        """The version, with `synced` false. A deletion is none: None must come from the server."""
        self._had_listener = True
        try:
            value = self._register.unpack(self._open(self._copies.use(self._name)))
        except UnreadableValueError:  # no copy, or the server's record was unreadable too
            return None
        if value:
            mark_as_copy(value)
        return value

    def save_own(self, stored: Reading) -> None:
        """The listener may never get our change, as when close() follows."""
        if self._had_listener or self._copies.read(self._name):
            self.save(stored)

    def save(self, reading: Reading, *, is_restored: bool = False) -> None:
        """Writes nothing for the same record, as after a renewal or a reconnection.

        A page can be older than a confirmation, and the other way round. Positions from another
        connection do not compare, because the server may have been restored.
        """
        connection, saved = self._saved
        is_outdated = connection is self._register.log.connection and position(reading.head) < saved
        if is_outdated and not is_restored:
            return
        self._saved = self._register.log.connection, position(reading.head)
        record = reading.record.data if reading.record else None
        if record == self._open(self._copies.read(self._name)):
            return
        if record:
            self._copies.write(self._name, self._box.encrypt(record))
        else:
            self._copies.remove(self._name)

    def _open(self, content: bytes | None) -> bytes | None:
        """A damaged copy is dropped."""
        try:
            return None if content is None else self._box.decrypt(content)
        except CryptoError:
            self._copies.remove(self._name)
            return None
