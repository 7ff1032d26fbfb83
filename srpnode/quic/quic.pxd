# The C files of this folder: `from srpnode.quic cimport quic`, then `quic.send(…)`.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from srpnode.core cimport srp

cdef extern from "connection.h" nogil:
    enum:
        STREAMS_MAX "QUIC_STREAMS_MAX"
        TOKEN_BYTES "QUIC_TOKEN_BYTES"
        CONNECTING "QUIC_CONNECTING"
        OPEN "QUIC_OPEN"
        CLOSED "QUIC_CLOSED"
        TIMED_OUT "QUIC_TIMED_OUT"
        REJECTED "QUIC_REJECTED"
        FAILED "QUIC_FAILED"
    ctypedef struct Queue "quic_queue":
        uint64_t start, cursor, end
    ctypedef struct Stream "quic_stream":
        int64_t id
        Queue input "in"
        Queue output "out"
        uint64_t low_water
        bint has_news, wants_fin, has_fin, is_over, has_lost_bytes, is_released
    ctypedef struct Streams "quic_streams":
        Stream **item
        uint32_t count
        bint has_news
        uint64_t bulk_bytes
    ctypedef struct Route "quic_route":
        uint64_t connection_id
        uint8_t cluster_id[32]
        uint8_t receiver[32]
        uint8_t sender[32]
        uint8_t cluster_bytes
    ctypedef struct Keys "quic_keys":
        uint8_t own[64]
        uint8_t other[32]
    ctypedef struct Setup "quic_setup":
        Route route
        Keys keys
        uint8_t token[TOKEN_BYTES]
        bint is_server
    ctypedef struct Connection "quic_connection":
        Streams streams
        Route route
        int state
        uint8_t binding[32]
        int path_error
        uint64_t due_ns
    ctypedef struct Burst "quic_burst":
        uint32_t count
        srp.Datagram *item

    uint64_t read_carrier "quic_read_carrier"(const uint8_t *data, uint32_t size,
                                              const uint8_t *receiver, srp.Frame *frame)
    Connection *create "quic_new"(const Setup *setup, uint64_t now_ns)
    void free "quic_free"(Connection *c)
    void receive "quic_receive"(Connection *c, const uint8_t *data, const srp.Frame *frame,
                                uint64_t now_ns)
    void send "quic_send"(Connection *c, Burst *burst, uint64_t now_ns)
    void close "quic_close"(Connection *c, uint64_t now_ns)
    Stream *open_stream "quic_stream_open"(Streams *streams)
    Stream *find_stream "quic_stream_find"(const Streams *streams, int64_t id)
    bint write "quic_stream_write"(Stream *stream, const uint8_t *data, size_t size)
    void read "quic_stream_read"(Streams *streams, Stream *stream, uint8_t *out, size_t size)
    void close_stream "quic_stream_close"(Streams *streams, Stream *stream)
    void release "quic_stream_release"(Streams *streams, Stream *stream)
