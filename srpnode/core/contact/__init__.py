"""Whether a peer is there, and where.

A new source pings us, and gets a pong and a ping. Its pong validates its endpoint, and a ping or
join with its NAT type connects it. Heartbeats then renew the validation. A peer is removed after
four heartbeat intervals without a validation, or three without any packet.

To follow that, read ping.pxd, and then validation.pxd:

    ping.pxd         handles pings and pongs, sends heartbeats, and removes silent peers
    validation.pxd   the challenge that proves an endpoint, and the cookie in later packets
    pong_form.pxd    writes pongs quickly
    traits.pxd       what a pong tells of its sender: its clock and its features
    keepalive.pxd    short keep-alives, which replace heartbeats between our own programs
    digests.pxd      the digests by which such a keep-alive also renews rooms and checks caches
    multihoming.pxd  which of our addresses a peer gets its datagrams from
    mtu.pxd          measures the largest datagram of a path
    reflection.pxd   discovers our own NAT type
    bootstrap.pxd    tracks which bootstrap nodes respond

An address is validated here, but access/ decides whether it is served.
"""
