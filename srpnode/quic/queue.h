/* A queue of bytes that stay at their address until they are removed, as ngtcp2 requires. */
#ifndef QUIC_QUEUE_H
#define QUIC_QUEUE_H

#include <ngtcp2/ngtcp2.h>
#include <stdbool.h>

typedef struct quic_block quic_block;

/* A zeroed queue is empty. The offsets count from the first byte ever added:
 * start <= cursor <= end. */
typedef struct quic_queue {
    uint64_t start, cursor, end;
    quic_block *first, *current, *last; /* current holds the cursor */
} quic_queue;

/* Returns false if memory runs out. The queue then holds a part of the data. */
bool quic_queue_add(quic_queue *queue, const uint8_t *data, size_t size);

/* Points to the next bytes after the cursor. Returns the number of parts. */
size_t quic_queue_peek(const quic_queue *queue, ngtcp2_vec parts[2]);

/* Moves the cursor forward. */
void quic_queue_advance(quic_queue *queue, size_t size);

/* Removes the first bytes, which the cursor has passed. */
void quic_queue_remove(quic_queue *queue, size_t size);

/* Removes all bytes. */
void quic_queue_clear(quic_queue *queue);

#endif
