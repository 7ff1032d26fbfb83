"""Finds a server's store and its applications, for commands that work beside the service."""

import errno
import os
import pwd
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from srpnode import disk
from srpnode.config.applications import cluster_id, retention_s
from srpnode.config.schema import Config
from srpnode.core.logwire import LogError
from srpnode.core.stamps import Stamps
from srpnode.daemon.health import sandbox
from srpnode.daemon.state import histories
from srpnode.daemon.state.owners import acting_as_owner
from srpnode.errors import OperatorError
from srpnode.history import identity
from srpnode.history.engine import Engine
from srpnode.history.engines import database_path, engine_name, location
from srpnode.process.journal import Journal

STDIO = Path("-")


@contextmanager
def explaining_errors(file: Path | str) -> Iterator[None]:
    """Turns errors of the engine and of files into OperatorError. `file` is the likely one."""
    try:
        yield
    except LogError as error:
        raise OperatorError(str(error)) from None
    except OSError as error:
        remedy = ""
        if isinstance(error, PermissionError):
            remedy = "; run this with sudo" if os.geteuid() else "; check its owner and mode"
        elif error.errno in (errno.ENOSPC, errno.EDQUOT):
            remedy = "; make room on its disk, or choose another"
        raise OperatorError(f"{error.filename or file}: {error.strerror}{remedy}") from None


def make_directory(path: Path, mode: int) -> None:
    """Whatever the umask is, and so that it survives a power failure."""
    if not path.is_dir():
        make_directory(path.parent, 0o755)
        path.mkdir(mode)
        path.chmod(mode)
        disk.sync_name(path)


def make_state_dir(directory: str, unit: str) -> None:
    """Gives a missing or empty directory to the user of an installed service, if root asks."""
    path = Path(directory).absolute()
    if os.geteuid() or path.resolve().is_relative_to("/etc"):  # a backup may be forged
        return
    with suppress(KeyError):  # that service is not installed
        user = pwd.getpwnam(sandbox.find_user(unit))
        with acting_as_owner(directory):
            make_directory(path, 0o700)
            descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
            is_reached_by_owner = os.fstat(descriptor).st_uid == os.geteuid()  # no planted link
        try:
            if is_reached_by_owner and {*os.listdir(descriptor)} <= {"lost+found"}:
                os.fchown(descriptor, user.pw_uid, user.pw_gid)
                os.fchmod(descriptor, 0o700)
        finally:
            os.close(descriptor)


def read_known(config: Config) -> histories.KnownHistories:
    """The histories that the node remembers."""
    with acting_as_owner(config.state_dir):
        return histories.KnownHistories(config.state_dir, Journal("error"))


def require_file(config: Config, known: histories.KnownHistories) -> None:
    """Only the service and an import create the database."""
    path = database_path(config)
    if engine_name(config) == "sqlite" and not disk.exists(path):
        remedy = describe_missing(config, known, []) or 'set history = "7d" in an [[application]]'
        raise OperatorError(f"{path} does not exist; {remedy}")


async def check_store(engine: Engine, config: Config, known: histories.KnownHistories) -> str:
    return describe_missing(config, known, await engine.identities(), await engine.stamps())


def describe_missing(
    config: Config,
    known: histories.KnownHistories,
    identities: list[str],
    present: Stamps | None = None,
) -> str:
    """Empty if the store has every history that the server has had."""
    if problem := known.find_problem(identity.named(identities), present, location(config)):
        return f"{problem}; {histories.MISSING_REMEDY}"
    return ""


def resolve(config: Config, name: str) -> str:
    """The cluster ID of an application. An ID stands for itself."""
    return next((cluster_id(e) for e in config.application if e.name == name), name).lower()


def is_cluster(cluster: bytes, wanted: str) -> bool:
    return wanted in (cluster.hex(), cluster.hex()[:16])


def find_cluster(config: Config, usage: dict[bytes, int], name: str) -> bytes:
    for cluster in usage:
        if is_cluster(cluster, resolve(config, name)):
            return cluster
    raise OperatorError(f"{name} has no history; `srpnode history` lists names and cluster IDs")


def find_cutoffs_ms(config: Config) -> dict[bytes, int]:
    """By cluster: the time before which its records are beyond the retention, if it has one."""
    return {
        bytes.fromhex(cluster_id(each)): int(1000 * (time.time() - retention_s(each)))
        for each in config.application
        if retention_s(each)
    }


def count(number: int, noun: str) -> str:
    """Without separators, for scripts that read the text."""
    return f"{number} {noun}{'s' * (number != 1)}"
