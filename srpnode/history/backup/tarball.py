"""The format of `srpnode backup`, which docs/internals/backup-format.md describes.

A backup may come from anywhere, so nothing here extracts it. A member's name says what the file is,
and never where it belongs.
"""

import hashlib
import json
import os
import re
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from typing import Any, BinaryIO, NamedTuple, cast

from srpnode import __version__
from srpnode.core.logwire import LogError
from srpnode.errors import OperatorError
from srpnode.history.backup import archive
from srpnode.history.backup.archive import Summary

FORMAT = "FORMAT"
MAGIC = b"srpnode backup "
FIRST_LINE = MAGIC + b"1\n"
HISTORY = "history.srph"
EVENTS = "events.srpe"
ABOUT = "about.json"
SUMS = "SHA256SUMS"
END = bytes(2 * tarfile.BLOCKSIZE)
MEMBERS_MAX = 4_096
FILES_BYTES_MAX = 8_000_000  # of all but history and events, because they are parsed in memory
ABOUT_BYTES_MAX = 1_000_000  # parsed JSON can take 25 times its size
HEADERS_BYTES_MAX = MEMBERS_MAX * 4_096
HEADER_BYTES_MAX = 1_000_000  # below 1 MiB, because a newer tarfile reads in pieces of that size
CHUNK_BYTES = 1 << 20
RELEASE = re.compile(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})[\w.+~-]{0,32}", re.ASCII)
DAMAGED = "the backup is damaged or incomplete; copy it again, or use an earlier one"
TOO_LARGE = (
    "the backup is too large: its files besides history may have 8 MB together, and about.json "
    "1 MB; use another backup, or take out single files with tar"
)
NO_BACKUP = (
    "this is not a file of `srpnode backup`; "
    "restore the archive and the export of 0.7.0 with tar and `srpnode history import`"
)
MALFORMED = (tarfile.TarError, LogError, ValueError, LookupError, TypeError, ArithmeticError)


class About(NamedTuple):
    """What a backup says about itself."""

    time: int
    host: str
    release: str
    configuration: str  # the name of the server's file; empty if it had none
    settings: list[str]  # its --set options
    peer_ids: list[str]
    problem: str  # what the backup lacks; empty if it is complete


class Events(NamedTuple):
    """What a backup has of the node's archive."""

    packets: int | None = None  # None: it omits the waiting events
    purged: int = 0  # IDs of packets that must not return
    archive_bytes: int = 0  # that the packets took in the archive


class Backup(NamedTuple):
    about: About
    files: dict[str, bytes]  # by member name
    history: Summary | None
    history_offset: int  # where the export starts in the file
    events: Events
    events_span: range  # where that member is in the file; empty if there is none


class Writer:
    """Needs an empty file that it can also read."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._digests: dict[str, str] = {}
        self.add(FORMAT, FIRST_LINE)

    def add(self, name: str, content: bytes) -> None:
        self._file.write(_make_header(name, len(content)) + content)
        self._pad()
        self._digests[name] = hashlib.sha256(content).hexdigest()

    @contextmanager
    def add_stream(self, name: str) -> Iterator[BinaryIO]:
        """The header is written again when the size is known, so the content needs no copy."""
        header = self._file.tell()
        start = header + self._file.write(_make_header(name, 0))
        yield self._file
        size = self._file.tell() - start
        self._pad()
        self._file.flush()
        os.pwrite(self._file.fileno(), _make_header(name, size), header)
        self._digests[name] = _digest(self._file, start, size)

    def finish(self, about: About, events: Events) -> None:
        fields = about._asdict() | {"events": events._asdict()}
        self.add(ABOUT, json.dumps(fields, indent=2).encode() + b"\n")
        self.add(SUMS, _list_digests(self._digests))
        self._file.write(END)
        self._file.flush()

    def _pad(self) -> None:
        self._file.write(bytes(-self._file.tell() % tarfile.BLOCKSIZE))


class _Headers:
    """Limits what tarfile reads, because it loads a long name of any size into memory."""

    def __init__(self, file: BinaryIO) -> None:
        self.seek = file.seek
        self.tell = file.tell
        self._file = file
        self._left_bytes = HEADERS_BYTES_MAX

    def read(self, size: int) -> bytes:
        if not 0 <= size <= min(HEADER_BYTES_MAX, self._left_bytes):
            raise ValueError("the headers are too large")
        self._left_bytes -= size
        return self._file.read(size)


def open_headers(file: BinaryIO) -> tarfile.TarFile:
    """For listing the members of any tar archive. Raises one of MALFORMED."""
    file.seek(0)
    return tarfile.open(fileobj=cast(BinaryIO, _Headers(file)), mode="r:")


def is_backup(file: BinaryIO) -> bool:
    """Looks only at the start."""
    start = os.pread(file.fileno(), tarfile.BLOCKSIZE + len(MAGIC), 0)
    return start.startswith(f"{FORMAT}\0".encode()) and start.endswith(MAGIC)


def read(file: BinaryIO, *, checks_history: bool = True) -> Backup:
    """Checks the whole file, or else all but its history and events. Raises OperatorError."""
    if not is_backup(file):
        raise OperatorError(NO_BACKUP)
    try:
        return _read(file, checks_history)
    except (*MALFORMED, MemoryError, RecursionError):
        raise OperatorError(DAMAGED) from None


@contextmanager
def naming_newer_release(file: BinaryIO) -> Iterator[None]:
    """Adds the release that made a backup to an OperatorError, if it is newer than this one.

    Its format, files or configuration keys are then the likely cause.
    """
    try:
        yield
    except OperatorError as error:
        release = _read_release(file)
        if _order(release) <= _order(__version__):
            raise
        advice = f"srpnode {release} made this backup, so upgrade to that release or a later one"
        raise OperatorError(f"{advice}; srpnode {__version__} reports: {error}") from None


def _read_release(file: BinaryIO) -> str:
    """Checks nothing else, so it also works for a newer format. Empty if the file names none."""
    with suppress(*MALFORMED, MemoryError, RecursionError), open_headers(file) as tar:
        for member in islice(tar, MEMBERS_MAX):
            if member.name == ABOUT and 0 <= member.size <= ABOUT_BYTES_MAX:
                content = os.pread(file.fileno(), member.size, member.offset_data)
                return str(json.loads(content)["release"])
    return ""


def _order(release: str) -> tuple[int, ...]:
    """Sorts 0.10.0 after 0.9.0, and any other text first."""
    found = RELEASE.fullmatch(release)
    return tuple(map(int, found.groups())) if found else ()


def _read(file: BinaryIO, checks_history: bool) -> Backup:
    members = _list_members(file)
    export = members.get(HISTORY)
    small = [member for member in members.values() if member.name not in (HISTORY, EVENTS)]
    if sum(each.size for each in small) > FILES_BYTES_MAX or members[ABOUT].size > ABOUT_BYTES_MAX:
        raise OperatorError(TOO_LARGE)
    files = {each.name: os.pread(file.fileno(), each.size, each.offset_data) for each in small}
    sums = files.pop(SUMS)
    digests = {name: hashlib.sha256(content).hexdigest() for name, content in files.items()}
    for name in members.keys() & {HISTORY, EVENTS}:
        if checks_history:
            digests[name] = _digest(file, members[name].offset_data, members[name].size)
        else:
            digests[name] = sums.partition(f"  {name}\n".encode())[0][-64:].decode()
    summary = None
    if export and checks_history:
        _, summary = archive.check(file, export.offset_data)
    elif export:
        summary = archive.read_summary(file, export.offset_data + export.size)
    if sums != _list_digests(digests) or (export and not summary):
        raise ValueError("a checksum differs")
    del files[FORMAT]
    fields = json.loads(files.pop(ABOUT))
    span = range(0)
    if stream := members.get(EVENTS):
        span = range(stream.offset_data, stream.offset_data + stream.size)
    offset = export.offset_data if export else 0
    return Backup(_to_about(fields), files, summary, offset, _to_events(fields), span)


def _list_members(file: BinaryIO) -> dict[str, tarfile.TarInfo]:
    line = os.pread(file.fileno(), len(FIRST_LINE), tarfile.BLOCKSIZE)
    if line != FIRST_LINE and line[len(MAGIC) : -1].isdigit():
        raise OperatorError("the backup has a newer format; upgrade srpnode")
    with open_headers(file) as tar:
        members = list(islice(tar, MEMBERS_MAX))
        has_end = os.pread(file.fileno(), len(END), tar.offset) == END
    by_name = {each.name: each for each in members if each.isreg() and each.size >= 0}
    if not has_end or len(by_name) != len(members):
        raise ValueError("cut off, or not only regular files with a name each")
    return by_name


def _to_about(fields: dict[str, Any]) -> About:
    about = About(*(fields[name] for name in About._fields))
    texts = [about.host, about.release, about.configuration, about.problem]
    texts += about.settings + about.peer_ids
    if not all(isinstance(text, str) for text in texts) or not 0 <= about.time < 2**33:
        raise ValueError(about)
    return about


def _to_events(fields: dict[str, Any]) -> Events:
    """Backups of 0.20.0 and earlier say nothing about events, and have none."""
    if "events" not in fields:
        return Events()
    events = Events(*(fields["events"][name] for name in Events._fields))
    numbers = events.packets or 0, events.purged, events.archive_bytes
    if not all(isinstance(each, int) and 0 <= each < 2**63 for each in numbers):
        raise ValueError(events)
    return events


def _make_header(name: str, size: int) -> bytes:
    """In GNU format, its length does not depend on the size."""
    member = tarfile.TarInfo(name)
    member.size = size
    member.mode = 0o600
    member.mtime = int(time.time())
    return member.tobuf(tarfile.GNU_FORMAT)


def _digest(file: BinaryIO, start: int, size: int) -> str:
    digest = hashlib.sha256()
    for offset in range(0, size, CHUNK_BYTES):
        digest.update(os.pread(file.fileno(), min(CHUNK_BYTES, size - offset), start + offset))
    return digest.hexdigest()


def _list_digests(digests: dict[str, str]) -> bytes:
    return os.fsencode("".join(f"{digests[name]}  {name}\n" for name in sorted(digests)))
