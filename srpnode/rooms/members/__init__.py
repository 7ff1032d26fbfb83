"""The members of a room: presence, broadcasts and calls, over sessions."""
