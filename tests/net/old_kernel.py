"""Refuses epoll_pwait2 and UDP_SEGMENT, as an old kernel or a filter of system calls does: for
the command given, else for a loop, and prints how often it woke while idle.
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import platform
import socket
import struct
import sys
import time

from tests.support.core.echo import Client, running

PR_SET_NO_NEW_PRIVS, PR_SET_SECCOMP, SECCOMP_MODE_FILTER = 38, 22, 2
SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO = 0x7FFF0000, 0x00050000
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
EPOLL_PWAIT2 = 441  # on every architecture
SETSOCKOPT = {"x86_64": 54, "aarch64": 208}
UDP_SEGMENT = 103


def refuse(system_call: int, error: int, values: tuple[int, ...] = ()) -> None:
    """From now on this process's call fails with the error. `values`: only if the second argument
    and those after it have these.
    """
    checks = [(0, system_call), *((24 + 8 * i, value) for i, value in enumerate(values))]
    steps = []
    for left, (offset, value) in zip(range(len(checks), 0, -1), checks, strict=True):
        steps += [(LOAD, 0, 0, offset), (JUMP_IF_EQUAL, 0, 2 * left - 1, value)]
    steps += [(RETURN, 0, 0, SECCOMP_RET_ERRNO | error), (RETURN, 0, 0, SECCOMP_RET_ALLOW)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = ctypes.create_string_buffer(
        struct.pack("HxxxxxxP", len(steps), ctypes.addressof(code))
    )
    libc = ctypes.CDLL(None, use_errno=True)
    for arguments in (
        (PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
        (PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0),
    ):
        if libc.prctl(*arguments) != 0:
            raise OSError(ctypes.get_errno(), "prctl")


def main() -> None:
    refuse(EPOLL_PWAIT2, errno.EPERM)
    segment = (socket.IPPROTO_UDP, UDP_SEGMENT)
    refuse(SETSOCKOPT[platform.machine()], errno.ENOPROTOOPT, segment)
    if sys.argv[1:]:
        os.execvp(sys.argv[1], sys.argv[1:])
    with running() as at, Client(at.to) as client:
        client.ask(range(200))
        at.finish_turn()
        before = at.count("turns")
        time.sleep(0.3)
        print(json.dumps({"idle_turns": at.count("turns") - before}))


main()
