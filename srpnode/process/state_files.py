"""Small JSON files of the state directory: traffic of the month, blocks, known peers.

A file that cannot be read is renamed to FILE.corrupt-TIME: none is worth refusing to start.
A thread writes the files, so that a stalled disk does not keep a process from responding.
"""

import contextlib
import json
import os
import time
from concurrent import futures
from typing import Any

from srpnode.process import exchange, journal, state_dir
from srpnode.process.disk_thread import STATE_DISK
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
        self._content = b""  # of the last write
        self._job: futures.Future[None] | None = None

    @property
    def failed(self) -> bool:
        """Whether the last write has failed, or still waits for the disk."""
        return self._job is not None and not (self._job.done() and self._job.exception() is None)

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
        had_failed = self.failed
        has_error = had_failed and self._job is not None and self._job.done()
        if content == self._content and not has_error:
            return
        if self._job:
            self._job.cancel()  # if it still waits for its turn
        self._content = content
        self._job = job = STATE_DISK.run(lambda: state_dir.write_over(self.path, content))
        if self.failed and not had_failed:
            cause = (
                getattr(job.exception(), "strerror", "") if job.done() else "its disk is stalled"
            )
            self._warn(
                f"cannot be written ({cause}); keeping the previous file; check space and owner"
            )

    def _warn(self, text: str) -> None:
        self._log.write(journal.STATE, f"{self.path}: {text}")
