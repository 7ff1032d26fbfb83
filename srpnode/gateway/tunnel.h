/* Sessions of Python and Node.js clients: the messages of the data channel as TCP frames, without
 * DTLS and SCTP. */
#ifndef WEB_TUNNEL_H
#define WEB_TUNNEL_H

#include "port.h"

/* Handles a TCP frame. Returns false if it neither opens a tunnel nor belongs to one. */
bool web_tunnel_receive(const web_datagram *frame);

#endif
