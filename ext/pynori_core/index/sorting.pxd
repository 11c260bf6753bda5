"""A stable sort of byte strings, which brings the keys of a batch into the order of a tree."""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp

cdef struct SortItem:                  # bytes to be sorted, and whose they are
    uint64_t cache                     # the next 8 bytes to compare
    const uint8_t* data
    uint32_t size
    uint32_t index

# OK or E_NO_MEMORY. `depth`: how many bytes of each item its cache stands for already; 0 fills the caches first.
cdef int sort_bytes(SortItem* items, size_t count, uint32_t depth) noexcept nogil
cdef uint64_t sort_cache(const uint8_t* data, uint32_t size, uint32_t depth) noexcept nogil


cdef inline bint sorted_same(const SortItem* left, const SortItem* right) noexcept nogil:
    """Whether two items of one finished sort have the same bytes."""
    return left.cache == right.cache and left.size == right.size and memcmp(left.data, right.data, left.size) == 0
