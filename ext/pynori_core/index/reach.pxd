"""Tests that reach terms of several kinds: ticks find spans, and texts find every value that is written so.

Terms of one kind lie together, so such a test falls into one plain test for each kind. A kind that the field lacks
costs one look into the tree.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

# As search_test and search_count, over all that the test reaches.
cdef int reach_search(IndexTrees* trees, const TermTest* test, const uint64_t* within, size_t within_count,
                      IdList* out) noexcept nogil
cdef int reach_count(IndexTrees* trees, const TermTest* test, uint64_t limit, uint64_t* count) noexcept nogil
# The next test beyond the test's own interval, from `kind` on, which begins as TERM_FALSE and moves. E_NOT_FOUND: there
# is no more.
cdef int reach_next(IndexTrees* trees, const TermTest* test, uint8_t* kind, TermTest* part) noexcept nogil
# OK when the field has a term of this kind, else E_NOT_FOUND.
cdef int kind_find(IndexTrees* trees, uint32_t field, uint8_t kind) noexcept nogil
