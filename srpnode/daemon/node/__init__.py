"""The node's process: its identities, their loops, and what steers them."""
