"""Restores the caches of all identities at the start, and then keeps their files up to date.

It writes in a thread of its own, so neither the loops nor `srpnode status` wait for the disk.
"""

import contextlib
import os
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO

from srpnode.config.load import has_history
from srpnode.config.schema import Config
from srpnode.daemon.node.worker import Worker
from srpnode.daemon.state import cache_replay, chunk_file, handover
from srpnode.daemon.state.cache_file import REPLAYED_MAX, REWRITE_SUFFIX, SUFFIX, CacheFile
from srpnode.daemon.state.chunk_file import ChunkFile
from srpnode.errors import OperatorError
from srpnode.process import journal, systemd
from srpnode.process.journal import Journal, Level

STEP_S = 0.25  # an outbox waits about so long for its confirmation
PURGE_WAIT_S = 5  # for the step in progress; the daemon's thread does nothing else meanwhile
SLOWEST_BYTES_PER_SECOND = 20_000_000  # assumed when asking systemd for more time


class CacheKeeper:
    def __init__(self, log: Journal) -> None:
        self._log = log
        self._files: dict[Worker, CacheFile] = {}
        self._lock = threading.Lock()  # for the files
        self._stopped = threading.Event()

    def restore(self, config: Config, workers: list[Worker], descriptors: Iterable[int]) -> None:
        """Fills the caches before their loops start. systemd has passed in the descriptors."""
        saved = workers if config.cache.on_disk else []
        paths = {each: os.path.join(config.state_dir, each.name + SUFFIX) for each in saved}
        _delete_other_files(config.state_dir, paths.values())
        for worker, path in paths.items():
            self._files[worker] = CacheFile(path, worker.cache_bytes, worker.run)
        self.follow(config)
        with handover.inherit(descriptors) as inherited:
            for worker in workers:
                _ask_for_time(REPLAYED_MAX * worker.cache_bytes)
                packets, problem = self._restore(worker, inherited)
                if packets or problem:
                    text = f"{worker.name}: restored {packets} cached packets"
                    text += f"; {problem}" if problem else ""
                    level = Level.WARNING if problem else Level.INFO
                    self._log.write(journal.STATE, text, level=level)

    def _restore(self, worker: Worker, inherited: dict[str, BinaryIO]) -> tuple[int, str]:
        """An older release has handed over what is newer than any file."""
        file = self._files.get(worker)
        cache, purged = inherited.get(worker.name), inherited.get(worker.name + handover.PURGED)
        purged_ids = handover.read_purged(worker.node, purged) if purged else []
        if cache:
            result = handover.read_cache(worker.node, cache)
        else:
            result = file.restore() if file and not purged else (0, "")
        if file:
            with contextlib.suppress(OSError):  # save_all() reports it
                for records in purged_ids:
                    file.add(chunk_file.RECORDS, records)
            file.save_all()
        return result

    def follow(self, config: Config) -> None:
        """Takes note of a reloaded configuration."""
        for file in self._files.values():
            file.yields_to_history = has_history(config)

    def start(self) -> None:
        """Starts the thread, once the loops run."""
        if self._files:
            threading.Thread(target=self._run, name="cache files", daemon=True).start()

    def _run(self) -> None:
        while not self._stopped.wait(STEP_S):
            for file in self._files.values():
                with self._lock, contextlib.suppress(OperatorError):  # the watchdog reports it
                    if not self._stopped.is_set():
                        file.step()

    def purge(self, worker: Worker, question: bytes) -> int:
        """Runs FORGET, also for the file. Returns the number of packets. Raises OperatorError."""
        if worker not in self._files:
            return cache_replay.forget(worker.run, question)
        if not self._lock.acquire(timeout=PURGE_WAIT_S):
            raise OperatorError("its disk is stalled; purge again once `status` no longer says so")
        try:
            return self._files[worker].purge(question)
        finally:
            self._lock.release()

    def list_problems(self) -> list[str]:
        """Why files may lack confirmed packets, each reason once."""
        return sorted({file.explain_unsaved() for file in self._files.values()} - {""})

    def pause(self) -> None:
        """Ends the thread's work, so that the loops may stop."""
        self._stopped.set()
        with self._lock:
            pass

    def close(self) -> None:
        """Saves the rest, after the loops have stopped."""
        for worker, file in self._files.items():
            if not worker.loop.alive():
                _ask_for_time(worker.cache_bytes)
                file.finish()
            problem = "its loop did not stop" if worker.loop.alive() else file.problem
            if problem:
                text = f"{worker.name}: cached packets may be lost, because {problem}"
                self._log.write(journal.STATE, text)


def _delete_other_files(state_dir: str, kept: Iterable[str]) -> None:
    """Nothing else would end the packets of a removed identity, or of a cache without a file."""
    folder = Path(state_dir)
    found = {*folder.glob(f"*{SUFFIX}"), *folder.glob(f"*{SUFFIX}{REWRITE_SUFFIX}")}
    for path in found - set(map(Path, kept)):
        with contextlib.suppress(OSError, ValueError):  # not a file of ours
            ChunkFile.open(str(path)).close()
            path.unlink()


def _ask_for_time(size_bytes: int) -> None:
    systemd.extend_timeout(5 + size_bytes / SLOWEST_BYTES_PER_SECOND)
