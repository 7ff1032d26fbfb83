"""Waits for the disk in a thread, so that a stalled disk neither silences nor holds a process."""

import atexit
import queue
import threading
from collections.abc import Callable
from concurrent import futures
from typing import Any, TypeVar

Result = TypeVar("Result")

WAIT_S = 5  # for a job; after that, it continues in the background


class DiskThread:
    """Runs jobs one after the other. At its exit, the process waits WAIT_S for the rest.

    A ThreadPoolExecutor would wait there without a limit.
    """

    def __init__(self, name: str) -> None:
        self._thread = threading.Thread(target=self._work, name=name, daemon=True)
        self._jobs: queue.SimpleQueue[tuple[futures.Future[Any], Callable[[], Any]]]
        self._jobs = queue.SimpleQueue()
        self._overdue: futures.Future[Any] | None = None

    def run(self, function: Callable[[], Result]) -> futures.Future[Result]:
        """Waits for the result, unless an earlier job has shown that the disk is stalled."""
        if not self._thread.ident:
            self._thread.start()
            atexit.register(self._await_rest)
        job = self._submit(function)
        is_stalled = self._overdue is not None and self._overdue.running()
        if not is_stalled and futures.wait([job], WAIT_S).not_done:
            self._overdue = job
        return job

    def _submit(self, function: Callable[[], Result]) -> futures.Future[Result]:
        job: futures.Future[Result] = futures.Future()
        self._jobs.put((job, function))
        return job

    def _work(self) -> None:
        while True:
            job, function = self._jobs.get()
            if job.set_running_or_notify_cancel():
                try:
                    job.set_result(function())
                except Exception as error:
                    job.set_exception(error)

    def _await_rest(self) -> None:
        futures.wait([self._submit(lambda: None)], WAIT_S)


STATE_DISK = DiskThread("state files")
