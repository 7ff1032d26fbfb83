"""The entries of a transfer: how a sender lists them, and which ones a receiver accepts."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from srpnode.errors import OperatorError
from srpnode.terminal import one_line

ENTRIES_MAX = 1_000_000
NAME_BYTES_MAX, LINK_BYTES_MAX, DEPTH_MAX = 255, 4095, 200
PERMISSIONS = 0o777
KINDS = ("file", "folder", "link", "omitted")
OUTSIDE = "the link may lead out of the folder"
# An entry was deleted, or replaced by a file, a folder, a link or a socket.
GONE = (errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.ELOOP, errno.ENXIO)


class Entry(NamedTuple):
    """The path starts with a top-level name. `text` is a link's target, or why it is omitted."""

    path: str
    kind: str
    size: int = 0
    mode: int = PERMISSIONS
    modified_ns: int | None = None
    text: str = ""

    @property
    def is_file(self) -> bool:
        return self.kind == "file"

    @property
    def is_root(self) -> bool:
        return "/" not in self.path


class Source:
    """The files and folders that a sender offers. Raises OperatorError."""

    def __init__(self, paths: Iterable[str | os.PathLike[str]]) -> None:
        self._roots: dict[str, str] = {}
        for path in map(os.path.abspath, paths):
            name = os.path.basename(path)
            if not name:
                raise OperatorError("cannot send the root folder: name a file or folder in it")
            if self._roots.setdefault(name, path) != path:
                text = f"two paths have the name {one_line(name)}: send their folders instead"
                raise OperatorError(text)
        if not self._roots:
            raise OperatorError("nothing to send: name a file or folder")

    def locate(self, path: str) -> str:
        root, slash, rest = path.partition("/")
        return self._roots[root] + slash + rest

    def list_entries(self) -> list[Entry]:
        """Lists them as they are now. Raises OperatorError, OSError."""
        entries: list[Entry] = []
        waiting = list(reversed(self._roots))
        while waiting:
            path = waiting.pop()
            try:
                entry = self._describe(path)
                names = os.listdir(self.locate(path)) if entry.kind == "folder" else []
            except OSError as error:
                if path in self._roots or error.errno not in GONE:
                    raise
                continue
            entries.append(entry)
            waiting += (f"{path}/{name}" for name in sorted(names, reverse=True))
            if len(entries) > ENTRIES_MAX:
                raise OperatorError(f"there are more than {ENTRIES_MAX} entries: send an archive")
        return entries

    def _describe(self, path: str) -> Entry:
        at = self.locate(path)
        status = os.stat(at, follow_symlinks=path in self._roots)
        details = status.st_mode & PERMISSIONS, status.st_mtime_ns
        if stat.S_ISDIR(status.st_mode):
            return Entry(path, "folder", 0, *details)
        if stat.S_ISREG(status.st_mode):
            if not os.access(at, os.R_OK, effective_ids=True):  # fail now rather than halfway
                os.stat(at)  # it may just have been deleted
                raise PermissionError(errno.EACCES, "", at)
            return Entry(path, "file", status.st_size, *details)
        if path in self._roots:
            raise OperatorError(one_line(f"{at} is not a regular file or a folder"))
        if stat.S_ISLNK(status.st_mode):
            return confine(Entry(path, "link", 0, *details, os.readlink(at)))
        return Entry(path, "omitted", text="devices, pipes and sockets are not sent")


def confine(link: Entry) -> Entry:
    """Omits a link unless it stays in its top-level folder.

    A target may climb only at its start. A later ".." could follow another link, and climb from
    wherever that one leads.
    """
    steps = [step for step in link.text.split("/") if step not in ("", ".")]
    climbs = steps.count("..")
    is_relative = _is_storable(link.text, LINK_BYTES_MAX) and not link.text.startswith("/")
    if is_relative and ".." not in steps[climbs:] and climbs < link.path.count("/"):
        return link
    return Entry(link.path, "omitted", text=OUTSIDE)


def extends_tree(entry: Entry, entries: Mapping[str, Entry]) -> bool:
    """Whether the entry has a new, plain name, at the top or in a folder that is already listed."""
    parent, _, name = entry.path.rpartition("/")
    if not _is_storable(name, NAME_BYTES_MAX) or name in (".", "..") or entry.path in entries:
        return False
    if entry.is_root:
        return entry.kind in ("file", "folder")
    return parent in entries and entries[parent].kind == "folder" and parent.count("/") < DEPTH_MAX


def _is_storable(text: str, bytes_max: int) -> bool:
    try:
        return 0 < len(os.fsencode(text)) <= bytes_max and "\0" not in text
    except UnicodeError:
        return False
