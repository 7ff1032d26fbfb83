"""Clients: join() and connect(), the small API on top of the peer.

client.py and room.py are the public classes, and `blocking` has their twins for srpnode.sync.
Events leave through sender.py. All readers are a position in the room's log: see reader.py.
"""
