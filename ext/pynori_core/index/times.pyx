"""Recognizes strings that are timestamps or durations, encodes them as terms, and converts such terms back to text.

A *moment* is a timestamp and a *span* is a duration. Both are stored as big-endian ticks of 100 ns, so they sort by
time. A span has its sign bit flipped, so that negative ones come first. A moment is in UTC, which is assumed if the
string has no zone. Its last byte is its *spelling*: whether the string was only a date, had no zone, or had one.
"""

from libc.string cimport memchr, memcpy

from pynori_core.base cimport load64_be, store64_be
from pynori_core.documents cimport TIMESTAMP_TEXT_SIZE, timestamp_format
from pynori_core.expressions cimport SPAN_TEXT_MAX, date_parse, span_format, span_parse

cdef enum:
    CLOCK_TEXT_SIZE = 8                # 03:00:00
    DAY_TEXT_SIZE = 10                 # 2024-05-01
    SECONDS_COLON_OFFSET = 16          # in 2024-05-01T03:00:00


cdef size_t term_moment(int64_t ticks, uint8_t spelling, uint8_t* out) noexcept nogil:
    out[0] = TERM_MOMENT
    store64_be(out + 1, <uint64_t>ticks)
    out[MOMENT_TERM_SIZE - 1] = spelling
    return MOMENT_TERM_SIZE


cdef size_t term_span(int64_t ticks, uint8_t* out) noexcept nogil:
    out[0] = TERM_SPAN
    store64_be(out + 1, <uint64_t>ticks ^ (<uint64_t>1 << 63))
    return SPAN_TERM_SIZE


cdef size_t term_time(const uint8_t* text, size_t size, uint8_t* out) noexcept nogil:
    cdef const uint8_t* colon
    cdef int64_t ticks = 0
    if not CLOCK_TEXT_SIZE <= size <= SPAN_TEXT_MAX or text[0] > c'9':
        return 0
    if text[4] == c'-':
        return term_time_moment(text, size, out)
    # Seconds are required, because a string like 12:30 need not be a duration.
    colon = <const uint8_t*>memchr(text, c':', size - 3)
    if colon == NULL or colon[3] != c':' or not span_parse(text, size, &ticks):
        return 0
    return term_span(ticks, out)


cdef size_t term_time_moment(const uint8_t* text, size_t size, uint8_t* out) noexcept nogil:
    cdef uint8_t upper[SPAN_TEXT_MAX]
    cdef int64_t ticks = 0
    cdef bint utc = False
    if size == DAY_TEXT_SIZE:
        return term_moment(ticks, SPELT_DAY, out) if date_parse(text, size, &ticks, &utc) else 0
    if size <= SECONDS_COLON_OFFSET or text[SECONDS_COLON_OFFSET] != c':':
        return 0
    # RFC 3339 allows both letters in lower case.
    memcpy(upper, text, size)
    if upper[DAY_TEXT_SIZE] == c't':
        upper[DAY_TEXT_SIZE] = c'T'
    if upper[size - 1] == c'z':
        upper[size - 1] = c'Z'
    if upper[DAY_TEXT_SIZE] != c'T' or not date_parse(upper, size, &ticks, &utc):
        return 0
    return term_moment(ticks, SPELT_UTC if utc else SPELT_LOCAL, out)


cdef inline int64_t span_ticks(const uint8_t* term) noexcept nogil:
    return <int64_t>(load64_be(term + 1) ^ (<uint64_t>1 << 63))


cdef size_t time_text(const uint8_t* term, uint8_t* out) noexcept nogil:
    if term[0] == TERM_SPAN:
        return <size_t>span_format(span_ticks(term), <char*>out)
    timestamp_format(load64_be(term + 1), <char*>out)
    if term[MOMENT_TERM_SIZE - 1] == SPELT_DAY:
        return DAY_TEXT_SIZE
    return TIMESTAMP_TEXT_SIZE if term[MOMENT_TERM_SIZE - 1] == SPELT_UTC else TIMESTAMP_TEXT_SIZE - 1
