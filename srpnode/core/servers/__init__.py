"""What a node does with other servers.

Each identity knows its siblings, the other identities of its server, and has a link to each remote
identity (links.pxd). Both are indexed peers, which contact/bootstrap.pxd adds and removes.

Which servers get a packet? (relaying.pxd)
    A new publish goes to the siblings and to two other servers, from the identity at which it
    enters a server. A join or a query goes to a few random indexed peers; meeting/join.pxd and
    selection.pxd say how many.

A refill gets the caches of the linked servers (refill.pxd)
    It starts   for each remote identity when its first pong arrives, after our start or after the
                link was added. Meanwhile, comparisons with servers wait (links.pxd). After a
                reboot, so do the retained packets for new members (cache/retention.pxd).
    It ends     for that identity when we have read its listings to their end, and every packet that
                we lacked has come or is gone. A server that supplies no listings compares summaries
                instead, and we may have to guess the end. From the outcomes of all links,
                daemon/node/refill.py decides when the server is ready.

The news repair what a link loses (news.pxd)
    After the refill, we keep the cursor, and read on from it every 15 seconds. So do siblings.
    While a link is unread, the times of readers stay back (lag.pxd). A server of 0.19.0 lists no
    news, so it compares summaries instead (cache/sync.pxd, overlap.pxd, evicted.pxd).

The steps of a reading, for a refill or for the news:

    listings.pxd   the format of its packets
    fetch.pxd      reads the cache of one identity
    supply.pxd     the other end: serves our cache
    merge.pxd      puts a fetched packet into a cache that is in use
    reorder.pxd    moves the packets that arrive during a refill behind the fetched ones
    losses.pxd     adopts the source's losses of packets that we have never read
    guesses.pxd    guesses the end for a server that supplies no listings
"""
