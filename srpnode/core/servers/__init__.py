"""What a node does with other servers.

Each identity knows its siblings, the other identities of its server, and has a link to each remote
identity (links.pxd). Both are indexed peers, which contact/bootstrap.pxd adds and removes.

Which servers get a packet? (relaying.pxd)
    A new publish goes to the siblings and to two other servers, from the identity at which it
    enters a server. Summaries repair what a link loses (cache/sync.pxd). A join or a query goes to
    a few random indexed peers; meeting/join.pxd and selection.pxd say how many.

A refill gets the caches of the linked servers (refill.pxd)
    It starts   for each remote identity when its first pong arrives, after our start or after the
                link was added. Meanwhile, comparisons with servers wait (links.pxd). After a
                reboot, so do the retained packets for new members (cache/retention.pxd).
    It ends     for that identity when we have read its listings to their end, and every packet that
                we lacked has come or is gone. A server that supplies no listings compares summaries
                instead, and we may have to guess the end. From the outcomes of all links,
                daemon/node/refill.py decides when the server is ready.

The steps of a refill:

    listings.pxd   the format of its packets
    fetch.pxd      reads the cache of one remote identity
    supply.pxd     the other end: serves our cache
    merge.pxd      puts a fetched packet into a cache that is in use
    reorder.pxd    moves the packets that arrive meanwhile behind the fetched ones
    guesses.pxd    guesses the end for a server that supplies no listings
"""
