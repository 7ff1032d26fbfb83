/* Between the channel of a page and SRP: each message of the channel is one datagram.
 *
 * A page reaches the nodes of this server, and endpoints that a node introduced to it. An endpoint
 * that does not answer gets only a few datagrams. So nobody can use the gateway against a third
 * party. README.md describes the messages. */
#ifndef WEB_RELAY_H
#define WEB_RELAY_H

#include "session.h"

enum { WEB_PORTS = 16384 };

/* One identity of the node. Addresses are IPv4 in host byte order. */
typedef struct web_node {
    uint32_t address; /* that others are told */
    uint32_t inside;  /* where the gateway reaches it */
    uint16_t port, probe_port;
    uint16_t advertised_port; /* clients use it in place of `port` */
    bool is_local;            /* `address` belongs to this machine */
} web_node;

typedef struct web_relay_settings {
    uint16_t first_port; /* of WEB_PORTS */
    uint32_t network;    /* the /10 that sessions have towards the node */
    int epoll;           /* watches the sockets of the sessions; their number is the port */
} web_relay_settings;

void web_relay_start(const web_relay_settings *settings, const srp_key *secret);

/* Takes over where the nodes are. */
void web_relay_set_nodes(const web_node *nodes, uint32_t count);

/* Gives a session its endpoint, and greets the page. False: no port is free. */
bool web_relay_open(web_session *session, const uint8_t *label, uint32_t size);
void web_relay_close(web_session *session);

/* Sends the page the challenge of its session. */
void web_relay_challenge(web_session *session);

/* Handles a message of the page. */
void web_relay_from_page(web_session *session, const uint8_t *message, uint32_t size);

/* Handles the datagrams that wait at a port of a session. */
void web_relay_from_port(uint16_t port);

#endif
