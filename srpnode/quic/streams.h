/* The streams of one connection: their buffers, and how they end.
 *
 * An end that closes a stream sends its remaining bytes and FIN. Once the bytes are acknowledged,
 * it sends STOP_SENDING, whose code is one more than the number of bytes that it has read. So the
 * other end knows whether its own bytes were lost, even if their acknowledgement is late. Code 0
 * aborts. */
#ifndef QUIC_STREAMS_H
#define QUIC_STREAMS_H

#include "queue.h"

/* A window is the number of bytes that may wait for a reader. Each stream owns a small one, so no
 * stream can stop another, and borrows more from the pool of its connection. */
enum { QUIC_STREAMS_MAX = 2048, QUIC_LEAST_WINDOW = 64 << 10, QUIC_WINDOW_POOL = 128 << 20 };

typedef struct quic_stream {
    int64_t id;
    quic_queue in;
    quic_queue out;      /* acknowledged up to start, sent up to cursor */
    uint64_t low_water;  /* the application gets news when the unsent bytes fall to this number */
    uint64_t borrowed;   /* from the pool of windows */
    bool has_news;       /* for the application */
    bool wants_fin;      /* the application writes no more */
    bool is_write_shut;  /* FIN is sent, or the direction is reset */
    bool is_closing;     /* the application reads no more */
    bool has_fin;        /* the other end's last byte has arrived */
    bool is_over;        /* ngtcp2 has forgotten the stream */
    bool has_lost_bytes; /* it is over, and some written bytes were not confirmed */
    bool is_released;    /* the application has forgotten the stream */
} quic_stream;

typedef struct quic_streams {
    ngtcp2_conn *conn;
    quic_stream *item[QUIC_STREAMS_MAX];
    uint32_t count;
    uint32_t turn;       /* the stream that sends next */
    bool has_news;       /* the application should look now */
    uint64_t bulk_bytes; /* arrived in full packets since it last looked: more will follow */
    uint64_t lent;       /* from the pool of windows */
} quic_streams;

/* For the connection, whose ngtcp2 user data points to its quic_streams. */
void quic_streams_set_callbacks(ngtcp2_callbacks *callbacks);
/* Writes a datagram, with stream data if possible. Returns its size, 0 or an error of ngtcp2. */
ngtcp2_ssize quic_streams_write_datagram(quic_streams *all, uint8_t *out, uint64_t now_ns);
/* Ends all streams with their connection. Received bytes remain readable. */
void quic_streams_end(quic_streams *all);
void quic_streams_free(quic_streams *all);

/* For the application. A stream stays valid until it is released. */
quic_stream *quic_stream_open(quic_streams *all); /* NULL while the limit is reached */
quic_stream *quic_stream_find(const quic_streams *all, int64_t id); /* NULL once it is released */
bool quic_stream_write(quic_stream *stream, const uint8_t *data,
                       size_t size); /* false: no memory */
/* Takes bytes that have arrived, and lets the other end send as many more. */
void quic_stream_read(quic_streams *all, quic_stream *stream, uint8_t *out, size_t size);
void quic_stream_close(quic_streams *all, quic_stream *stream);
/* Aborts the stream unless it is over. */
void quic_stream_release(quic_streams *all, quic_stream *stream);

#endif
