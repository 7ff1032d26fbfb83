"""Unpacks a gzipped backup or export, and says how to undo any other packing."""

import contextlib
import gzip
import os
import re
import shlex
import shutil
import tarfile
import tempfile
import zlib
from collections.abc import Iterator
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import BinaryIO, cast

from srpnode.config.schema import DEFAULT_STATE_DIR
from srpnode.errors import OperatorError
from srpnode.history.backup import archive, tarball
from srpnode.history.backup.tarball import CHUNK_BYTES, FORMAT, SUMS
from srpnode.history.engines.sqlite import LOW_BYTES
from srpnode.process.units import amount

GZIP = b"\x1f\x8b"
OTHER_PACKINGS = {  # by their first bytes: the name, and a command that unpacks to its output
    b"\xfd7zXZ\0": ("xz", "xz -dc"),
    b"\x28\xb5\x2f\xfd": ("zstd", "zstd -dc"),
    b"\x50\x2a\x4d\x18": ("pzstd", "zstd -dc"),
    b"BZh": ("bzip2", "bzip2 -dc"),
    b"\x04\x22\x4d\x18": ("lz4", "lz4 -dc"),
    b"PK\x03\x04": ("zip", "unzip -p"),
}
PLAIN_NAME = re.compile(r"(\./)?(\w[\w.+-]*/)*\w[\w.+-]*", re.ASCII)  # may go into a command
IN_MEMORY = re.compile(r"^\d+ \d+ (\d+):(\d+) .* - (?:tmpfs|ramfs|devtmpfs) ", re.MULTILINE)


@contextlib.contextmanager
def open_plain(file: BinaryIO, path: Path) -> Iterator[BinaryIO]:
    """`file` itself, or its unpacked content. Raises OperatorError or OSError."""
    path = path.resolve() if path.is_file() else Path("FILE").absolute()  # for the commands
    start = os.pread(file.fileno(), tarfile.BLOCKSIZE, 0)
    for magic, (name, command) in OTHER_PACKINGS.items():
        if start.startswith(magic):
            undo = f"{command} {_quote(path)} >{_quote(_name_plain(path))}"
            raise _refusal(f"it is compressed with {name}", undo)
    if not start.startswith(GZIP):
        _refuse_repacked(file, path)
        yield file
        return
    file.seek(0)
    with contextlib.ExitStack() as stack, gzip.GzipFile(fileobj=file, mode="rb") as packed:
        try:
            start = packed.read(tarfile.BLOCKSIZE)
            if start.startswith((f"{FORMAT}\0".encode(), archive.MAGIC)):
                file = stack.enter_context(_unpack(packed, path))
                _refuse_repacked(file, path)
            else:  # such as an archive of 0.7.0, which the caller recognises as no backup
                _refuse_repacked(packed, path)
        except (gzip.BadGzipFile, EOFError, zlib.error):
            raise OperatorError(tarball.DAMAGED) from None
        yield file


@contextlib.contextmanager
def _unpack(packed: gzip.GzipFile, path: Path) -> Iterator[BinaryIO]:
    """The file has no name, so not even a crash leaves its secrets behind."""
    folder = _choose_folder(path)
    packed.seek(0)
    with tempfile.TemporaryFile(dir=folder) as file:
        while chunk := packed.read(CHUNK_BYTES):
            is_small = file.tell() + len(chunk) < CHUNK_BYTES  # keys and configuration always fit
            if not is_small and shutil.disk_usage(folder).free - len(chunk) < LOW_BYTES:
                cause = f"unpacking it would leave less than {amount(LOW_BYTES, 'B')} in {folder}"
                raise OperatorError(f"{cause}; make room, or name another disk in TMPDIR")
            file.write(chunk)
        file.flush()
        yield file


def _choose_folder(path: Path) -> str:
    """On the disk with the most space, unless TMPDIR names one. /tmp is often in memory."""
    mounts = Path("/proc/self/mountinfo").read_text(errors="replace")
    in_memory = {os.makedev(int(major), int(minor)) for major, minor in IN_MEMORY.findall(mounts)}

    def is_usable(folder: str) -> bool:
        is_writable = os.path.isdir(folder) and os.access(folder, os.W_OK | os.X_OK)
        return is_writable and os.stat(folder).st_dev not in in_memory

    if is_usable(chosen := os.environ.get("TMPDIR", "")):
        return chosen
    if folders := [*filter(is_usable, ("/var/tmp", str(path.parent), DEFAULT_STATE_DIR))]:
        return max(folders, key=lambda folder: shutil.disk_usage(folder).free)
    undo = f"gzip -dc {_quote(path)} >{_quote(_name_plain(path))}"
    raise _refusal("it is compressed, and TMPDIR names no writable folder on a disk", undo)


def _refuse_repacked(file: BinaryIO | gzip.GzipFile, path: Path) -> None:
    members: list[tarfile.TarInfo] = []
    malformed = contextlib.suppress(*tarball.MALFORMED, MemoryError, RecursionError)
    with malformed, tarball.open_headers(cast(BinaryIO, file)) as tar:
        members += islice(tar, tarball.MEMBERS_MAX)
    is_first = any(at.name == FORMAT and at.offset_data == tarfile.BLOCKSIZE for at in members)
    if is_first and not any(member.isdir() for member in members):
        return
    names = {at.name: PurePosixPath(at.name) for at in members if PLAIN_NAME.fullmatch(at.name)}
    plain = _name_plain(path)
    for name, member in sorted(names.items(), reverse=True):  # the newest backup comes first
        if member.match("srpnode*.tar"):
            undo = f"tar -xOf {_quote(path)} {name} >{_quote(plain)}"
            raise _refusal(f"it is an archive that contains the backup {name}", undo)
        if member.name == SUMS and member.with_name(FORMAT) in names.values():
            folder = _quote(plain.with_suffix(".d"))
            steps = (
                f"mkdir {folder} && tar -C {folder} -xf {_quote(path)}",
                f"(cd {folder}/{member.parent} && cut -c67- {SUMS} | grep -vx {FORMAT} |"
                f" tar -c --format=gnu --hard-dereference {FORMAT} {SUMS}"
                f" --verbatim-files-from -T -) >{_quote(plain)}",
                f"rm -r {folder}",
            )
            raise _refusal("the backup was unpacked and packed again", " && ".join(steps))


def _name_plain(path: Path) -> Path:
    return path.with_name(f"plain-{path.name.partition('.')[0]}.tar")


def _quote(path: Path) -> str:
    return shlex.quote(str(path))


def _refusal(cause: str, undo: str) -> OperatorError:
    """The new file is private, and replaces none."""
    return OperatorError(f"{cause}; run this, and use the new file:\n  (umask 077; set -C; {undo})")
