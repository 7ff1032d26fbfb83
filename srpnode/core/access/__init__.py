"""Who is served, and how much.

    permissions.pxd    the addresses and clusters that rules, blocks and tokens allow
    cluster_rules.pxd  the index in which it finds the rule for a cluster or room
    token_check.pxd    checks a token or the federation secret, in a peer's pong
    token_proof.pxd    the other end: proves ours
    takeover.pxd       lets a device replace its old endpoint at peers_per_subject
    verdicts.pxd       tells a client that it is admitted, or why it is refused
    admission.pxd      rate limits on what a source may send
    applications.pxd   the limits of each [[application]]
    fairness.pxd       makes the heaviest users of a bandwidth limit lose first
    volume.pxd         the traffic that the monthly quota leaves out
    rate.pxd           token buckets

The table lists the limits of a node in the order in which a packet meets them. Keys are those of
[limits], unless they name another table. A word in capitals stands for the rows of that name.
Before any limit, the rules may refuse the address (drop_denied_prefix). After the first limits on
the sender, they may refuse the cluster (drop_denied_cluster). Only pings, pongs and direct joins
may come from an unvalidated source (drop_unvalidated), and stream packets from another port of a
validated peer's address. Packets from the archive enter the cache through
cache/restore.pxd, so a limit in cache/publish.pxd misses them.

packet    limit                                               counter
--------  --------------------------------------------------  ---------------------------------
ping      CONTROL if the source is validated, else NEWCOMER
          unvalidated_per_second also for a validated /24     drop_rate_unvalidated
            that sends more than 1000 a second
          REPLY for the pong

pong      CONTROL if the source is validated
          16 refused tokens a second from one endpoint        drop_rate_unvalidated
          issuer.peers_per_subject                            drop_subject_peers
          peers_per_address                                   drop_peers_address
          peers_per_prefix                                    drop_peers_prefix
          peers, if no other peer can be evicted              drop_peers_full

join,     GOSSIP if the source is validated, else NEWCOMER
direct    application.peers                                   drop_application_peers
          the tables of rooms, whose size follows peers       cluster_table_full,
                                                              member_table_full
          introductions_per_minute for each end of a pair,    introductions_full,
            then SEND                                         members_postponed
          DEFER for echoes and reminders, then SEND
          SEND for copies to its cluster and to a [[peer]],
            CARRY for copies to other peers

join,     GOSSIP
relayed   DEFER
          probes_per_minute, unless its sender is the         drop_probe_budget
            rendezvous peer
          SEND

publish   GOSSIP, which does not count a recent duplicate
          cache.max_bytes, or application.cache_bytes         cache_ejected
          the same, for packets that wait for the archive     cache_dropped
          fan_out_packets_per_second                          fan_outs_narrowed
          SEND for members, CARRY for copies to other rooms,
            and only QUEUE for a sibling or a [[peer]]
          introducer_per_minute for a copy to a [[peer]], if  drop_sync_share
            a busy /24 publishes to a room without members

stream    CONTROL
          introductions_per_minute, only for a relay pong     introductions_full
          SEND

query     CONTROL
          GOSSIP for a question, unless it wants a receipt
          ARCHIVE if the cache lacks the packet
          cross_cluster_per_minute beyond its cluster         crossings_refused
          fan_out_packets_per_second if it names no room      fan_outs_narrowed
          return_routes for the answer to a relayed question  drop_no_route
          SEND, or REPLY for a receipt

sync      CONTROL
          the CPU budget for summaries, pages and digests     drop_sync_work
          ARCHIVE for a page, a list or a linked server
          the pace of an upload, while the archive lags       uploads_slowed
          sync_jobs                                           drop_sync_jobs
          the pace of uploads.pxd, which only postpones
          sync_summaries_per_minute, then SEND                drop_sync_summaries
          STORED for packets of the peer's rooms, else CARRY
          only SEND for a page, and for the room of a join
            with our cookie; REPLY for a keep-alive
          copies for a linked server wait for half of
            introducer_per_minute and of the node's bandwidth,
            then QUEUE

intro     CONTROL; a node then ignores it                     drop_intro_ignored

Limits on a sender (receive.pxd, admission.pxd)
NEWCOMER  half of the send buffer, for our own subnet         drop_subnet_backlog
          unvalidated_per_second                              drop_rate_unvalidated
          parked, for a join or a connection ping             drop_parking_replaced
CONTROL   control_per_minute                                  drop_rate_endpoint
GOSSIP    replicated_per_minute, or introducer_per_minute     drop_rate_endpoint
            for a [[peer]]; then, except for a question, one
            reserve of introducer_per_minute for all peers
ARCHIVE   the CPU budget, except for a linked server          drop_sync_work
          a fifth of the waiting questions for one address    drop_archive_busy
DEFER     deferred_joins_per_peer                             drop_deferred_peer
          deferred_joins                                      drop_deferred_full

Limits on a receiver (output.pxd, selection.pxd, cache/push.pxd)
CARRY     cross_cluster_per_minute                            crossings_refused
          sync_per_minute with low priority, then SEND        drop_foreign_share
STORED    sync_per_minute, then SEND. A [[peer]] has          drop_sync_share
            introducer_per_minute instead, for any room, and
            gets one whole cache at once, and a further one
            in each ten minutes
REPLY     three times the size of the request                 drop_reply_budget
          a quarter of bandwidth_out_bytes_per_second for     drop_bandwidth
            all that a private node has not admitted
          QUEUE
SEND      address_out_bytes_per_second, then QUEUE            drop_address_bandwidth
QUEUE     queue_datagrams                                     drop_queue_full
          application.bytes_per_second, for a publish,        drop_application_bandwidth
            stream or query
          bandwidth_out_bytes_per_second, which a throttling  drop_bandwidth
            monthly quota lowers

So a relayed stream packet meets control_per_minute, address_out_bytes_per_second, queue_datagrams,
application.bytes_per_second and bandwidth_out_bytes_per_second. At each limit in bytes, the
heaviest users lose first (fairness.pxd).

CONTROL and GOSSIP drain one bucket of the sender, each at its own rate; only questions have another
one. So a large burst of publishes can briefly drop the sender's stream packets.

Many callers may use only a part of a bucket (rate.pxd). That limits their bursts, and gives other
callers priority, but a steady flow alone still gets the whole rate. For example, heartbeats may use
the whole bucket of address_out_bytes_per_second, and a flood of stream packets about half.
These shares keep an attacker from using up a whole limit:

unvalidated_per_second    Any source can use three eighths. Half is for sources that keep retrying,
                          as real clients do, and an eighth for the addresses of validated peers.
                          No other flow can use these two reserves. Under overload the node lowers
                          the limit, down to 1/32.
probes_per_minute         One /24 gets at most a sixteenth. Three quarters of the total, and of each
                          network's share, are for addresses that a [[peer]] reported.
sync_per_minute           Half is for the packets of the peer's own rooms. A peer can receive twice
                          the limit in its first minute.
cross_cluster_per_minute  It applies separately to publishes, joins and queries. Half of each limit
                          is for networks that send few of them.
"""
