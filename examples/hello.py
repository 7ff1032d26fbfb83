"""Sends a line to a room, and prints the room's last ten lines. With `make run` running:

export SRPNODE_SECRET=$(openssl rand -hex 16)
python examples/hello.py http://127.0.0.1:3516 "good morning"

web/examples/first.html shows the same lines if its address has this secret after the #.
"""

import os
import sys

from srpnode.sync import join

if len(sys.argv) != 3 or not os.environ.get("SRPNODE_SECRET"):
    sys.exit(__doc__)
server, text = sys.argv[1:]

with join(server, "hello", os.environ["SRPNODE_SECRET"]) as room:
    room.send("said", {"text": text})
    for event in room.latest("said", 10):
        print(repr(event.data))
