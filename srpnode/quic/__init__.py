"""QUIC for byte streams between peers: ngtcp2 and GnuTLS, driven by the loop of a peer."""
