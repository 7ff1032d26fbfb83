"""The local copy of one on_value(): the record of the last version that came from the server.

docs/internals/local-copy.md has the format, which later versions must keep reading.
"""

from hashlib import blake2b

from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from srpnode.peer.delivery.state.state import State
from srpnode.rooms.values.layout import UnreadableValueError, Value, mark_as_copy
from srpnode.rooms.values.register import Reading, Register

NAME_BYTES = 16


class ValueCopy:
    """It keeps nothing in memory, so several listeners can share the file."""

    def __init__(self, state: State, room_id: bytes, room_key: bytes, register: Register) -> None:
        seed = b"srpnode\0copy" + room_key + register.name.encode()
        key = blake2b(seed, digest_size=32).digest()
        self._register = register
        self._copies = state.copies
        self._box = SecretBox(key)
        self._name = f"{room_id.hex()}-{blake2b(key, digest_size=NAME_BYTES).hexdigest()}"

    def load(self) -> Value | None:
        """The version, with `synced` false. A deletion is none: None must come from the server."""
        try:
            value = self._register.unpack(self._open(self._copies.use(self._name)))
        except UnreadableValueError:  # no copy, or the server's record was unreadable too
            return None
        if value:
            mark_as_copy(value)
        return value

    def save(self, reading: Reading) -> None:
        """Writes nothing for the same record, as after a renewal or a reconnection."""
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
