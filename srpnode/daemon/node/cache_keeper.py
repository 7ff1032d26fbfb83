"""Restores the caches of all identities at the start, and then keeps their files up to date.

Each file has a thread of its own, so neither the loops nor `srpnode status` wait for the disk.
It saves every STEP_S, and at once when the core says that a client waits for a confirmation.
"""

import contextlib
import os
import select
import threading
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO

from srpnode.config.load import has_history
from srpnode.config.schema import Config
from srpnode.daemon.node.worker import Worker
from srpnode.daemon.state import cache_replay, cache_rewrite, handover
from srpnode.daemon.state.cache_file import SUFFIX, CacheFile, Unsaved
from srpnode.daemon.state.chunk_file import ChunkFile
from srpnode.errors import OperatorError
from srpnode.process import journal, systemd
from srpnode.process.journal import Journal, Level

STEP_S = 0.25
PAUSE_S = 0.02  # after each save, so that waiting clients cause at most 50 a second
PURGE_WAIT_S = 5  # for the step in progress; the daemon's thread does nothing else meanwhile
SLOWEST_BYTES_PER_SECOND = 20_000_000  # assumed when asking systemd for more time


class CacheKeeper:
    def __init__(self, log: Journal) -> None:
        self._log = log
        self._files: dict[Worker, CacheFile] = {}
        self._locks: dict[Worker, threading.Lock] = {}  # for the files
        self._stopped = threading.Event()

    def restore(self, config: Config, workers: list[Worker], descriptors: Iterable[int]) -> None:
        """Fills the caches before their loops start. systemd has passed in the descriptors.

        The node relays nothing meanwhile, so each cache gets a thread.
        """
        saved = workers if config.cache.on_disk else []
        paths = {each: os.path.join(config.state_dir, each.name + SUFFIX) for each in saved}
        _delete_other_files(config.state_dir, paths.values())
        for worker, path in paths.items():
            self._files[worker] = CacheFile(path, worker.cache_bytes, worker.run)
            self._locks[worker] = threading.Lock()
        self.follow(config)
        file_bytes = sum(map(_measure_bytes, paths.values()))
        _ask_for_time(file_bytes + 2 * sum(worker.cache_bytes for worker in workers))
        with handover.inherit(descriptors) as inherited, ThreadPoolExecutor(len(workers)) as pool:
            results = list(pool.map(lambda worker: self._restore(worker, inherited), workers))
        for worker, (packets, problem) in zip(workers, results, strict=True):
            if packets or problem:
                text = f"{worker.name}: restored {packets} cached packets"
                text += f"; {problem}" if problem else ""
                level = Level.WARNING if problem else Level.INFO
                self._log.write(journal.STATE, text, level=level)

    def _restore(self, worker: Worker, inherited: dict[str, BinaryIO]) -> tuple[int, str]:
        """An older release has handed over what is newer than any file."""
        file = self._files.get(worker)
        cache, purged = inherited.get(worker.name), inherited.get(worker.name + handover.PURGED)
        if purged:
            handover.read_purged(worker.node, purged)
        if cache:
            result = handover.read_cache(worker.node, cache)
        else:
            result = file.restore() if file and not purged else (0, "")
        if file:
            file.save_all()
        return result

    def follow(self, config: Config) -> None:
        """Takes note of a reloaded configuration."""
        for file in self._files.values():
            file.yields_to_history = has_history(config)

    def start(self) -> None:
        """Starts the threads, once the loops run."""
        for worker in self._files:
            name = f"cache file {worker.name}"
            threading.Thread(target=self._run, args=(worker,), name=name, daemon=True).start()

    def _run(self, worker: Worker) -> None:
        file = self._files[worker]
        requests = select.poll()
        requests.register(worker.notify_fd, select.POLLIN)
        step_at_s = time.monotonic() + STEP_S
        while not self._stopped.wait(PAUSE_S):
            if requests.poll(1000 * max(step_at_s - time.monotonic(), 0)):
                os.eventfd_read(worker.notify_fd)
            with self._locks[worker], contextlib.suppress(OperatorError):  # the watchdog reports it
                if self._stopped.is_set():
                    return
                if time.monotonic() < step_at_s:
                    file.save()
                else:
                    step_at_s = time.monotonic() + STEP_S
                    file.step()

    def purge(self, worker: Worker, question: bytes) -> int:
        """Runs FORGET, also for the file. Returns the number of packets. Raises OperatorError."""
        if worker not in self._files:
            return cache_replay.forget(worker.run, question)
        if not self._locks[worker].acquire(timeout=PURGE_WAIT_S):
            raise OperatorError("its disk is stalled; purge again once `status` no longer says so")
        try:
            return self._files[worker].purge(question)
        finally:
            self._locks[worker].release()

    def list_unsaved(self) -> list[Unsaved]:
        """Why files lack packets, each reason once."""
        return sorted(set(filter(None, (file.explain_unsaved() for file in self._files.values()))))

    def list_problems(self) -> list[str]:
        """Only the reasons of list_unsaved()."""
        return sorted({each.reason for each in self.list_unsaved()})

    def pause(self) -> None:
        """Ends the work of the threads, so that the loops may stop."""
        self._stopped.set()
        for lock in self._locks.values():
            with lock:
                pass

    def close(self) -> None:
        """Saves the rest, after the loops have stopped."""
        for worker, file in self._files.items():
            problem = "its loop did not stop"
            if not worker.loop.alive():
                _ask_for_time(worker.cache_bytes)
                file.finish()
                unsaved = file.explain_unsaved()
                problem = unsaved.reason if unsaved else ""
            if problem:
                text = f"{worker.name}: {file.path} may lack cached packets: {problem}"
                self._log.write(journal.STATE, text)


def _delete_other_files(state_dir: str, kept: Iterable[str]) -> None:
    """Nothing else would end the packets of a removed identity, or of a cache without a file."""
    folder = Path(state_dir)
    found = {*folder.glob(f"*{SUFFIX}"), *folder.glob(f"*{SUFFIX}{cache_rewrite.SUFFIX}")}
    for path in found - set(map(Path, kept)):
        with contextlib.suppress(OSError, ValueError):  # not a file of ours
            ChunkFile.open(str(path)).close()
            path.unlink()


def _measure_bytes(path: str) -> int:
    try:
        return os.path.getsize(path)
    except OSError:
        return 0


def _ask_for_time(size_bytes: int) -> None:
    systemd.extend_timeout(5 + size_bytes / SLOWEST_BYTES_PER_SECOND)
