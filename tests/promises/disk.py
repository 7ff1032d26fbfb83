"""A disk that keeps only what was synced, so that a test can cut its power.

`kill -9` cannot show a missing sync, because the kernel still has the data. Here syncs.c reports
each sync of a program, and the disk copies what POSIX then guarantees: the content of a file, or
the names in a folder.
"""

import errno
import os
import socket
import stat
import tempfile
import threading
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from tests.support.base.c_files import built

WHOLE_FILE_SYSTEM = b"s"
PROCESS_LOCK = "lock-"  # its process would be gone after a power failure


class Disk:
    """Serves the programs that are started with the words of `prefix` before their command."""

    def __init__(self):
        self._home = tempfile.TemporaryDirectory(prefix="disk-")  # a socket's path must be short
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(address := f"{self._home.name}/socket")
        self._listener.listen()
        self.prefix = ["env", f"LD_PRELOAD={built('syncs.so')}", f"TEST_DISK={address}"]
        self._synced = {}  # by inode: a file's bytes, or a folder's {name: (inode, mode)}
        self._pins = {}  # by inode: a descriptor, which keeps its number from being reused
        self._roots = []  # the folders that a sync of the whole file system reaches
        self._failure = None
        self._lock = threading.Lock()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()
        for descriptor in self._pins.values():
            os.close(descriptor)
        self._home.cleanup()

    def make_folder(self, folder):
        folder.mkdir(0o700)
        self._roots.append(folder)
        return folder

    def after_power_failure(self, folder, target):
        """Makes `target` the copy of `folder` that a power failure would leave at this moment."""
        status = folder.stat()
        with self._lock:
            self._restore(status.st_ino, status.st_mode, target)
        return target

    @contextmanager
    def failing(self, folder):
        """Each sync below this folder fails meanwhile. Yields the list of those paths."""
        failed = []
        self._failure = folder.resolve(), failed
        try:
            yield failed
        finally:
            self._failure = None

    def _serve(self):
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            with closing(connection), suppress(ConnectionError):  # the program may have been killed
                scope, descriptors, *_ = socket.recv_fds(connection, 1, 1)
                for descriptor in descriptors:
                    error = self._sync(scope, Path(f"/proc/self/fd/{descriptor}"))
                    os.close(descriptor)
                    connection.send(bytes([error]))

    def _sync(self, scope, link):
        path = link.readlink()
        folder, failed = self._failure or (None, [])
        if folder and path.is_relative_to(folder):
            failed.append(path)
            return errno.EIO
        reached = [link]
        if scope == WHOLE_FILE_SYSTEM:
            reached = [each for root in self._roots for each in (root, *root.rglob("*"))]
        with self._lock:
            for each in reached:
                self._copy(each)
        return 0

    def _copy(self, path):
        status = self._pin(path)
        if stat.S_ISREG(status.st_mode):
            self._synced[status.st_ino] = path.read_bytes()
        elif stat.S_ISDIR(status.st_mode):
            self._synced[status.st_ino] = names = {}
            for child in path.iterdir():
                with suppress(FileNotFoundError):  # another process may be renaming it
                    status = self._pin(child)
                    names[child.name] = status.st_ino, status.st_mode

    def _pin(self, path):
        descriptor = os.open(path, os.O_PATH)
        status = os.fstat(descriptor)
        if self._pins.setdefault(status.st_ino, descriptor) != descriptor:
            os.close(descriptor)
        return status

    def _restore(self, inode, mode, target):
        if stat.S_ISREG(mode):
            target.write_bytes(self._synced.get(inode, b""))
            target.chmod(stat.S_IMODE(mode))
        elif stat.S_ISDIR(mode):
            target.mkdir(stat.S_IMODE(mode))
            for name, child in self._synced.get(inode, {}).items():
                if not name.startswith(PROCESS_LOCK):
                    self._restore(*child, target / name)
