"""Entries in the order of fields: by walking a field's terms until enough are found, or by looking at each entry."""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    SORT_KEYS_MAX = 16

cdef struct SortKey:
    uint32_t field
    bint descending
    int collation                      # Collation; with any, entries are looked at one by one

# The first `limit` behind `skip` entries in order, into `out`, which is not ascending then. `within` NULL: all entries.
# An entry stands where its lowest term does (descending: its highest); without a term before all that have one
# (descending: behind them). A later key decides between no term and null, and between the spellings of a
# moment. Entries that are equal in all keys stand in the order given by `within`.
cdef int order_entries(IndexTrees* trees, const SortKey* keys, size_t key_count, const uint64_t* within,
                       size_t within_count, bint ascending_within, uint64_t skip, uint64_t limit,
                       IdList* out) noexcept nogil
# For each entry the number of different values that stand before its own.
cdef int order_ranks(IndexTrees* trees, const SortKey* key, const uint64_t* within, size_t count,
                     double* ranks) noexcept nogil
# Put a value in the place of the greatest one, which is the top of the heap.
cdef void bound_replace(uint64_t* heap, size_t count, uint64_t value) noexcept nogil


cdef inline uint64_t tie_prefix(uint64_t prefix) noexcept nogil:
    """The prefix of a term. A missing term gets the prefix of null."""
    return prefix if prefix else <uint64_t>TERM_NULL << 56


cdef inline bint sorts_by_column(IndexTrees* trees, const SortKey* key) noexcept nogil:
    """Whether a column tells the beginning of the term that an entry is sorted by."""
    cdef uint8_t flags
    if key.collation:
        return False
    flags = trees.fields.records[key.field].flags
    return not flags & FIELD_TEXT and not (key.descending and flags & FIELD_SEVERAL)
