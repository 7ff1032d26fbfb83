"""Opens the source of an upload, and the target of a download."""

import asyncio
import errno
import inspect
import io
import os
import secrets
import stat
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import IO

from srpnode.rooms.data import BYTES

PERMISSIONS = 0o777
NEW_FILE_MODE = 0o666

Target = str | os.PathLike[str] | IO[bytes]
Source = bytes | bytearray | memoryview | Target


def open_source(file: Source) -> AbstractContextManager[IO[bytes]]:
    """Raises OSError, TypeError."""
    if isinstance(file, BYTES):
        return io.BytesIO(file)
    if isinstance(file, str | os.PathLike):
        return _open_path(Path(file))
    if isinstance(file, io.TextIOBase) or not hasattr(file, "read"):
        raise TypeError('upload() takes a path, bytes, or a file that is open in the mode "rb"')
    if inspect.iscoroutinefunction(file.read):
        raise TypeError("upload() cannot await a file: pass its path, or `await file.read()`")
    return nullcontext(file)


def _open_path(path: Path) -> IO[bytes]:
    try:
        return path.open("rb")
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENAMETOOLONG):
            error.strerror = f"{error.strerror} (to upload a text itself, pass text.encode())"
        raise


def name_of(source: IO[bytes]) -> str:
    path = getattr(source, "name", None)
    return Path(path).name if isinstance(path, str) else ""


def measure_rest(source: IO[bytes]) -> int | None:
    """The bytes that are left to read. None for a stream. Raises ValueError."""
    try:
        if not source.seekable():
            return None
        start = source.tell()
        end = source.seek(0, os.SEEK_END)
    except (AttributeError, OSError, ValueError):
        return None
    source.seek(start)
    if 0 < end <= start:
        raise ValueError("the file is at its end, so the upload would be empty: call seek(0) first")
    return end - start


@contextmanager
def open_target(to: Target) -> Iterator[IO[bytes]]:
    """A path gets the whole file or stays as it was. Raises OSError, TypeError."""
    if not isinstance(to, str | os.PathLike):
        if isinstance(to, io.TextIOBase) or not hasattr(to, "write"):
            raise TypeError('to must be a path, or a file that is open in the mode "wb"')
        if inspect.iscoroutinefunction(to.write) or isinstance(to, asyncio.StreamWriter):
            raise TypeError("download() cannot await a file: pass a path, or a file from open()")
        yield to
        return
    path = Path(to).resolve()
    if path.is_dir():
        raise IsADirectoryError(errno.EISDIR, "to is a folder: add the name of the file", str(to))
    if not path.parent.exists():
        raise FileNotFoundError(errno.ENOENT, "the folder does not exist: create it first", str(to))
    if path.exists() and not path.is_file():  # a device or a pipe must not be replaced
        with path.open("wb") as file:
            yield file
        return
    partial = path.with_name(f".srpnode-{secrets.token_hex(8)}.partial")
    try:
        mode = path.stat().st_mode & PERMISSIONS if path.exists() else NEW_FILE_MODE
        with open(partial, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            yield file
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)


def sync(file: IO[bytes]) -> None:
    """Precedes the end of open_target() for a path. It can take seconds."""
    file.flush()
    if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
        os.fsync(file.fileno())


def write_all(target: IO[bytes], content: bytes) -> None:
    """An unbuffered file may take only a part."""
    while content:
        written = target.write(content)
        content = content[written or 0 :] if isinstance(target, io.RawIOBase) else b""
