/* Whether a session may reach other peers. The node checks access tokens, and marks the result in
 * its pongs (core/verdicts.pxd). A session can always reach the node, to learn why it is refused.
 */
#ifndef WEB_ADMISSION_H
#define WEB_ADMISSION_H

#include "session.h"

/* is_exhausted: the quota refuses everybody. mark_ms: how long the mark of a pong holds. */
void web_admission_set(bool requires_token, bool is_exhausted, int64_t mark_ms);

/* Reads a pong from the main port of a node. */
void web_admission_read_pong(web_endpoint *endpoint, size_t node, const uint8_t *data,
                             uint32_t size);

/* Returns false (counted) unless a datagram may pass between the session and another peer. */
bool web_admission_allow(const web_endpoint *endpoint);

/* Stops charging a session to the quota once its marks have expired. */
void web_admission_expire(web_endpoint *endpoint);

#endif
