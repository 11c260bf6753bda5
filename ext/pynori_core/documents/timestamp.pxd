"""Points in time as ticks, 100 ns each since 0001-01-01 UTC, and their text on the wire,
`2026-11-20T21:17:16.2673140Z`.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t, uint64_t

cdef extern from *:
    """
    #define PYN_TICKS_MAX 3155378975999999999ULL  /* 9999-12-31T23:59:59.9999999 */
    """
    const uint64_t TICKS_MAX "PYN_TICKS_MAX"

cdef enum:
    TIMESTAMP_TEXT_SIZE = 28

cdef uint64_t timestamp_now() noexcept nogil                                   # the wall clock
cdef void timestamp_format(uint64_t ticks, char* text) noexcept nogil         # TIMESTAMP_TEXT_SIZE bytes, no terminator
cdef uint64_t monotonic_ns() noexcept nogil                                    # for waits; begins anywhere
# The ticks of a text that timestamp_format would write, with or without its Z; else -1.
cdef int64_t timestamp_parse(const uint8_t* text, size_t size) noexcept nogil
