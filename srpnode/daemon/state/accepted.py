"""Makes the configuration that a process accepts survive a power failure.

Neither a shell nor cp syncs a file. It could come back empty, which is valid and admits everybody.
"""

import errno
import os
from collections.abc import Iterable

from srpnode import disk
from srpnode.config.load import Loaded
from srpnode.process.disk_thread import DiskThread

# A read-only file system has nothing to write, and a folder may be searchable but not readable.
HARMLESS = (errno.EROFS, errno.EACCES)
CONFIGURATION_DISK = DiskThread("configuration")  # often not the disk of state_dir
STALLED = "the configuration may not survive a power failure, because its disk is stalled"


def sync(loaded: Loaded, secret_files: Iterable[str] = ()) -> list[str]:
    """Writes the files and their names to the disk. Returns a warning for each failure."""
    paths = [*loaded.files, *secret_files]
    if loaded.files:
        paths.append(f"{loaded.files[0]}.d")  # a deleted drop-in must not return
    stored = [path for path in paths if os.path.isfile(path) or os.path.isdir(path)]  # no pipes
    targets = [os.path.realpath(path) for path in stored]
    folders = [os.path.dirname(os.path.abspath(path)) for path in (*stored, *targets)]
    job = CONFIGURATION_DISK.run(lambda: _sync_each(dict.fromkeys(targets + folders)))
    return job.result() if job.done() else [STALLED]


def _sync_each(paths: Iterable[str]) -> list[str]:
    warnings = []
    for path in paths:
        try:
            disk.sync(path)
        except OSError as error:
            if error.errno not in HARMLESS:
                problem = f"may not survive a power failure ({error.strerror}); check the disk"
                warnings.append(f"{path}: {problem}")
    return warnings
