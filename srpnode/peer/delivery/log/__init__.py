"""The client of the room log. See docs/history-protocol.md."""
