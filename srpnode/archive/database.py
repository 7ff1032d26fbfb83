"""Opens and closes the archive's file, with one connection that writes and one that reads."""

import contextlib
import sqlite3
import threading
from collections.abc import Iterator
from pathlib import Path

from srpnode import disk
from srpnode.archive import files, in_place, log_mark, schema, soundness
from srpnode.archive.doubt import read_code
from srpnode.archive.meta import DamageError
from srpnode.archive.raw import RawDatabase


def _create(path: Path, log_bytes: int) -> None:
    """SQLite deletes the log of an empty database, so we can prepare a log only after this."""
    path.touch(0o600)  # the other files inherit this mode
    in_place.create(path)
    schema.open_for_writing(path, log_bytes).close()
    disk.sync_name(path)


@contextlib.contextmanager
def _reporting_damage() -> Iterator[None]:
    """Our first statements are valid for each sound file. SQLite's error can quote bad bytes."""
    try:
        yield
    except UnicodeDecodeError:
        raise DamageError("its schema is damaged") from None
    except sqlite3.Error as error:
        if read_code(error) == sqlite3.SQLITE_ERROR:
            raise DamageError("its header or schema is damaged") from error
        raise


class Database:
    """Raises sqlite3.Error and OSError. Without a folder, both roles share a database in memory."""

    def __init__(self, folder: Path | None, log_bytes: int) -> None:
        self.reading_lock = threading.Lock()  # the reader holds it while it uses `reading`
        self.is_closed = False
        self.is_writable = not folder or files.is_writable(folder)
        self.watch: files.Watch | None = None
        with contextlib.ExitStack() as undo:
            if folder:
                self._open_files(folder / files.DATABASE, log_bytes, undo)
            else:
                self.writing = self.reading = schema.open_for_writing(None, log_bytes)
            undo.pop_all()

    def _open_files(self, path: Path, log_bytes: int, undo: contextlib.ExitStack) -> None:
        with RawDatabase(path) as raw:
            commits = [frame.number for frame in raw.frames if frame.is_commit]
        is_new = not path.exists() or path.stat().st_size == 0
        if is_new and commits:
            raise DamageError("only its log is left")
        if log_mark.is_log_lost(path.parent):
            raise DamageError("its log is damaged or gone, so the last events may be lost")
        if is_new or files.journal_of(path).exists():  # its creation was interrupted
            _create(path, log_bytes)
        in_place.prepare_log(path)
        with _reporting_damage():
            # A last connection that may write would delete the log, which a salvage needs.
            self.reading = undo.enter_context(contextlib.closing(schema.open_for_reading(path)))
            self.writing = undo.enter_context(
                contextlib.closing(schema.open_for_writing(path, log_bytes))
            )
            self.reading.execute("PRAGMA user_version").fetchall()  # opens the log of a new file
            soundness.check_schema(self.writing)
        soundness.check_types(self.writing, ("purges",))  # the reader needs them for each page
        self._check_log(commits)
        self.watch = files.Watch(path)

    def _check_log(self, commits: list[int]) -> None:
        """SQLite takes a damaged frame for the end of the log, as after a power cut.

        But a power cut can tear only the last commit. The checkpoint also syncs the log, which a
        killed process may only have written.
        """
        try:
            _, frames, _ = self.writing.execute("PRAGMA wal_checkpoint").fetchone()
        except sqlite3.OperationalError:  # the disk is full or read-only
            return
        if sum(number > frames for number in commits) > 1:
            raise DamageError("its log is damaged")

    def close(self) -> None:
        """Leaves the log and its index, without which a read-only disk could not be read."""
        with self.reading_lock:
            self.is_closed = True
            self.writing.close()
            self.reading.close()
        if self.watch:
            self.watch.close()
