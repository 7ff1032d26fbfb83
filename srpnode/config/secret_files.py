"""Reads every file that holds a secret: keys, secrets of issuers and federation, NATS credentials.

No other user may have access to such a file, unless it is on a read-only mount, where nobody can
change its mode. A file in a state directory is private: the group counts as other users, because
operators are its members, and a link is followed only into a read-only mount.
"""

import contextlib
import errno
import os
import stat

from srpnode.config.locations import advise_in_image
from srpnode.errors import OperatorError

SECRET_MAX = 65_536  # bytes; a NATS token may be a JWT
SANDBOXED = ("/etc/", "/usr/", "/opt/", "/srv/", "/var/")  # read-only under ProtectSystem=strict


class MissingError(OperatorError):
    """There is no such file."""


def read(path: str, group: str = "", *, may_be_exposed: bool = False) -> bytes:
    """The content. Raises OperatorError, whose text never quotes it.

    group   of the service that reads a file of the operator; "" for a private file
    """
    follows = group or _is_read_only(path)
    flags = os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK | (0 if follows else os.O_NOFOLLOW)
    try:
        with open(os.open(path, flags), "rb") as file:
            if not may_be_exposed and (problem := find_exposure(path, group)):
                raise OperatorError(problem)
            return file.read(SECRET_MAX) or b""
    except OSError as error:
        kind = MissingError if isinstance(error, FileNotFoundError) else OperatorError
        problem = f"cannot be read ({error.strerror}); {_remedy(error, path, group)}"
        raise kind(f"{path}: {problem}") from error


def find_exposure(path: str, group: str = "") -> str:
    """A message if other users have access to the file, else ""."""
    with contextlib.suppress(OSError):
        found, directory = os.stat(path), os.path.dirname(path) or "."
        mode = found.st_mode & stat.S_IRWXO if group else foreign_permissions(found, directory)
        if mode and not _is_mounted_read_only(path):
            remedy = hand_over(path, group) if group else f"chmod 600 {path}"
            return f"{path}: the secret is open to other users; {remedy}"
    return ""


def hand_over(path: str, group: str = "") -> str:
    """The command that lets the service read a file."""
    if group:
        return f"chgrp {group} {path} && chmod 640 {path}"
    return f"chown --reference={os.path.dirname(path)} {path}"


def foreign_permissions(found: os.stat_result, directory: str) -> int:
    """The permission bits that other users have in a state directory.

    Kubernetes hands a volume to a pod through its group (fsGroup), and makes the directories
    setgid. Elsewhere our group counts as foreign.
    """
    is_own_group = found.st_gid in (os.getegid(), *os.getgroups())
    is_volume = is_own_group and os.stat(directory).st_mode & stat.S_ISGID
    return found.st_mode & (stat.S_IRWXO if is_volume else stat.S_IRWXO | stat.S_IRWXG)


def _is_mounted_read_only(path: str) -> bool:
    """To a service of systemd the whole disk looks read-only, which protects nothing."""
    if "INVOCATION_ID" in os.environ and os.path.realpath(path).startswith(SANDBOXED):
        return os.path.ismount(path) and _is_read_only(path)
    return _is_read_only(path)


def _is_read_only(path: str) -> bool:
    with contextlib.suppress(OSError):
        return bool(os.statvfs(path).f_flag & os.ST_RDONLY)
    return False


def _remedy(error: OSError, path: str, group: str) -> str:
    if isinstance(error, FileNotFoundError):
        return "create it, or correct its path"
    if error.errno == errno.ELOOP:
        return "use a regular file, or a link to a file on a read-only mount"
    if not isinstance(error, PermissionError):
        return "use a regular file"
    return advise_in_image(path) or f"use sudo; for the service, {hand_over(path, group)}"
