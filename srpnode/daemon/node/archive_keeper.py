"""Runs the archive beside the loops, so that neither they nor `srpnode status` wait for the disk.

The writer opens the archive, and then makes one commit after the other. The reader sleeps until a
core has a question. The daemon's own thread calls the public methods here. None of them waits for
the disk without a limit, and only close() waits at all.
"""

import os
import queue
import select
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import NamedTuple

from srpnode.archive import files
from srpnode.archive.archive import Archive
from srpnode.archive.cores import Core
from srpnode.archive.follow import LinkReport
from srpnode.archive.report import Report
from srpnode.archive.settings import Settings
from srpnode.archive.store import Store
from srpnode.config.schema import Config
from srpnode.daemon.node import archive_settings
from srpnode.daemon.node.archive_thread import ArchiveThread, Failure
from srpnode.daemon.node.federation import Remote, has_unfound_server
from srpnode.daemon.node.worker import Worker
from srpnode.net.clock import now_ns
from srpnode.process import journal
from srpnode.process.journal import Journal

PAUSE_S = 0.02  # between two commits, so that waiting clients cause at most 50 a second
GATHER_S = 0.02  # between two steps of the reader, while several clients have questions
STOP_S = 1  # for the steps in progress, before the loops stop
CLOSE_S = 7  # for the last commits; a container is killed 10 s after the signal
SLEEP_MAX_MS = 1000  # of the reader, so that a longer step means that it hangs
STALL_S = 10


class Purging(NamedTuple):
    cached: int  # the packets that a cache had
    stored: Future[int]  # those in the archive, once they are deleted


class ArchiveKeeper:
    """Make it before the loops start, and call start() once they run."""

    def __init__(self, config: Config, workers: Sequence[Worker], log: Journal) -> None:
        self._workers = workers
        self._log = log
        self._stopped = threading.Event()
        self._writer_woken = threading.Event()
        self._reader = ArchiveThread("reader", self._answer, self._stopped)
        self._threads = ArchiveThread("writer", self._write, self._stopped), self._reader
        self._expiring: set[bytes] = set()  # the clusters with a request of expire()
        self._logged: dict[ArchiveThread, Failure] = {}
        folder = Path(config.state_dir)
        if not config.cache.on_disk:
            self._delete_files(folder)
        self._archive = Archive(
            folder if config.cache.on_disk else None,
            archive_settings.choose(config),
            [worker.run for worker in workers],
            _read_clocks_ms,
            workers[0].cache_bytes,
        )
        self._archive.reserve_bytes = archive_settings.choose_reserve_bytes(config)
        self._archive.has_unfound_server = bool(config.peer)
        self._archive.wake_writer = self._writer_woken.set
        self._questions = select.poll()
        self._cores: dict[int, Core] = {}  # by the descriptor that signals their questions
        for worker, core in zip(workers, self._archive.cores, strict=True):
            self._questions.register(worker.notify_fd, select.POLLIN)
            self._cores[worker.notify_fd] = core
        self._asking: set[int] = set()  # a step that fails leaves them for the next one
        self._answer_ms: int | None = None  # when the reader has work without a new question

    def _delete_files(self, folder: Path) -> None:
        """Nothing else would end the packets in them."""
        try:
            files.delete_all(folder)
        except OSError as error:
            problem = f"cannot be deleted ({error.strerror}), and still has packets; delete it"
            self._log.write(journal.STATE, f"{error.filename}: {problem}")

    # --- the two threads ---

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def _write(self) -> None:
        """Makes one commit, and sleeps until the next is due or a client waits for it."""
        began_s = time.monotonic()
        self._writer_woken.clear()
        idle_ms = self._archive.write() - _now_ms()
        if idle_ms > 0 and not self._stopped.is_set():
            self._writer_woken.wait(idle_ms / 1000)
            self._stopped.wait(began_s + PAUSE_S - time.monotonic())

    def _answer(self) -> None:
        """Sleeps until there is work, and does it."""
        idle_ms = SLEEP_MAX_MS
        if self._asking:
            idle_ms = 0
        elif self._answer_ms is not None:
            idle_ms = min(max(self._answer_ms - _now_ms(), 0), SLEEP_MAX_MS)
        for descriptor, _ in self._questions.poll(idle_ms):
            os.eventfd_read(descriptor)
            self._asking.add(descriptor)
        if self._asking or self._answer_ms is not None:
            began_s = time.monotonic()
            self._answer_ms = self._archive.answer([self._cores[each] for each in self._asking])
            self._asking.clear()
            if self._archive.may_gather:  # waking up costs as much as several pages
                self._stopped.wait(began_s + GATHER_S - time.monotonic())

    def stop(self) -> None:
        """Ends the threads, so that the loops may stop."""
        self._stopped.set()
        self._writer_woken.set()
        os.eventfd_write(self._workers[0].notify_fd, 1)
        deadline_s = time.monotonic() + STOP_S
        for thread in filter(ArchiveThread.is_alive, self._threads):
            thread.join(max(deadline_s - time.monotonic(), 0))

    def close(self) -> None:
        """Saves the last packets, after the loops have stopped."""
        if not self._reader.ident:  # the start has failed
            return
        results: queue.SimpleQueue[str] = queue.SimpleQueue()
        threading.Thread(target=lambda: results.put(self._finish()), daemon=True).start()
        try:
            problem = results.get(timeout=CLOSE_S)
        except queue.Empty:
            problem = "its disk is stalled"
        self.write_journal()
        if problem:
            text = f"the archive may lack the last events ({problem}); none of them was confirmed"
            self._log.write(journal.STATE, text)

    def _finish(self) -> str:
        """Returns why it has failed, if it has."""
        for thread in self._threads:
            thread.join()
        try:
            self._archive.finish()
        except Exception as error:
            return type(error).__name__
        return self.report().failure

    # --- supervision ---

    def write_journal(self) -> None:
        """Logs the archive's notes and new failures. Only the daemon's thread may write there."""
        for note in self._archive.take_notes():
            self._log.write(journal.STATE, note)
        for thread in self._threads:
            failure = thread.last_failure
            if failure and failure != self._logged.get(thread):
                self._logged[thread] = failure
                text = f"{failure.text} at {failure.place}; it tries again"
                self._log.write(journal.TROUBLE, text, source=thread.name)

    def list_failures(self) -> list[str]:
        """The threads that have failed lately, or hang. A stalled writer is in report()."""
        failures = [thread.describe_failure() for thread in self._threads]
        if time.monotonic() - self._reader.stepped_s > STALL_S:
            failures.append("the archive's reader hangs, so programs get only the last hours")
        return list(filter(None, failures))

    @property
    def has_given_up(self) -> bool:
        """Whether only a restart can still help."""
        return any(thread.has_given_up for thread in self._threads)

    # --- settings and figures ---

    @property
    def settings(self) -> Settings:
        return self._archive.settings

    def configure(self, config: Config) -> None:
        """Applies a reloaded configuration with the next commit."""
        self._archive.reserve_bytes = archive_settings.choose_reserve_bytes(config)
        if (settings := archive_settings.choose(config)) != self.settings:
            self._archive.settings = settings
            self._writer_woken.set()

    def report(self) -> Report:
        return self._archive.report()

    def set_links(self, remotes: Sequence[Remote]) -> None:
        """Names the identities of other servers, whose packets the archive fetches."""
        peer_ids = (bytes.fromhex(remote.peer_id) for remote in remotes if remote.peer_id)
        self._archive.link_ids = frozenset(peer_ids)
        self._archive.has_unfound_server = has_unfound_server(remotes)

    def list_links(self) -> dict[str, LinkReport]:
        """How far the archive has read each of those identities, by peer ID."""
        follower = self._archive.follower
        return follower.report(_now_ms()) if follower else {}

    # --- removing packets ---

    def purge(self, cluster: bytes, room: bytes | None, age_s: int) -> Purging:
        """Hides the packets of at least this age, and begins to delete them. Readers are told."""
        stored: Future[int] = Future()
        cached = max(core.forget(cluster, room, age_s) for core in self._archive.cores)
        self._archive.purge(cluster, room, age_s, stored.set_result, is_told=True)
        return Purging(cached, stored)

    def submit(self, job: Callable[[Store], object]) -> None:
        """Runs a job within the next commit, and again if that fails."""
        self._archive.submit(job)

    def expire(self, cluster: bytes, age_s: int) -> None:
        """Like purge(), but readers get no notice. Raises OperatorError."""
        for core in self._archive.cores:
            core.forget(cluster, None, age_s)
        if cluster not in self._expiring:  # else requests would pile up while the disk fails
            self._expiring.add(cluster)
            self._archive.purge(cluster, None, age_s, lambda _: self._expiring.discard(cluster))


def _now_ms() -> int:
    return now_ns() // 1_000_000


def _read_clocks_ms() -> tuple[int, int]:
    """The wall clock and the uptime."""
    return time.time_ns() // 1_000_000, _now_ms()
