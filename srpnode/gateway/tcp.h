/* The gateway's TCP port, for clients whose network blocks UDP. Each frame is one datagram. */
#ifndef WEB_TCP_H
#define WEB_TCP_H

#include "session.h"

/* Set in the ID of every connection. IDs are also the names of epoll events. */
#define WEB_TCP_EVENT 0x80000000u

/* Takes over the listening sockets, once; either may be -1. A connection to the Unix socket begins
 * with the client's address in 16 bytes. `receive` gets every frame. Returns 0 or -errno. */
int web_tcp_start(int tcp_fd, int unix_fd, int epoll, const web_limits *limits,
                  void (*receive)(const web_datagram *));

/* Handles an epoll event whose name has WEB_TCP_EVENT set. */
void web_tcp_serve(uint32_t id, uint32_t events);

/* Queues a whole frame. Returns false if the queue is full or the connection is gone. */
bool web_tcp_send(uint32_t id, const void *data, uint32_t size);

/* Has the next flush close a connection. Unknown IDs are ignored. */
void web_tcp_close(uint32_t id);

/* Writes the queues without blocking. A connection that closes ends its session. */
void web_tcp_flush(void);

/* Closes connections that have been without a session for too long. */
void web_tcp_tick(void);

#endif
