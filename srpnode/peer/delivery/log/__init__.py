"""The client of the room log. See docs/internals/history-protocol.md."""
