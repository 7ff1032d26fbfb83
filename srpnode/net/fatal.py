"""The signals of a crash. No thread blocks them, because the kernel would then run no handler."""

from signal import Signals

FATAL_SIGNALS = (
    Signals.SIGABRT,
    Signals.SIGBUS,
    Signals.SIGFPE,
    Signals.SIGILL,
    Signals.SIGSEGV,
    Signals.SIGTRAP,
)
