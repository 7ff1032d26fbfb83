/* All counters of the core. `srpnode status` and the metrics show the same names. Drops come first.
 * The first SRP_VERDICTS drops are the verdicts of the codec, in their order. */
#ifndef SRP_COUNTERS_H
#define SRP_COUNTERS_H

#include <stdint.h>
#include "wire.h"

#define SRP_DROP_LIST(X) \
    X(port_zero)          /* source port 0: no answer could reach it */                            \
    X(own_source)         /* from one of our own endpoints */                                      \
    X(probe_socket)       /* an unexpected datagram at the probe socket */                         \
    X(denied_prefix)      /* the access list refuses the source */                                 \
    X(denied_cluster)     /* the access list refuses the cluster */                                \
    X(rate_endpoint)      /* one peer sent too much this minute */                                 \
    X(rate_unvalidated)   /* above the limit of all unvalidated sources */                         \
    X(unvalidated)        /* a type that only validated peers may send */                          \
    X(reply_budget)       /* an answer that would exceed three bytes for each byte received */     \
    X(self_named)         /* claims our own peerId */                                              \
    X(name_taken)         /* claims the peerId of another validated endpoint */                    \
    X(name_unvalidated)   /* claims another peerId, which no pong has confirmed */                 \
    X(forged)             /* without the cookie that its sender has sent before */                 \
    X(pong_unasked)       /* answers no ping of ours */                                            \
    X(peers_full)         /* the table of known peers has no room */                               \
    X(peers_address)      /* more peers on one address than allowed */                             \
    X(peers_prefix)       /* more peers in one prefix than allowed */                              \
    X(parking_replaced)   /* a parked join or ping was replaced by another */                      \
    X(cluster_id)         /* join without a 32-byte cluster */                                     \
    X(packet_id)          /* publish without a 32-byte packetId */                                 \
    X(stale)              /* deadline or age exceeded */                                           \
    X(duplicate)          /* handled before */                                                     \
    X(hops)               /* hop limit reached */                                                  \
    X(claim)              /* a join or introduction without valid type, address or port */         \
    X(scope)              /* an address or port that we do not send to */                          \
    X(probe_budget)       /* too many datagrams to addresses that other peers told us */           \
    X(deferred_full)      /* too many joins wait to be relayed or echoed */                        \
    X(deferred_peer)      /* too many joins of one peer wait to be relayed or echoed */            \
    X(rendezvous_unknown) /* asks for a peer that we do not know */                                \
    X(intro_ignored)      /* an introduction, which only the peers of programs need */             \
    X(intro_stale)        /* an introduction that is too old or has travelled too far */           \
    X(intro_known)        /* introduces a peer that we were introduced to a moment ago */          \
    X(attempts_full)      /* too many connection attempts at once */                               \
    X(no_destination)     /* stream to a peer that we do not know */                               \
    X(no_route)           /* answer to a query that we did not relay */                            \
    X(summary)            /* a sync message without a valid summary */                             \
    X(sync_work)          /* the budget for computing summaries is used up */                      \
    X(sync_jobs)          /* too many cache synchronisations at the same time */                   \
    X(sync_summaries)     /* above the limit of summaries for one peer */                          \
    X(sync_share)         /* above the limit of stored packets for one peer: sent later */         \
    X(foreign_share)      /* above the limit of packets of other clusters for one peer */         \
    X(queue_full)         /* the output queue of this batch is full */                             \
    X(bandwidth)          /* the outgoing bandwidth limit */                                       \
    X(address_bandwidth)  /* the outgoing bandwidth limit of one address */                        \
    X(events_full)        /* the event queue is full, because the driver does not empty it */

#define SRP_COUNT_LIST(X) \
    X(in_datagrams) X(in_bytes) X(out_datagrams) X(out_bytes)                                      \
    X(in_ping) X(in_pong) X(in_intro) X(in_join) X(in_publish) X(in_stream) X(in_sync) X(in_query) \
    X(out_ping) X(out_pong) X(out_intro) X(out_join)                                               \
    X(out_publish) X(out_stream) X(out_sync) X(out_query)                                          \
    X(validations)        /* endpoints that answered a ping */                                     \
    X(connections)        /* peers that became connected */                                        \
    X(departures)         /* peers that stopped answering */                                       \
    X(peers_evicted)      /* forgotten, to make room for a new peer */                             \
    X(names_moved)        /* a peerId moved to another endpoint while its holder was silent */     \
    X(claims_wrong)       /* joins whose claimed endpoint is not the observed one */               \
    X(introductions)      /* pairs of peers */                                                     \
    X(rendezvous)         /* pairs introduced at the request of a third peer */                    \
    X(introductions_full) /* candidates above introductions_per_minute */                          \
    X(joins_relayed) X(joins_known) X(joins_echoed)                                                \
    X(deferred)           /* joins and pings that wait a moment */                                 \
    X(parked) X(unparked)                                                                          \
    X(cache_inserted) X(cache_ejected) X(cache_expired)                                            \
    X(cache_refused)      /* packets for which the cache has no place */                           \
    X(cluster_table_full) X(member_table_full)                                                     \
    X(dedup_evicted)      /* ids forgotten early: a duplicate of these may be handled again */     \
    X(fan_outs_narrowed)  /* sent to three: fan_out_packets_per_second was used up */              \
    X(crossings)          /* packets sent to peers outside their cluster */                        \
    X(crossings_refused)  /* packets not sent there: above cross_cluster_per_minute */             \
    X(queries_answered) X(answers_routed)                                                          \
    X(syncs_started) X(sync_summaries) X(sync_packets) X(sync_rounds)                              \
    X(reflections) X(reflections_failed)                                                           \
    X(attempts) X(attempts_direct) X(attempts_proxied) X(proxies_upgraded) X(ports_opened)         \
    X(published) X(unpublished) X(delivered)                                                       \
    X(network_changes)    /* recoveries from a new address, NAT mapping, outage or suspend */      \
    X(paths_failed)       /* direct paths that were replaced by a relay */                         \
    X(paths_narrow)       /* paths whose MTU is too small for a full packet */                     \
    X(relay_probes)       /* end-to-end probes sent through a relay */                             \
    X(route_table_full)   /* routes evicted or refused because the table was full */               \
    X(admission_cuts)     /* times that an overload halved the limit of unvalidated sources */

enum srp_counter {
    SRP_DROP_FIRST = 0,
    SRP_DROP_CODEC_LAST = SRP_VERDICTS - 1,
#define X(name) SRP_DROP_##name,
    SRP_DROP_LIST(X)
#undef X
    SRP_DROPS,
    SRP_COUNT_FIRST = SRP_DROPS - 1,
#define X(name) SRP_COUNT_##name,
    SRP_COUNT_LIST(X)
#undef X
    SRP_COUNTERS
};

/* NULL past the end. Index 0 (the verdict "ok") is unused. */
static inline const char *srp_counter_name(unsigned counter)
{
    static const char *const names[] = {
#define X(name) #name,
        SRP_DROP_LIST(X) SRP_COUNT_LIST(X)
#undef X
    };
    if (counter < SRP_VERDICTS)
        return srp_verdict_name((enum srp_verdict)counter);
    if (counter < SRP_COUNTERS)
        return names[counter - SRP_VERDICTS];
    return NULL;
}

#endif
