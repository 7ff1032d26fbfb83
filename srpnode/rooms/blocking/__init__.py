"""The classes of srpnode.sync, which pass each call to an event loop in the background."""
