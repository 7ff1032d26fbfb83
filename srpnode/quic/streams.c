#include "streams.h"

#include <stdlib.h>
#include <sys/param.h>

#include "carrier.h"

enum {
    ABORTED = 0,                         /* code of RESET_STREAM and STOP_SENDING */
    FULL_FRAME = QUIC_DATAGRAM_MAX - 64, /* stream bytes of a packet without room for more */
    FIRST_LOAN = 2 << 20,                /* while few streams are open */
    POOL_SHARES = 8,                     /* a stream borrows at most one of what others leave */
    UNACKNOWLEDGED_MAX = 16 << 20        /* of one stream, whatever the other end allows */
};

static void tell_application(quic_streams *all, quic_stream *stream)
{
    stream->has_news = all->has_news = true;
}

static quic_stream *add_stream(quic_streams *all)
{
    quic_stream *stream = all->count < QUIC_STREAMS_MAX ? calloc(1, sizeof *stream) : NULL;
    if (stream) all->item[all->count++] = stream;
    return stream;
}

static void remove_stream(quic_streams *all, quic_stream *stream)
{
    uint32_t i = 0;
    while (all->item[i] != stream) i++;
    all->item[i] = all->item[--all->count];
    all->lent -= stream->borrowed;
    quic_queue_clear(&stream->in);
    quic_queue_clear(&stream->out);
    free(stream);
}

/* Makes room for another stream when both ngtcp2 and the application have forgotten this one. */
static void retire_if_unused(quic_streams *all, quic_stream *stream)
{
    if (!stream->is_over || !stream->is_released) return;
    if (ngtcp2_conn_is_server(all->conn)) ngtcp2_conn_extend_max_streams_bidi(all->conn, 1);
    remove_stream(all, stream);
    all->has_news = true;
}

static void end_stream(quic_streams *all, quic_stream *stream, uint64_t read_by_other)
{
    stream->has_lost_bytes = MAX(stream->out.start, read_by_other) < stream->out.end;
    stream->is_over = stream->is_write_shut = true;
    quic_queue_clear(&stream->out);
    tell_application(all, stream);
}

static int extend_windows(quic_streams *all, const quic_stream *stream, size_t size)
{
    ngtcp2_conn_extend_max_offset(all->conn, size);
    return ngtcp2_conn_extend_max_stream_offset(all->conn, stream->id, size);
}

/* A window grows while its reader keeps up, and shrinks when the pool runs low. Returns the credit
 * for bytes that are about to be read. */
static size_t resize_window(quic_streams *all, quic_stream *stream, size_t size)
{
    const uint64_t before = stream->borrowed, others = all->lent - before;
    const bool keeps_up = stream->in.end - stream->in.start - size <= before / 4;
    uint64_t wanted = keeps_up ? before + size : before;
    if (others < QUIC_WINDOW_POOL / 4) wanted = MAX(wanted, FIRST_LOAN);
    wanted = MIN(wanted, (QUIC_WINDOW_POOL - others) / POOL_SHARES);
    stream->borrowed = MAX(wanted, before - MIN(before, size)); /* credit cannot be taken back */
    all->lent = others + stream->borrowed;
    return size + stream->borrowed - before;
}

/* Drops unread bytes. in.start remains the number of bytes that the application has read. */
static void discard_input(quic_streams *all, quic_stream *stream)
{
    const uint64_t read = stream->in.start;
    extend_windows(all, stream, stream->in.end - read);
    stream->in.end = read;
    quic_queue_clear(&stream->in);
    stream->is_closing = true;
}

static int stop_other_end_if_done(quic_streams *all, const quic_stream *stream)
{
    if (!stream->is_closing || stream->is_over || stream->out.start < stream->out.end) return 0;
    return ngtcp2_conn_shutdown_stream_read(all->conn, 0, stream->id, stream->in.start + 1);
}

/* ---- callbacks of ngtcp2 ---- */

static int on_open(ngtcp2_conn *conn, int64_t id, void *all)
{
    quic_stream *stream = add_stream(all);
    if (stream == NULL) return NGTCP2_ERR_CALLBACK_FAILURE;
    stream->id = id;
    tell_application(all, stream);
    return ngtcp2_conn_set_stream_user_data(conn, id, stream);
}

static int on_data(ngtcp2_conn *conn, uint32_t flags, int64_t id, uint64_t offset,
                   const uint8_t *data, size_t size, void *streams, void *user)
{
    quic_streams *all = streams;
    quic_stream *stream = user;
    (void)conn, (void)id, (void)offset;
    if (stream == NULL) return NGTCP2_ERR_CALLBACK_FAILURE;
    if (stream->is_closing) return extend_windows(all, stream, size);
    if (!quic_queue_add(&stream->in, data, size)) return NGTCP2_ERR_CALLBACK_FAILURE;
    stream->has_fin = flags & NGTCP2_STREAM_DATA_FLAG_FIN;
    stream->has_news = true;
    all->bulk_bytes += size;
    all->has_news |= stream->has_fin || size < FULL_FRAME;
    return 0;
}

static int on_acknowledged(ngtcp2_conn *conn, int64_t id, uint64_t offset, uint64_t size, void *all,
                           void *user)
{
    quic_stream *stream = user;
    (void)conn, (void)id, (void)offset;
    quic_queue_remove(&stream->out, size);
    return stop_other_end_if_done(all, stream);
}

/* An abort ends both directions. Any other reset only answers our STOP_SENDING. */
static int on_reset(ngtcp2_conn *conn, int64_t id, uint64_t size, uint64_t code, void *all,
                    void *user)
{
    const quic_stream *stream = user;
    (void)size, (void)all;
    if (stream == NULL || (code != ABORTED && stream->is_closing)) return 0;
    return ngtcp2_conn_shutdown_stream_write(conn, 0, id, ABORTED);
}

static int on_close(ngtcp2_conn *conn, uint32_t flags, int64_t id, uint64_t code, void *all,
                    void *stream)
{
    (void)conn, (void)id;
    if (stream == NULL) return 0;
    bool has_count = (flags & NGTCP2_STREAM_CLOSE_FLAG_APP_ERROR_CODE_SET) && code != ABORTED;
    end_stream(all, stream, has_count ? code - 1 : 0);
    retire_if_unused(all, stream);
    return 0;
}

static int on_more_streams(ngtcp2_conn *conn, uint64_t limit, void *streams)
{
    quic_streams *all = streams;
    (void)conn, (void)limit;
    all->has_news = true;
    return 0;
}

void quic_streams_set_callbacks(ngtcp2_callbacks *callbacks)
{
    callbacks->stream_open = on_open;
    callbacks->recv_stream_data = on_data;
    callbacks->acked_stream_data_offset = on_acknowledged;
    callbacks->stream_reset = on_reset;
    callbacks->stream_close = on_close;
    callbacks->extend_max_local_streams_bidi = on_more_streams;
}

/* ---- for the connection ---- */

static bool may_send(const quic_streams *all, const quic_stream *stream)
{
    if (stream->is_write_shut) return false;
    if (stream->out.cursor == stream->out.end) return stream->wants_fin;
    return stream->out.cursor - stream->out.start < UNACKNOWLEDGED_MAX &&
           ngtcp2_conn_get_max_data_left(all->conn) > 0;
}

static ngtcp2_ssize write_from(quic_streams *all, quic_stream *stream, uint8_t *out,
                               uint64_t now_ns)
{
    ngtcp2_vec parts[2] = {{0}};
    ngtcp2_ssize taken;
    const size_t count = quic_queue_peek(&stream->out, parts);
    const uint64_t unsent = stream->out.end - stream->out.cursor;
    const bool is_last = stream->wants_fin && parts[0].len + parts[1].len == unsent;
    ngtcp2_ssize size = ngtcp2_conn_writev_stream(
        all->conn, NULL, NULL, out, QUIC_DATAGRAM_MAX, &taken,
        is_last ? NGTCP2_WRITE_STREAM_FLAG_FIN : 0, stream->id, parts, count, now_ns);
    if (size == NGTCP2_ERR_STREAM_SHUT_WR) stream->is_write_shut = true;
    if (size < 0 || taken < 0) return size;
    quic_queue_advance(&stream->out, (size_t)taken);
    const uint64_t left = unsent - (uint64_t)taken;
    stream->is_write_shut = is_last && left == 0;
    if (unsent > stream->low_water && left <= stream->low_water) tell_application(all, stream);
    return size;
}

ngtcp2_ssize quic_streams_write_datagram(quic_streams *all, uint8_t *out, uint64_t now_ns)
{
    for (uint32_t tried = 0; tried < all->count; tried++, all->turn++) {
        if (all->turn >= all->count) all->turn = 0;
        quic_stream *stream = all->item[all->turn];
        if (!may_send(all, stream)) continue;
        ngtcp2_ssize size = write_from(all, stream, out, now_ns);
        if (size != NGTCP2_ERR_STREAM_DATA_BLOCKED && size != NGTCP2_ERR_STREAM_SHUT_WR)
            return size;
    }
    return ngtcp2_conn_write_pkt(all->conn, NULL, NULL, out, QUIC_DATAGRAM_MAX, now_ns);
}

void quic_streams_end(quic_streams *all)
{
    for (uint32_t i = 0; i < all->count; i++)
        if (!all->item[i]->is_over) end_stream(all, all->item[i], 0);
    all->has_news = true;
}

void quic_streams_free(quic_streams *all)
{
    while (all->count > 0) remove_stream(all, all->item[0]);
}

/* ---- for the application ---- */

quic_stream *quic_stream_open(quic_streams *all)
{
    quic_stream *stream = add_stream(all);
    if (stream == NULL || ngtcp2_conn_open_bidi_stream(all->conn, &stream->id, stream) == 0)
        return stream;
    remove_stream(all, stream);
    return NULL;
}

quic_stream *quic_stream_find(const quic_streams *all, int64_t id)
{
    for (uint32_t i = 0; i < all->count; i++)
        if (all->item[i]->id == id && !all->item[i]->is_released) return all->item[i];
    return NULL;
}

bool quic_stream_write(quic_stream *stream, const uint8_t *data, size_t size)
{
    if (!stream->is_over) return quic_queue_add(&stream->out, data, size);
    stream->has_lost_bytes |= size > 0;
    return true;
}

void quic_stream_read(quic_streams *all, quic_stream *stream, uint8_t *out, size_t size)
{
    ngtcp2_vec parts[2];
    ngtcp2_conn_extend_max_offset(all->conn, size);
    ngtcp2_conn_extend_max_stream_offset(all->conn, stream->id, resize_window(all, stream, size));
    while (size > 0 && quic_queue_peek(&stream->in, parts) > 0) {
        size_t part = MIN(size, parts[0].len);
        out = mempcpy(out, parts[0].base, part);
        quic_queue_advance(&stream->in, part);
        quic_queue_remove(&stream->in, part);
        size -= part;
    }
}

void quic_stream_close(quic_streams *all, quic_stream *stream)
{
    stream->wants_fin = true;
    discard_input(all, stream);
    stop_other_end_if_done(all, stream);
}

void quic_stream_release(quic_streams *all, quic_stream *stream)
{
    discard_input(all, stream);
    if (!stream->is_over) ngtcp2_conn_shutdown_stream(all->conn, 0, stream->id, ABORTED);
    stream->is_released = stream->is_write_shut = true;
    retire_if_unused(all, stream);
}
