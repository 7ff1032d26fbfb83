"""Repeats the reader's failed reads, and asks for a salvage if one keeps failing (doubt.py).

The repeats do not depend on the question's sender, who may never ask again.
"""

import contextlib
import sqlite3
from collections.abc import Callable
from typing import TypeVar

from srpnode.archive.doubt import Doubt, is_damage, may_pass
from srpnode.archive.reading import View
from srpnode.archive.settings import Controls
from srpnode.archive.writer import Writer

Result = TypeVar("Result")


class Rereading:
    """Only the thread that responds uses it."""

    def __init__(self, controls: Controls, writer: Writer) -> None:
        self._controls = controls
        self._writer = writer
        self._doubt = Doubt(writer.notes)
        self._push_doubt = Doubt(writer.notes)
        self._suspect: Callable[[View], object] | None = None  # a read that has failed twice

    @property
    def due_ms(self) -> int | None:
        """When to call step()."""
        return self._doubt.retry_ms if self._suspect else None

    def repeat(self, view: View, read: Callable[[View], Result], error: sqlite3.Error) -> Result:
        """After a read has failed with this error. Raises sqlite3.Error if it fails again."""
        if not may_pass(error):
            self.report(view, error)
            raise error
        if self._suspect:  # a verdict is under way
            return read(view)
        self._doubt.forget()
        self._doubt.note_failure(self._writer.now_ms())
        return self._try(view, read)

    def step(self, view: View | None) -> None:
        """view: None if the file has been closed"""
        read, self._suspect = self._suspect, None
        if read and view:
            with contextlib.suppress(sqlite3.Error):
                self._try(view, read)

    def _try(self, view: View, read: Callable[[View], Result]) -> Result:
        try:
            return read(view)
        except sqlite3.Error as error:
            if may_pass(error) and not self._doubt.note_failure(self._writer.now_ms()):
                self._suspect = read
            else:
                self.report(view, error)
            raise

    def note_failed_push(self, view: View, error: sqlite3.Error) -> None:
        """A push comes again by itself."""
        self._push_doubt.note_success()  # other pushes may have succeeded meanwhile
        if not may_pass(error) or self._push_doubt.note_failure(self._writer.now_ms()):
            self.report(view, error)

    def report(self, view: View, error: sqlite3.Error) -> None:
        """Has the writer begin a salvage, if the error means damage in the present file."""
        opened = self._writer.opened
        if is_damage(error) and opened and opened.store is view.store:
            self._writer.inbox.damage = error
            self._controls.wake_writer()
