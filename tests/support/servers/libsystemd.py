"""Takes the place of systemd.daemon, because `make test-relay` has no systemd-python.

It follows sd_notify(3) and sd_listen_fds(3). The tests of `make test-all` use the real module.
"""

import array
import os
import socket

FIRST_DESCRIPTOR = 3


def notify(status, fds=()):
    rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.sendmsg([status.encode()], rights, 0, os.environ["NOTIFY_SOCKET"])


def listen_fds(unset_environment=True):
    is_ours = os.environ.get("LISTEN_PID") == str(os.getpid())
    count = int(os.environ.get("LISTEN_FDS", "0")) if is_ours else 0
    descriptors = list(range(FIRST_DESCRIPTOR, FIRST_DESCRIPTOR + count))
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    if unset_environment:
        os.environ.pop("LISTEN_PID", None)
        os.environ.pop("LISTEN_FDS", None)
    return descriptors
