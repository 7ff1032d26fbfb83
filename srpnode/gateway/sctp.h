/* SCTP and data channels (RFC 8831, RFC 8832) by usrsctp.
 *
 * usrsctp keeps global state, so a process has one gateway. It writes its name for an association
 * into cookies that the browser sees: that name is the id of the session, not a pointer. */
#ifndef WEB_SCTP_H
#define WEB_SCTP_H

#include <stdbool.h>
#include <stdint.h>

struct socket; /* of usrsctp */

typedef struct web_channel {
    struct socket *socket; /* NULL: there is none */
    uint16_t stream;
    uint32_t queue_bytes; /* limit of the send queue */
} web_channel;

/* What usrsctp has for a session. */
typedef struct web_sctp_events {
    void (*on_packet)(uint32_t session, const void *packet, uint32_t size); /* for the browser */
    void (*on_channel)(uint32_t session, uint16_t stream, const uint8_t *label, uint32_t size);
    void (*on_message)(uint32_t session, uint16_t stream, const uint8_t *message, uint32_t size);
    void (*on_end)(uint32_t session);
} web_sctp_events;

/* Once. */
void web_sctp_start(const web_sctp_events *events);

/* Opens the association of a session. False: out of memory. */
bool web_sctp_open(uint32_t session, web_channel *channel);
void web_sctp_close(uint32_t session, web_channel *channel);

/* A packet that DTLS has received. It is changed. Never call this after on_end. */
void web_sctp_receive(uint32_t session, void *packet, uint32_t size);

/* Accepts the channel that the page opens. */
void web_sctp_accept(const web_channel *channel);

/* Sends an unordered binary message. Returns false if the send queue is full. */
bool web_sctp_send(web_channel *channel, const void *message, uint32_t size, bool retransmit);

/* Repays what the send queue has borrowed, if it is empty. */
void web_sctp_shrink(web_channel *channel);

/* Runs the timers. */
void web_sctp_tick(uint32_t elapsed_ms);

#endif
