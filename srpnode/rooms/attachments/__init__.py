"""Files that an event refers to. Each is a feed of its own, which only its author writes."""
