"""Clients: QUIC for byte streams, with ngtcp2 and GnuTLS, driven by the loop of a peer.

packaging/ngtcp2.patch adapts BBR to random loss and jitter. It has these known limits:

* Jitter that keeps packets in order looks like congestion, unless over 3 % are lost at random.
* On a link with jitter, QUIC can overlook congestion in a short queue, and leave TCP less.
* If a line with a buffer of several seconds slows to a tenth, a stream can keep that buffer full.
"""
