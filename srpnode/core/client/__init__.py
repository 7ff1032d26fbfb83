"""The client's half of the core: the rooms that it has joined, and its paths to their members.

It is compiled into the same extension as the rest. In a node it has nothing to do, because a node
joins no room and keeps no routes.

Rooms:

    subscriptions.pxd   the rooms that the application has joined, and their joins
    catchup.pxd         fetches their cached packets
    visits.pxd          lets that begin at the application's last visit
    custody.pxd         publishes a packet, and has another peer confirm it

Paths, of which paths.pxd has the states:

    paths.pxd           chooses between a direct path and a relay
    routes.pxd          the table of candidate paths, by peer ID
    punch.pxd           connects to an introduced peer through the NATs
    lan.pxd             connects to a peer on the local network
    relay_probe.pxd     tests a relayed path
    stream_check.pxd    tests that a direct path carries streams
    confirmation.pxd    lets the traffic of a session replace those tests
    rebinding.pxd       keeps a forgetful NAT open
    parting.pxd         ends a path after the last shared room
"""
