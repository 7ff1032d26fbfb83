"""Writes pongs. Most bytes are the same in all pongs, so they are written once and copied.

The copy is renewed each millisecond, and when the number of cached packets changes. Without it a
ping costs a fifth more instructions.
"""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport output, srp
from srpnode.core.contact cimport traits
from srpnode.core.state cimport PongForm, State

cdef inline void write_form(State *s, PongForm *f) noexcept nogil:
    """Writes a pong with the keys that all pongs have."""
    cdef output.Writer w
    cdef srp.Frame frame
    output.start(&w, srp.PONG)
    output.set_new_id(s, &w)
    output.set_summary(s, &w)
    w.message.has |= srp.RESPONDER_PEER_ID | srp.UPTIME | srp.CACHE_SIZE
    srp.copy_id(w.message.responder_peer_id, s.me.peer_id)
    w.message.uptime = <double>((s.now.us - s.me.started_us) // 1000)
    w.message.cache_size = s.cache.held
    f.packets = s.cache.held
    f.size = output.write_to(&w, f.data)
    srp.decode(f.data, f.size, &frame)
    f.packet_id_at = frame.field[srp.PACKET_ID].at
    f.message_at = frame.field[srp.MESSAGE].at
    f.brace_at = f.message_at + frame.field[srp.MESSAGE].len - 1
    f.written_ms = s.now.ms

cdef inline uint32_t write_pong(State *s, const srp.Message *pong, uint8_t *at) noexcept nogil:
    """Copies the form and adds the keys of this pong. Returns the size."""
    cdef PongForm *f = &s.pong
    cdef uint32_t end, message_size
    if f.size == 0 or f.written_ms != s.now.ms or f.packets != s.cache.held:
        write_form(s, f)
    srp.memcpy(at, f.data, f.brace_at)
    output.write_new_id(s, at + f.packet_id_at)
    traits.write(s, at + f.packet_id_at)
    end = f.brace_at + srp.write_keys(pong, <char *>at + f.brace_at)
    message_size = end + 1 - f.message_at
    at[f.message_at - 2] = <uint8_t>(message_size >> 8)
    at[f.message_at - 1] = <uint8_t>message_size
    srp.memcpy(at + end, f.data + f.brace_at, f.size - f.brace_at)
    return end + f.size - f.brace_at
