"""socket-relay.js with both versions of the unmodified reference peer, mostly in virtual time."""
