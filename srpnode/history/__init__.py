"""The room log: an ordered log of sealed events for each room, served by the HTTP service."""
