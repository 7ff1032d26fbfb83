"""Whether a peer is there, and where."""
