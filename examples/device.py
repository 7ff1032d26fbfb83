"""A device that reports its free disk space, and loses no reading while the server is away.

export SRPNODE_SECRET=$(openssl rand -hex 16)
python examples/device.py http://127.0.0.1:3516 STATE_FOLDER

worker.py saves the readings. To control the device, use the same secret in another terminal:

export SRPNODE_SERVER=http://127.0.0.1:3516 SRPNODE_APPLICATION=hello
srpnode room follow reading
srpnode room set paused true
srpnode room members
srpnode room call ID measure
"""

import os
import shutil
import signal
import socket
import sys
import threading

from srpnode import Value
from srpnode.sync import join

INTERVAL_S = 10
SETTINGS_S = 2  # to wait for the settings, before the defaults apply

if len(sys.argv) != 3 or not os.environ.get("SRPNODE_SECRET"):
    sys.exit(__doc__)
server, state = sys.argv[1:]

is_paused = False
has_settings = threading.Event()
stop = threading.Event()
for number in (signal.SIGINT, signal.SIGTERM):
    signal.signal(number, lambda *_: stop.set())


def measure() -> dict[str, int]:
    return {"free_bytes": shutil.disk_usage(state).free}


def set_paused(value: Value | None) -> None:
    global is_paused
    is_paused = value is not None and value.data is True
    print("paused" if is_paused else "reporting", flush=True)
    has_settings.set()


# The state keeps the device's ID and its unsent readings across restarts.
# With local_first it also keeps the last settings, so a paused device stays paused offline.
with join(server, "hello", os.environ["SRPNODE_SECRET"], state=state, local_first=True) as room:
    room.handle("measure", lambda call: measure())
    room.set_presence({"host": socket.gethostname()})
    room.on_value("paused", set_paused)
    has_settings.wait(SETTINGS_S)
    while not stop.is_set():
        if not is_paused:
            room.queue("reading", measure())
        stop.wait(INTERVAL_S)
