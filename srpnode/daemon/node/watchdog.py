"""Resets systemd's watchdog while every loop handles datagrams.

Its thread opens no file. So a stalled disk, which may stop the main thread, does not end the node.
"""

import threading

from srpnode.daemon.node.worker import StuckLoopError, Worker
from srpnode.errors import OperatorError
from srpnode.process import crash, systemd

INTERVAL_S = 5.0
CHECK_TIMEOUT_S = 2.0


class Watchdog:
    """Checks the loops from start() until stop()."""

    def __init__(self, workers: list[Worker]) -> None:
        self._workers = workers
        self._interval_s = min(INTERVAL_S, systemd.watchdog_s() / 3 or INTERVAL_S)
        self._stopped = threading.Event()
        self.problem = ""  # for the operator, from the last check; "" if all loops serve

    def start(self) -> None:
        """Starts the thread."""
        threading.Thread(target=self._run, name="watchdog", daemon=True).start()

    def stop(self) -> None:
        """Ends the thread after its present check."""
        self._stopped.set()

    def _run(self) -> None:
        while not self._stopped.is_set():
            self._check()
            if not self.problem:
                systemd.alive()
            self._stopped.wait(self._interval_s)

    def _check(self) -> None:
        """Updates `problem`, and chooses the loop whose frames a crash report would show."""
        problems, stuck_thread = [], 0
        for worker in self._workers:
            try:
                worker.check(min(CHECK_TIMEOUT_S, self._interval_s))
            except OperatorError as error:
                problems.append(str(error))
                if isinstance(error, StuckLoopError):
                    stuck_thread = worker.loop.thread_id()
        crash.set_stuck_thread(stuck_thread)
        self.problem = "; ".join(problems)
