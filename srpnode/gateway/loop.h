/* The loop of the gateway: one thread serves all browsers and their endpoints. */
#ifndef WEB_LOOP_H
#define WEB_LOOP_H

#include <stdint.h>
#include "relay.h"

typedef struct web_settings {
    int udp_fd;          /* bound */
    int tcp_fd;          /* listening, or -1 */
    int unix_fd;         /* listening for the HTTP service, or -1 */
    uint16_t first_port; /* of the sessions */
    uint32_t network;    /* of the sessions towards the node */
    web_limits limits;
} web_settings;

/* Takes the sockets and loads the certificate, once in a process. Returns 0, else -errno; EINVAL:
 * the certificate cannot be used. */
int web_start(const web_settings *settings, const char *pem, uint32_t pem_size,
              uint8_t fingerprint[32]);

/* Serves until this descriptor can be read, or so long. */
void web_serve(int wake_fd, uint32_t timeout_ms);

/* Tells all browsers that their sessions end. */
void web_stop(void);

#endif
