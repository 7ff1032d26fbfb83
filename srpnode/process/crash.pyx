"""Has a server process report a fatal signal on standard error before it dies of that signal.

crash_handler.c writes the report, and packaging/resolve-crash turns its frames into source lines.
"""

import faulthandler
import sys

from posix.unistd cimport STDERR_FILENO

from srpnode import __version__
from srpnode.net.fatal import FATAL_SIGNALS
from srpnode.process.journal import Journal, Level

cdef extern from "crash_handler.h" nogil:
    void crash_catch(int number, const char *heading)
    void crash_prepare_thread()
    void crash_set_stuck_thread(int thread_id)


def install(str process):
    """Installs the handlers. Call it once, in the main thread. `process` names it in reports."""
    if sys.stderr is None:  # its descriptor may come to belong to any file
        return
    faulthandler.enable(STDERR_FILENO)  # this also gives the main thread a signal stack
    priority = f"<{Level.ERROR.value}>" if Journal().structured else ""
    for number in FATAL_SIGNALS:
        heading = f"{priority}crash: {process} of srpnode {__version__} got {number.name}".encode()
        crash_catch(number, heading)


def prepare_thread():
    """Gives the calling thread a signal stack, so that it can report a stack overflow."""
    crash_prepare_thread()


def set_stuck_thread(int thread_id):
    """Names the thread that reports a SIGABRT from another process, by its native ID. 0: none."""
    crash_set_stuck_thread(thread_id)
