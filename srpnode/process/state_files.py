"""Small JSON files of the state directory: traffic of the month, blocks, known peers.

A file that cannot be read is renamed to FILE.corrupt-TIME: none is worth refusing to start.
"""

import contextlib
import json
import os
import time
from typing import Any

from srpnode.process import exchange, journal, state_dir
from srpnode.process.exchange import Record
from srpnode.process.journal import Journal

FILE_MAX = 4_000_000  # bytes
VERSION = 1


def read_data(path: str, kind: str) -> Any:
    """Never blocks, and leaves a damaged file in place. Raises OSError or ValueError."""
    with open(path, "rb", opener=lambda at, flags: os.open(at, flags | os.O_NONBLOCK)) as file:
        content = file.read(FILE_MAX) or b""
    with contextlib.suppress(KeyError, TypeError, RecursionError):
        document = json.loads(content)
        if document["version"] == VERSION and document["kind"] == kind:
            return document["data"]
    raise ValueError(f"not a file of {kind}")


class StateFile:
    """One file: {"version": 1, "kind": KIND, "data": …}."""

    def __init__(self, path: str, kind: str, log: Journal) -> None:
        self.path = path
        self._kind = kind
        self._log = log
        self._written = b""
        self.failed = False

    def read(self) -> Any:
        """The data in the file. None without a usable file."""
        try:
            return read_data(self.path, self._kind)
        except FileNotFoundError:
            return None
        except OSError as error:
            self._warn(f"cannot be read ({error.strerror}); started without it")
            return None
        except ValueError:
            self.put_aside()
            return None

    def load(self, shape: type[Record]) -> Record | None:
        """Like read(), but the data must have this shape, as in exchange.py."""
        data = self.read()
        try:
            return None if data is None else exchange.conform(data, shape)
        except ValueError:
            self.put_aside()
            return None

    def put_aside(self) -> None:
        """Renames an unusable file, so that the operator can look at it."""
        aside = f"{self.path}.corrupt-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
        with contextlib.suppress(OSError):
            os.replace(self.path, aside)
        self._warn(f"is corrupt; put aside as {aside}, started without it")

    def write(self, data: Any) -> None:
        """Replaces the file if the data has changed. Logs only the first of several failures."""
        document = {"version": VERSION, "kind": self._kind, "data": data}
        content = json.dumps(document, separators=(",", ":")).encode()
        if content == self._written:
            return
        try:
            state_dir.write_over(self.path, content)
        except OSError as error:
            if not self.failed:
                reason = f"cannot be written ({error.strerror})"
                self._warn(f"{reason}; keeping the previous file; check space and owner")
            self.failed = True
            self._written = b""
            return
        self.failed = False
        self._written = content

    def _warn(self, text: str) -> None:
        self._log.write(journal.STATE, f"{self.path}: {text}")
