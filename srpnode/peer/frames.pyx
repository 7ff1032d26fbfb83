# cython: boundscheck=True
"""The work that a session does for each datagram: framing, encryption and replay protection."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport srp

cdef extern from "openssl/evp.h" nogil:
    ctypedef struct Context "EVP_CIPHER_CTX"
    ctypedef struct Algorithm "EVP_CIPHER"
    enum:
        EVP_CTRL_AEAD_GET_TAG
        EVP_CTRL_AEAD_SET_TAG
    const Algorithm *EVP_chacha20_poly1305()
    Context *EVP_CIPHER_CTX_new()
    void EVP_CIPHER_CTX_free(Context *)
    int EVP_CIPHER_CTX_ctrl(Context *, int, int, void *)
    int EVP_CipherInit_ex(Context *, const Algorithm *, void *, const uint8_t *, const uint8_t *,
                          int)
    int EVP_CipherUpdate(Context *, uint8_t *, int *, const uint8_t *, int)
    int EVP_CipherFinal_ex(Context *, uint8_t *, int *)

cdef enum:
    SEALED = 3
    NUMBER_BYTES = 8
    HEAD_BYTES = 9              # SEALED and the number
    NONCE_BYTES = 12
    KEY_BYTES = 32
    TAG_BYTES = 16
    LABEL_BYTES = 16
    REPLAY_WINDOW = 1024
    KEEP_DIRECTION = -1


cdef Context *start(bytes key, bint encrypts) except NULL:
    if len(key) != KEY_BYTES:
        raise ValueError(f"key: must have {KEY_BYTES} bytes")
    cdef Context *context = EVP_CIPHER_CTX_new()
    if context == NULL:
        raise MemoryError
    if EVP_CipherInit_ex(context, EVP_chacha20_poly1305(), NULL, key, NULL, encrypts) != 1:
        EVP_CIPHER_CTX_free(context)
        raise RuntimeError("OpenSSL has no ChaCha20-Poly1305: enable its default provider")
    return context


cdef bint transform(Context *context, const uint8_t *number, const uint8_t *data, int size,
                    uint8_t *out) noexcept:
    cdef uint8_t nonce[NONCE_BYTES]
    cdef int written
    srp.memset(nonce, 0, NONCE_BYTES)
    srp.memcpy(&nonce[NONCE_BYTES - NUMBER_BYTES], number, NUMBER_BYTES)
    return EVP_CipherInit_ex(context, NULL, NULL, NULL, nonce, KEEP_DIRECTION) == 1 \
        and EVP_CipherUpdate(context, out, &written, data, size) == 1


cdef class Cipher:
    """Encrypts in both directions and rejects replays.

    template    a datagram to the peer; its message and packetId are replaced for each frame
    """
    cdef readonly uint64_t sent         # the number of our last frame
    cdef readonly uint64_t largest      # of the numbers received
    cdef uint64_t seen[REPLAY_WINDOW]
    cdef Context *sending
    cdef Context *receiving
    cdef bytes template
    cdef srp.Draft draft

    def __cinit__(self, bytes sending not None, bytes receiving not None, bytes template not None):
        cdef srp.Frame frame
        cdef int i
        if srp.decode(template, <uint32_t>len(template), &frame) != srp.OK:
            raise ValueError("template: must be a datagram")
        self.sending = start(sending, True)
        self.receiving = start(receiving, False)
        self.template = template
        srp.init_draft(&self.draft, frame.type)
        self.draft.hops = frame.hops
        for i in range(srp.FIELDS):
            self.draft.field[i].at = <const uint8_t *>template + frame.field[i].at
            self.draft.field[i].len = frame.field[i].len

    def __dealloc__(self):
        EVP_CIPHER_CTX_free(self.sending)
        EVP_CIPHER_CTX_free(self.receiving)

    def seal(self, bytes plain not None):
        """The datagram of the next frame."""
        cdef uint8_t message[srp.MESSAGE_MAX]
        cdef uint8_t tag[TAG_BYTES]
        cdef uint8_t out[srp.DATAGRAM_MAX]
        cdef srp.Draft draft = self.draft
        cdef int rest, size = <int>len(plain)
        if len(plain) > srp.MESSAGE_MAX - HEAD_BYTES:
            raise ValueError("the frame does not fit a packet")
        self.sent += 1
        message[0] = SEALED
        srp.put32(message + 1, <uint32_t>(self.sent >> 32))
        srp.put32(message + 5, <uint32_t>self.sent)
        if not transform(self.sending, message + 1, plain, size, &message[HEAD_BYTES]) \
                or EVP_CipherFinal_ex(self.sending, out, &rest) != 1 \
                or EVP_CIPHER_CTX_ctrl(self.sending, EVP_CTRL_AEAD_GET_TAG, TAG_BYTES, tag) != 1:
            raise RuntimeError("OpenSSL could not encrypt")
        draft.field[srp.MESSAGE].at = message
        draft.field[srp.MESSAGE].len = HEAD_BYTES + size
        draft.field[srp.PACKET_ID].at = tag
        draft.field[srp.PACKET_ID].len = TAG_BYTES
        size = srp.encode(&draft, out, srp.DATAGRAM_MAX)
        return (<char *>out)[:size]

    def open(self, bytes message not None, bytes tag not None):
        """The plaintext of a frame. Empty if the frame is forged or replayed."""
        cdef const uint8_t *data = message
        cdef uint8_t out[srp.MESSAGE_MAX]
        cdef uint64_t number = 0
        cdef int i, rest, size = <int>len(message) - HEAD_BYTES
        if not HEAD_BYTES < len(message) <= srp.MESSAGE_MAX or len(tag) != TAG_BYTES:
            return b""
        for i in range(1, HEAD_BYTES):
            number = number << 8 | data[i]
        if number <= self.seen[number % REPLAY_WINDOW] or number + REPLAY_WINDOW <= self.largest:
            return b""
        if not transform(self.receiving, data + 1, &data[HEAD_BYTES], size, out) \
                or EVP_CIPHER_CTX_ctrl(self.receiving, EVP_CTRL_AEAD_SET_TAG, TAG_BYTES,
                                       <char *>tag) != 1 \
                or EVP_CipherFinal_ex(self.receiving, out + size, &rest) != 1:
            return b""
        self.seen[number % REPLAY_WINDOW] = number
        self.largest = max(self.largest, number)
        return (<char *>out)[:size]


cdef bytes read_field(const char *data, srp.Span span):
    return data[span.at:span.at + span.len]


cdef bint is_sealed(bytes datagram, srp.Frame *frame) except -1:
    return srp.decode(datagram, <uint32_t>len(datagram), frame) == srp.OK \
        and frame.field[srp.SUBCLUSTER_ID].len == LABEL_BYTES \
        and frame.field[srp.MESSAGE].len != 0 \
        and (<const uint8_t *>datagram)[frame.field[srp.MESSAGE].at] == SEALED


def group(list records not None):
    """Joins the core's records of consecutive sealed frames that share session and path.

    A run is ("sealed", its first datagram, the source, (message, packetId) of each further one).
    """
    cdef srp.Frame frame
    cdef const char *data
    cdef list result = [], run = []
    previous = None
    for record in records:
        datagram = record[1] if record[0] == "stream" else None
        if datagram is None or not is_sealed(datagram, &frame):
            result.append(record)
            previous = None
            continue
        data = datagram
        # Hops, cluster and room precede the packetId.
        route = (record[2], data[:frame.field[srp.PACKET_ID].at],
                 read_field(data, frame.field[srp.USR4]))
        if route == previous:
            run.append((read_field(data, frame.field[srp.MESSAGE]),
                        read_field(data, frame.field[srp.PACKET_ID])))
        else:
            previous, run = route, []
            result.append(("sealed", datagram, record[2], run))
    return result
