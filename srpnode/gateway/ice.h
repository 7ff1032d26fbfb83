/* Connectivity checks: the gateway is an ICE-lite agent (RFC 8445), and only answers.
 *
 * A browser keeps its connection as long as its checks are answered. So the gateway refuses checks
 * of browsers whose session it has not: they notice within seconds, and dial again. */
#ifndef WEB_ICE_H
#define WEB_ICE_H

#include "port.h"

/* Answers a request of STUN. */
void web_ice_receive(const web_datagram *datagram);

/* What tells the checks of one browser from those of another; 0: none came from there lately. */
uint64_t web_ice_user(const web_path *path);

/* Has the next check from there refused. */
void web_ice_refuse(const web_path *path);

#endif
