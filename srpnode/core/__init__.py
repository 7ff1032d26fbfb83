"""Protocol: decides what to accept, cache and relay, without I/O. Start at receive.pxd.

Each folder answers one question, and its __init__.py is its map:

    access/    Who is served, and how much? It has the table of all limits, by packet type.
    cache/     Which packets are kept, and who gets them?
    contact/   Is a peer there, and where?
    meeting/   Who is introduced to whom?
    servers/   What does a node do with other servers?
    client/    How does a client reach its rooms and their members?
    control/   What passes between the core and its driver?

The files here serve all folders:

    node.pyx         the Python class, the sizes of the tables, and the tasks that timers run
    state.pxd        all state of one identity
    receive.pxd      follows one datagram to its handler
    stream.pxd       relays a packet from one peer to another
    selection.pxd    chooses the receivers of a publish, join or query
    choices.pxd      the list that holds such receivers
    output.pxd       writes and queues datagrams, within the limits on bandwidth
    peers.pxd        the table of peers, and their peer IDs
    membership.pxd   the clusters and rooms of each peer
    dedup.pxd        recognises duplicates
    ipv6.pxd         IPv6 endpoints

codec.pyx and the Python files have formats that other layers need too.

The core has four terms of its own:

    indexed peers    an identity's siblings and linked identities, or a client's bootstrap nodes
    hub              a node without subscriptions
    backfill         A client asks its peers for the packets that it missed while it was cut off.
    resupply         It offers its own cache to its nodes, after an outage or a node's restart.
"""
