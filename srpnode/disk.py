"""Makes files and their names survive a power failure, and tells whether they are there."""

import contextlib
import errno
import os


def sync(path: str | os.PathLike[str]) -> None:
    """Writes a file's content, or the names in a folder, to the disk. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # some file systems cannot sync a folder
            raise
    finally:
        os.close(descriptor)


def sync_name(path: str | os.PathLike[str]) -> None:
    """Writes the name of a new or renamed file to the disk. Raises OSError."""
    with contextlib.suppress(PermissionError):  # a folder that is only writable cannot be opened
        sync(os.path.dirname(path) or ".")


def exists(path: str | os.PathLike[str]) -> bool:
    """Raises OSError where Path.exists() would take a file that we may not see for missing."""
    try:
        os.stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True
