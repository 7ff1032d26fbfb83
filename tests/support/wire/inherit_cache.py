"""Runs a node with a saved cache, as systemd does: python inherit_cache.py FILE COMMAND..."""

import os
import sys

FIRST_DESCRIPTOR = 3
IDENTITIES = "ab"

if __name__ == "__main__":
    with open(sys.argv[1], "rb") as file:
        saved = file.read()
    for wanted, name in enumerate(IDENTITIES, FIRST_DESCRIPTOR):
        os.dup2(os.memfd_create(f"cache-{name}", 0), wanted)
        os.write(wanted, saved)
    os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(IDENTITIES)))
    os.execvp(sys.argv[2], sys.argv[2:])
