"""A set of texts for dropping duplicates: of the results of `select distinct`, and of the ids of documents.

It is a hash table with linear probing that stores only a 16-byte hash of each text. Texts with equal hashes are
taken to be equal. A `Seen` that is all zero is empty, and its owner frees `slots`.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint64_t
from libc.stdlib cimport calloc, free

from pynori_core.base cimport E_BUSY, OK, hash64
from pynori_core.documents cimport Text

cdef enum:
    SEEN_SLOTS_MIN = 64
    SEEN_MAX = 524288                  # below QUERY_DISTINCT_MAX, beyond which the Python form raises

cdef struct Digest:
    uint64_t low                       # 0: a free slot
    uint64_t high

cdef struct Seen:
    Digest* slots                      # calloc'd; at most half of them are used
    size_t slot_count
    size_t count


cdef int seen_add(Seen* seen, Text text, bint* is_new) noexcept nogil:
    """Add a text, and set `is_new`. Return E_BUSY if the set is at its limit or cannot grow."""
    cdef Digest digest = Digest(hash64(text.data, text.size, 0) | 1, hash64(text.data, text.size, 1))
    cdef Digest* slot
    if 2 * seen.count >= seen.slot_count and (seen.count >= SEEN_MAX or not seen_grow(seen)):
        return E_BUSY
    slot = seen_slot(seen, digest)
    is_new[0] = slot.low == 0
    seen.count += is_new[0]
    slot[0] = digest
    return OK


cdef inline Digest* seen_slot(const Seen* seen, Digest digest) noexcept nogil:
    cdef size_t place = digest.high & (seen.slot_count - 1)
    while seen.slots[place].low and (seen.slots[place].low != digest.low or seen.slots[place].high != digest.high):
        place = (place + 1) & (seen.slot_count - 1)
    return &seen.slots[place]


cdef bint seen_grow(Seen* seen) noexcept nogil:
    cdef Seen grown = Seen(NULL, max(2 * seen.slot_count, <size_t>SEEN_SLOTS_MIN), seen.count)
    cdef size_t index
    grown.slots = <Digest*>calloc(grown.slot_count, sizeof(Digest))
    if grown.slots == NULL:
        return False
    for index in range(seen.slot_count):
        if seen.slots[index].low:
            seen_slot(&grown, seen.slots[index])[0] = seen.slots[index]
    free(seen.slots)
    seen[0] = grown
    return True
