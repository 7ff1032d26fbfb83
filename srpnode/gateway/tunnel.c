#include "tunnel.h"
#include "clock.h"
#include "counts.h"
#include "meter.h"
#include "relay.h"
#include "tcp.h"

/* Messages to and from the gateway itself, which has the endpoint 0.0.0.0:0. */
static const uint8_t HELLO[] = {0, 0, 0, 0, 0, 0, '+'}, REFUSAL[] = {0, 0, 0, 0, 0, 0, '!'};

static void open_tunnel(const web_datagram *hello)
{
    web_session *session = web_session_start(&hello->path);
    if (session == NULL) {
        web_tcp_send(hello->path.connection, REFUSAL, sizeof REFUSAL);
        web_tcp_close(hello->path.connection);
    } else if (web_relay_open(session, hello->data + sizeof HELLO,
                              hello->size - (uint32_t)sizeof HELLO)) {
        web_count[WEB_TUNNELS]++;
    } else {
        web_session_end(session);
    }
}

bool web_tunnel_receive(const web_datagram *frame)
{
    web_session *session = web_session_at(&frame->path);
    if (session == NULL) {
        const bool is_hello =
            frame->size >= sizeof HELLO && memcmp(frame->data, HELLO, sizeof HELLO) == 0;
        if (is_hello) open_tunnel(frame);
        return is_hello;
    }
    if (session->dtls != NULL) return false;
    if (session->has_ended) return true;
    session->heard_ms = web_now_ms;
    web_meter_count(session, WEB_CARRIED_BYTES, frame->size + WEB_TUNNEL_HEADERS);
    if (frame->size == 0) /* a keep-alive */
        web_tcp_send(frame->path.connection, "", 0);
    else
        web_relay_from_page(session, frame->data, frame->size);
    return true;
}
