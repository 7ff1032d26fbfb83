/* When each room has last lost a packet, so that only its own members get a notice.
 *
 * The table has a fixed size, so rooms may share a slot. A slot depends on no secret, and is
 * therefore the same after a restart.
 *
 * A packet whose sender has chosen a ttl is missed only until that deadline. Afterwards nobody
 * would have got it anyway. */
#ifndef SRP_LOSSES_H
#define SRP_LOSSES_H

#include <stdbool.h>
#include <stdint.h>
#include "applications.h"
#include "wire.h"

enum { SRP_LOSS_BITS = 12, SRP_LOSS_SLOTS = 1 << SRP_LOSS_BITS };

/* This offset is added to each time in a slot. A zeroed slot is then older than any packet, so an
 * unused part of the table needs no memory. */
enum { SRP_LOSS_EPOCH_S = 1 << 29 };

typedef struct srp_loss {
    uint32_t lasting_s;  /* the newest arrival among lost packets without a ttl */
    uint32_t brief_s;    /* the same for those with a ttl */
    uint32_t deadline_s; /* the last of their deadlines */
} srp_loss;

/* A wall clock that has turned out to be ahead. */
typedef struct srp_misdating {
    uint32_t found_s;
    uint32_t overaged_s; /* a start may have added so much to the age of each packet */
} srp_misdating;

/* The owner starts the times, which are seconds of the monotonic clock. */
typedef struct srp_losses {
    srp_loss *slot;
    /* The same without the packets that were fetched from a linked server. It is not saved. */
    srp_loss *own_slot;
    uint32_t anywhere_s;        /* the newest arrival among lost packets of unknown rooms */
    uint32_t noted_from_s;      /* the slots know nothing of earlier losses */
    uint32_t unnoted_evicted_s; /* the newest arrival among the packets evicted before that */
    srp_misdating misdating;
} srp_losses;

static inline void srp_raise_time(uint32_t *time_s, uint32_t to_s)
{
    if ((int32_t)(to_s - *time_s) > 0) *time_s = to_s;
}

/* Copies the ID in a field, which starts with its length. Returns the next field. */
static inline const uint8_t *srp_read_id_field(uint8_t id[32], const uint8_t *field)
{
    const uint32_t length = field[1] < 32 ? field[1] : 32;
    srp_pad_id(id, field + 2, length);
    return field + 2 + length;
}

/* The slot of the room that a valid datagram names in its first two fields. */
static inline srp_loss *srp_loss_of(const srp_losses *t, const uint8_t *data)
{
    uint8_t ids[64];
    const uint8_t *room_field = srp_read_id_field(ids, data + SRP_FIELDS_OFFSET);
    srp_read_id_field(ids + 32, room_field);
    return &t->slot[srp_hash_listed_id(ids, sizeof ids, SRP_LOSS_BITS)];
}

/* Notes that a packet is gone from left_s on. That is no loss if its own ttl has ended by then. */
static inline void srp_note_loss(srp_loss *loss, const uint8_t *data, uint32_t arrived_s,
                                 uint32_t left_s)
{
    const uint32_t ttl_ms = srp_get32(data + SRP_TTL_OFFSET);
    const uint32_t deadline_s = arrived_s + ttl_ms / 1000u;
    if (!srp_is_own_ttl(ttl_ms)) {
        srp_raise_time(&loss->lasting_s, SRP_LOSS_EPOCH_S + arrived_s);
    } else if ((int32_t)(deadline_s - left_s) > 0) {
        srp_raise_time(&loss->brief_s, SRP_LOSS_EPOCH_S + arrived_s);
        srp_raise_time(&loss->deadline_s, SRP_LOSS_EPOCH_S + deadline_s);
    }
}

/* The newest arrival among the packets that the room of a datagram still misses. */
static inline uint32_t srp_last_loss_s(const srp_losses *t, const uint8_t *data, uint32_t now_s)
{
    const srp_loss *loss = srp_loss_of(t, data);
    uint32_t last_s = t->anywhere_s;
    srp_raise_time(&last_s, loss->lasting_s - SRP_LOSS_EPOCH_S);
    if (loss->deadline_s > SRP_LOSS_EPOCH_S + now_s)
        srp_raise_time(&last_s, loss->brief_s - SRP_LOSS_EPOCH_S);
    return last_s;
}

#endif
