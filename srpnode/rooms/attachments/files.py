"""Opens the source of an upload, and the target of a download."""

import io
import os
import secrets
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import IO

from srpnode.rooms.data import BYTES

Target = str | os.PathLike[str] | IO[bytes]
Source = bytes | bytearray | memoryview | Target


def open_source(file: Source) -> AbstractContextManager[IO[bytes]]:
    """Raises OSError, TypeError."""
    if isinstance(file, BYTES):
        return io.BytesIO(file)
    if isinstance(file, str | os.PathLike):
        return Path(file).open("rb")
    if isinstance(file, io.TextIOBase) or not hasattr(file, "read"):
        raise TypeError('upload() takes a path, bytes, or a file that is open in the mode "rb"')
    return nullcontext(file)


def name_of(source: IO[bytes]) -> str:
    path = getattr(source, "name", None)
    return Path(path).name if isinstance(path, str) else ""


def measure_rest(source: IO[bytes]) -> int | None:
    """The bytes that are left to read. None for a stream."""
    with suppress(AttributeError, OSError, ValueError):
        if source.seekable():
            start = source.tell()
            end = source.seek(0, os.SEEK_END)
            source.seek(start)
            return end - start
    return None


@contextmanager
def open_target(to: Target) -> Iterator[IO[bytes]]:
    """A path gets the whole file or stays as it was. Raises OSError, TypeError."""
    if not isinstance(to, str | os.PathLike):
        if isinstance(to, io.TextIOBase) or not hasattr(to, "write"):
            raise TypeError('to must be a path, or a file that is open in the mode "wb"')
        yield to
        return
    path = Path(to).resolve()
    if path.exists() and not path.is_file():  # a device or a pipe must not be replaced
        with path.open("wb") as file:
            yield file
        return
    partial = path.with_name(f".srpnode-{secrets.token_hex(8)}.partial")
    try:
        with partial.open("xb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)


def write_all(target: IO[bytes], content: bytes) -> None:
    """An unbuffered file may take only a part."""
    while content:
        written = target.write(content)
        content = content[written or 0 :] if isinstance(target, io.RawIOBase) else b""
