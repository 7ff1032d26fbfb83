#include "queue.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum { BLOCK_BYTES = 32768 };

/* The byte at offset n is at data[n % BLOCK_BYTES] of its block. */
struct quic_block {
    quic_block *next;
    uint8_t data[BLOCK_BYTES];
};

static uint64_t boundaries_crossed(uint64_t offset, size_t size)
{
    return (offset % BLOCK_BYTES + size) / BLOCK_BYTES;
}

static bool add_block(quic_queue *queue)
{
    quic_block *block = malloc(sizeof *block);
    if (block == NULL) return false;
    block->next = NULL;
    *(queue->first ? &queue->last->next : &queue->first) = block;
    queue->last = block;
    if (queue->current == NULL) queue->current = block;
    return true;
}

static void free_first_block(quic_queue *queue)
{
    quic_block *block = queue->first;
    queue->first = block->next;
    free(block);
}

bool quic_queue_add(quic_queue *queue, const uint8_t *data, size_t size)
{
    while (size > 0) {
        size_t at = queue->end % BLOCK_BYTES, part = MIN(size, BLOCK_BYTES - at);
        if ((at == 0 || queue->first == NULL) && !add_block(queue)) return false;
        memcpy(queue->last->data + at, data, part);
        queue->end += part;
        data += part;
        size -= part;
    }
    return true;
}

size_t quic_queue_peek(const quic_queue *queue, ngtcp2_vec parts[2])
{
    size_t at = queue->cursor % BLOCK_BYTES, left = queue->end - queue->cursor;
    if (left == 0) return 0;
    parts[0] = (ngtcp2_vec){queue->current->data + at, MIN(left, BLOCK_BYTES - at)};
    left -= parts[0].len;
    if (left == 0) return 1;
    parts[1] = (ngtcp2_vec){queue->current->next->data, MIN(left, BLOCK_BYTES)};
    return 2;
}

void quic_queue_advance(quic_queue *queue, size_t size)
{
    for (uint64_t n = boundaries_crossed(queue->cursor, size); n > 0; n--)
        queue->current = queue->current->next;
    queue->cursor += size;
}

void quic_queue_remove(quic_queue *queue, size_t size)
{
    for (uint64_t n = boundaries_crossed(queue->start, size); n > 0; n--) free_first_block(queue);
    queue->start += size;
    if (queue->start == queue->end) quic_queue_clear(queue); /* an idle stream holds no block */
}

void quic_queue_clear(quic_queue *queue)
{
    while (queue->first) free_first_block(queue);
    queue->current = queue->last = NULL;
    queue->start = queue->cursor = queue->end;
}
