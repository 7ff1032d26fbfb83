#include "carrier.h"

#include <sys/param.h>

/* The fields that hold a datagram, in order. */
static const struct part {
    enum srp_field field;
    uint32_t size;
} parts[] = {{SRP_MESSAGE, SRP_MESSAGE_MAX}, {SRP_SIG, 64},    {SRP_USR1, 32}, {SRP_USR2, 32},
             {SRP_PREVIOUS_ID, 32},          {SRP_NEXT_ID, 32}};

uint32_t quic_wrap(const quic_route *route, const uint8_t *datagram, uint32_t size, uint8_t *out)
{
    srp_draft packet;
    srp_init_draft(&packet, SRP_STREAM);
    packet.clock = size;
    packet.hops = 1;
    packet.field[SRP_CLUSTER_ID] = (srp_bytes){route->cluster_id, route->cluster_bytes};
    packet.field[SRP_SUBCLUSTER_ID] =
        (srp_bytes){(const uint8_t *)&route->connection_id, sizeof route->connection_id};
    packet.field[SRP_PACKET_ID] = (srp_bytes){(const uint8_t *)"Q", 1}; /* unset, it costs a hash */
    packet.field[SRP_USR3] = (srp_bytes){route->receiver, 32};
    packet.field[SRP_USR4] = (srp_bytes){route->sender, 32};
    const struct part *part = parts;
    for (uint32_t at = 0; at < size; at += part++->size)
        packet.field[part->field] = (srp_bytes){datagram + at, MIN(part->size, size - at)};
    return srp_encode(&packet, out, QUIC_CARRIER_MAX);
}

uint64_t quic_read_carrier(const uint8_t *data, uint32_t size, const uint8_t receiver[32],
                           srp_frame *frame)
{
    uint64_t id;
    if (srp_decode_next(data, size, frame) != SRP_OK || frame->type != SRP_STREAM ||
        frame->field[SRP_SUBCLUSTER_ID].len != sizeof id || frame->field[SRP_USR3].len != 32 ||
        !srp_is_same_id(data + frame->field[SRP_USR3].at, receiver))
        return 0;
    memcpy(&id, data + frame->field[SRP_SUBCLUSTER_ID].at, sizeof id);
    return id;
}

uint32_t quic_unwrap(const uint8_t *data, const srp_frame *frame, uint8_t out[QUIC_DATAGRAM_MAX])
{
    const uint32_t size = frame->clock;
    if (size > QUIC_DATAGRAM_MAX) return 0;
    const struct part *part = parts;
    for (uint32_t at = 0; at < size; at += part++->size) {
        srp_span field = frame->field[part->field];
        if (field.len != MIN(part->size, size - at)) return 0;
        memcpy(out + at, data + field.at, field.len);
    }
    return size;
}
