"""The state directory of a server process: creates and locks it, and replaces files atomically."""

import contextlib
import errno
import fcntl
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

from srpnode import disk
from srpnode.config import locations, secret_files
from srpnode.errors import OperatorError
from srpnode.process.disk_thread import STATE_DISK

READ = os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK


class InUseError(OperatorError):
    """Another process holds the lock."""


def remedy_for(error: OSError, directory: str) -> str:
    """What to do about a failure to use a directory or a file in it."""
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return f"make room on the disk of {directory}"
    if error.errno == errno.EROFS and (mount_point := _find_read_only_disk(directory)):
        cause = f"the disk at {mount_point} is read-only, perhaps after an error"
        return f"{cause}; see `dmesg`, repair it, and mount it for writing"
    if error.errno == errno.EROFS:
        return f"create {directory}, and add ReadWritePaths={directory} with `systemctl edit`"
    if error.errno == errno.ELOOP:
        return "use a regular file"
    if not isinstance(error, PermissionError):
        return f"check that {directory} is a directory of regular files"
    if advice := locations.advise_in_image(directory):
        return advice
    if os.access(directory, os.W_OK):
        return f"sudo chown -R --reference={directory} {directory}"
    return f"use sudo; the service itself needs {directory} to belong to its user"


def _find_read_only_disk(directory: str) -> str:
    """The mount point if the file system itself is read-only, and not just a sandbox's view."""
    path = Path(directory).resolve()
    options = {}
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/mountinfo").read_text(errors="replace").splitlines():
            fields = line.split(" ")
            options[Path(fields[4].replace("\\040", " "))] = fields[-1].split(",")
    mount_point = next((each for each in (path, *path.parents) if each in options), None)
    is_read_only = mount_point and {"ro", "emergency_ro"} & set(options[mount_point])
    return str(mount_point) if is_read_only else ""


def prepare(state_dir: str) -> None:
    """Makes the directory (0700) when it is missing. Raises OperatorError."""
    try:
        os.makedirs(state_dir, mode=0o700, exist_ok=True)
        found = os.stat(state_dir)
    except (FileExistsError, NotADirectoryError):
        problem = "not a directory; remove it or set another state_dir"
        raise OperatorError(f"{state_dir}: {problem}") from None
    except OSError as error:
        problem = f"cannot be created ({error.strerror}); {remedy_for(error, state_dir)}"
        raise OperatorError(f"{state_dir}: {problem}") from None
    if secret_files.foreign_permissions(found, state_dir) & (stat.S_IWGRP | stat.S_IWOTH):
        raise OperatorError(f"{state_dir}: others can write to it; chmod 700 {state_dir}")


@contextlib.contextmanager
def lock(state_dir: str, control_socket: str) -> Iterator[None]:
    """Lets only one node use the directory. Raises OperatorError.

    The lock file has the path of the control socket, for commands that look for the node.
    """
    path = os.path.join(state_dir, "lock")
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    except OSError as error:
        problem = f"cannot be opened ({error.strerror}); {remedy_for(error, state_dir)}"
        raise OperatorError(f"{path}: {problem}") from None
    with open(descriptor, "r+", errors="replace") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            problem = f"used by another srpnode (process {file.readline(16).strip() or 'unknown'})"
            raise InUseError(f"{state_dir}: {problem}; stop it or set another state_dir") from None
        try:
            with contextlib.suppress(OSError):  # on a full disk the lock works without its text
                file.truncate(0)
                os.write(descriptor, os.fsencode(f"{os.getpid()}\n{control_socket}\n"))
            yield
        finally:
            STATE_DISK.run(lambda: os.ftruncate(descriptor, 0)).cancel()  # the file closes next


def running_control_socket(state_dir: str) -> str:
    """The control socket of the node that uses the directory. "" if there is none."""
    try:
        with open(os.open(os.path.join(state_dir, "lock"), READ), errors="replace") as file:
            return [*file.read(256).split("\n"), "", ""][1]
    except OSError:
        return ""


def is_missing(path: str) -> bool:
    """Whether a file is certainly absent. One that this user cannot see may exist."""
    try:
        os.stat(path)
    except OSError as error:
        return error.errno == errno.ENOENT
    return False


def load_or_make(path: str, make: Callable[[], bytes]) -> bytes:
    """Reads a secret file. Makes it if there is none. Raises OperatorError."""
    with contextlib.suppress(secret_files.MissingError):
        return secret_files.read(path)
    try:
        temporary = write_temporary(path, make())
        try:
            os.link(temporary, path)
        finally:
            os.unlink(temporary)
        disk.sync_name(path)
    except FileExistsError:  # another process was faster
        pass
    except OSError as error:
        problem = (
            f"cannot be written ({error.strerror}); {remedy_for(error, os.path.dirname(path))}"
        )
        raise OperatorError(f"{path}: {problem}") from None
    return secret_files.read(path)


def write_over(path: str, data: bytes) -> None:
    """Replaces a file, with mode 0600. Raises OSError."""
    temporary = write_temporary(path, data)
    try:
        os.rename(temporary, path)
    except OSError:
        os.unlink(temporary)
        raise
    disk.sync_name(path)


def write_temporary(path: str, data: bytes) -> str:
    """Writes a file beside `path`, with mode 0600. Returns its name. Raises OSError."""
    temporary = f"{path}.{os.getpid()}.new"
    with contextlib.suppress(FileNotFoundError):
        os.unlink(temporary)
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        with open(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(descriptor)
            owner = os.stat(os.path.dirname(path))
            if os.geteuid() == 0:  # the user that runs the node must be able to read it
                os.fchown(descriptor, owner.st_uid, owner.st_gid)
    except OSError:
        os.unlink(temporary)
        raise
    return temporary


def sweep(state_dir: str) -> None:
    """Removes temporary files of earlier runs. Only for the node that holds the lock."""
    for name in os.listdir(state_dir):
        if name.endswith(".new"):
            os.unlink(os.path.join(state_dir, name))
