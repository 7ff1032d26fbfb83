"""Lets root work in a service's directory with no more rights than that service has.

Whatever root creates there then belongs to the service, and a link that the service has planted
leads only to files that it could use itself. SQLite's own files are covered too.
"""

import contextlib
import os
import pwd
from collections.abc import Iterator
from pathlib import Path


@contextlib.contextmanager
def acting_as_owner(directory: str) -> Iterator[None]:
    """Changes the effective user of all threads, if that is root. Raises OSError."""
    owner = _find_owner(Path(directory).absolute()) if os.geteuid() == 0 else None
    if not owner or owner.st_uid == 0:
        yield
        return
    group = owner.st_gid
    groups = [group]
    with contextlib.suppress(KeyError):  # a container's user may have no name
        user = pwd.getpwuid(owner.st_uid)
        group = user.pw_gid
        groups = os.getgrouplist(user.pw_name, group)
    with contextlib.ExitStack() as undo:
        undo.callback(os.setgroups, os.getgroups())
        os.setgroups(groups)
        undo.callback(os.setegid, os.getegid())
        os.setegid(group)
        undo.callback(os.seteuid, 0)
        os.seteuid(owner.st_uid)
        yield


def _find_owner(directory: Path) -> os.stat_result:
    """A user's link on the way counts as that user's directory, wherever it leads."""
    way = [*reversed(directory.parents), directory]
    for path in way:
        if path.is_symlink() and (link := path.lstat()).st_uid:
            return link
    return next(path for path in reversed(way) if path.exists()).stat()
