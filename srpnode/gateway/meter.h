/* Applies the node's bandwidth limits to datagrams that bypass the node, and counts the volume. */
#ifndef WEB_METER_H
#define WEB_METER_H

#include "applications.h"
#include "counts.h"
#include "session.h"

/* Headers around a datagram, a DTLS record, and on average a tunnel's frame. */
enum { WEB_UDP_HEADERS = 28, WEB_DTLS_HEADERS = 65, WEB_TUNNEL_HEADERS = 40 };

extern srp_applications web_applications;

/* Sets the limit for all relayed datagrams (0: none), and forgets applications and their usage. */
void web_meter_reset(uint64_t bytes_per_second);
void web_meter_add_application(const uint8_t cluster_id[32], uint64_t bytes_per_second);

/* payload: the session's account for the direction of the datagram */
web_charge web_meter_charge_for(web_session *session, srp_account *payload, const uint8_t *data,
                                uint32_t size);

/* Takes a datagram from the bucket of a limit, unless lighter accounts need the rest. */
bool web_meter_take(srp_bucket *bucket, const srp_rate *limit, web_charge charge);

/* Charges a datagram that enters and leaves the server. Returns false (counted) at a limit. */
bool web_meter_allow(const uint8_t *data, web_charge charge);

/* Counts only sessions that reach peers, so that refused clients cannot use up the quota. */
static inline void web_meter_count(const web_session *session, enum web_counter counter,
                                   uint32_t bytes)
{
    if (session->endpoint.is_charged) web_count[counter] += bytes;
}

#endif
