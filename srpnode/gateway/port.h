/* The gateway's port: datagrams from and to browsers, by IPv4 and IPv6. */
#ifndef WEB_PORT_H
#define WEB_PORT_H

#include <stdint.h>
#include "path.h"

enum { WEB_BATCH = 32, WEB_DATAGRAM_ROOM = 2048 /* longer datagrams are cut, and so refused */ };

typedef struct web_datagram {
    web_path path;
    uint8_t *data; /* until the next call of web_port_receive */
    uint32_t size;
} web_datagram;

/* Takes over a bound UDP socket. Returns 0 or -errno. */
int web_port_start(int fd);

/* Returns how many came, at most WEB_BATCH; 0: none waits. */
uint32_t web_port_receive(web_datagram *out);

/* Whether a response may wait for ARP, while half of the send buffer is already in use. */
bool web_port_is_backlogged(const web_path *to);

/* Queues a datagram, on the TCP connection of the path if it has one. */
void web_port_send(const web_path *to, const void *data, uint32_t size);

/* Sends what is queued. */
void web_port_flush(void);

#endif
