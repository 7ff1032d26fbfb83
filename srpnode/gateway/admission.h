/* Whether a session may reach other peers. The node checks access tokens, and marks the result in
 * its pongs (access/verdicts.pxd). A session can always reach the node, to learn why it is refused.
 *
 * A peer that has left the node gets no verdict, and a UDP peer is no session. So pongs and
 * introductions also have the hash of the subject, which the gateway compares with the revoked
 * ones.
 */
#ifndef WEB_ADMISSION_H
#define WEB_ADMISSION_H

#include "session.h"
#include "wire.h"

/* is_exhausted: the quota refuses everybody. mark_ms: how long the mark of a pong holds. */
void web_admission_set(bool requires_token, bool is_exhausted, int64_t mark_ms);

/* Applies the hashes of the revoked subjects, sorted, to all sessions and their contacts. */
void web_admission_revoke(const void *hashes, size_t size);

/* Notes the subject in an introduction for its contact (or NULL). Returns the offset, or 0. */
uint32_t web_admission_read_intro(const web_endpoint *endpoint, web_contact *contact,
                                  const uint8_t *data, const srp_frame *frame);

/* Reads a pong from the main port of a node. */
void web_admission_read_pong(web_endpoint *endpoint, size_t node, const uint8_t *data,
                             uint32_t size);

/* Reads a sync packet from there. A response to a short keep-alive (contact/keepalive.pxd) prolongs
 * the mark and tells the cookie, as a pong does. */
void web_admission_read_sync(web_endpoint *endpoint, size_t node, const uint8_t *data,
                             uint32_t size);

/* Returns false (counted) unless a datagram may pass between the session and a contact (or NULL).
 */
bool web_admission_allow(const web_endpoint *endpoint, const web_contact *contact);

/* Stops charging a session to the quota once its marks have expired. */
void web_admission_expire(web_endpoint *endpoint);

#endif
