"""Sets of packetIds, by their first digits."""
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport srp
from srpnode.core.state cimport Cells, Range

cdef enum:
    CELL_DIGITS = 3
    CELLS = 4096

cdef inline bint covers(const Cells *cells, const uint8_t *id) noexcept nogil:
    cdef uint32_t cell = srp.get32(id) >> (32 - 4 * CELL_DIGITS)
    return cells.word[cell // 64] >> cell % 64 & 1

cdef inline void mark(Cells *cells, const srp.Prefix *bucket, const Cells *unless) noexcept nogil:
    """Adds the cells that a bucket touches."""
    cdef uint32_t i
    cdef uint32_t first = 0
    cdef uint32_t count = CELLS
    cdef uint64_t bits
    for i in range(min(<uint32_t>bucket.len, <uint32_t>CELL_DIGITS)):
        count //= 16
        first += bucket.digit[i] * count
    bits = ((<uint64_t>1 << count) - 1) << first % 64 if count < 64 else ~<uint64_t>0
    for i in range(first // 64, (first + count + 63) // 64):
        cells.word[i] |= bits & ~unless.word[i]

cdef inline uint32_t first_cell(const Cells *cells) noexcept nogil:
    """CELLS if the set is empty."""
    cdef uint32_t i
    for i in range(CELLS // 64):
        if cells.word[i] != 0:
            return 64 * i + srp.bits_of(~cells.word[i] & (cells.word[i] - 1))
    return CELLS

cdef inline bint first_bucket(const Range *r, srp.Prefix *bucket) noexcept nogil:
    """Finds the lowest bucket of a range. Returns False if the range is empty."""
    cdef uint8_t digit = 0
    if r.digits == 0:
        return False
    while not (r.digits >> digit) & 1:
        digit += 1
    bucket[0] = r.prefix
    bucket.digit[bucket.len] = digit
    bucket.len += 1
    return True
