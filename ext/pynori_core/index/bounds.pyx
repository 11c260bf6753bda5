"""Converts the Python values of a query condition into terms, and into intervals of terms to search.

A *term* is an encoded value (terms.pyx). The encoding depends on the field's `flags`: strings may be lower-cased, and a
string that spells a timestamp (*moment*) or a duration (*span*) may be stored as one. A value can therefore match terms
of more than one kind. `test.reach` says which other kinds to search, and reach.pyx searches them.

All functions need the GIL, and raise ValueError for invalid bounds.
"""

from cpython.unicode cimport PyUnicode_AsUTF8AndSize
from libc.stddef cimport size_t
from libc.stdint cimport INT64_MAX, INT64_MIN, uint8_t, uint32_t

from pynori_core.base cimport Output, output_init, output_release


cdef size_t bound_term(uint32_t flags, object value, uint8_t* term) except 0:
    cdef Output scratch
    cdef size_t size = bound_time(flags, value, term)
    if size:
        return size
    output_init(&scratch, 0)
    try:
        return term_of_object(value, flags_lower(flags), term, &scratch)
    finally:
        output_release(&scratch)


cdef size_t bound_time(uint32_t flags, object value, uint8_t* term) except? 0:
    """Write the term of a string that this field stores as a timestamp or duration. Return its size, or else 0."""
    cdef const char* text
    cdef Py_ssize_t size
    if not flags_times(flags) or not isinstance(value, str):
        return 0
    text = PyUnicode_AsUTF8AndSize(value, &size)
    return term_time(<const uint8_t*>text, <size_t>size, term)


cdef size_t bound_ticks(uint32_t flags, object value, uint8_t* term) except? 0:
    """Write the term of a duration given as a number of ticks, as the official clients send it. Else return 0."""
    if type(value) is float and INT64_MIN <= value <= INT64_MAX:
        value = round(value)
    if not flags_times(flags) or type(value) is not int or not INT64_MIN <= value <= INT64_MAX:
        return 0
    return term_span(value, term)


cdef int bound_prefix(uint32_t flags, str text, Interval* interval) except -1:
    cdef uint8_t prefix[TERM_ROOM]
    cdef Output scratch
    cdef Py_ssize_t size
    cdef const char* data = PyUnicode_AsUTF8AndSize(text, &size)
    cdef size_t made
    output_init(&scratch, 0)
    made = term_prefix(<const uint8_t*>data, <size_t>size, flags_lower(flags), prefix, &scratch)
    output_release(&scratch)
    if made == 0:
        raise ValueError(f"a search prefix must have at most {TERM_TEXT_MAX} bytes")
    interval_prefix(interval, prefix, made)
    return 0


cdef list bound_terms(uint32_t flags, object value):
    cdef uint8_t term[TERM_ROOM]
    cdef size_t size = bound_term(flags, value, term)
    cdef bytes own = term[:term_value_size(term, size)]
    if term[0] == TERM_MOMENT:
        return [own + bytes([spelling]) for spelling in range(<int>SPELLINGS)]
    size = bound_ticks(flags, value, term)
    return [own, term[:size]] if size else [own]


cdef int bound_equal(uint32_t flags, object value, TermTest* test) except -1:
    cdef uint8_t term[TERM_ROOM]
    cdef size_t size = bound_term(flags, value, term)
    interval_equal(&test.interval, term, term_value_size(term, size))
    size = bound_ticks(flags, value, term)
    if size:
        test.reach = REACH_BOTH
        interval_equal(&test.other, term, size)
    return 0


cdef int bound_beginning(uint32_t flags, str text, TermTest* test) except -1:
    bound_prefix(flags, text, &test.interval)
    bound_written(flags, test)
    return 0


cdef inline void bound_written(uint32_t flags, TermTest* test) noexcept:
    test.lower = flags_lower(flags)
    if flags & FIELD_TYPED:
        test.reach = REACH_WRITTEN


cdef int bound_range(uint32_t flags, object low, object high, bint include_low, bint include_high,
                     TermTest* test) except -1:
    cdef Interval* plain = &test.interval
    if low is None and high is None:
        raise ValueError("a range needs a bound")
    if isinstance(low, bool) or isinstance(high, bool):
        low = False if low is None else low
        high = True if high is None else high
    if range_of(bound_time, flags, low, high, include_low, include_high, &test.interval):
        # `At > '2024-05-01'` also serves a field whose texts only begin with a day.
        test.reach = REACH_ELSE
        plain = &test.other
    elif range_of(bound_ticks, flags, low, high, include_low, include_high, &test.other):
        test.reach = REACH_BOTH
    elif isinstance(low, str) or isinstance(high, str):
        bound_written(flags, test)
    if not range_of(bound_plain, flags, low, high, include_low, include_high, plain):
        raise ValueError("the bounds of a range must have the same type")
    return 0


cdef size_t bound_plain(uint32_t flags, object value, uint8_t* term) except? 0:
    return bound_term(flags & ~FIELD_TYPED, value, term)


ctypedef size_t (*BoundFunction)(uint32_t flags, object value, uint8_t* term) except? 0


cdef bint range_of(BoundFunction function, uint32_t flags, object low, object high, bint include_low,
                   bint include_high, Interval* interval) except -1:
    """Convert both bounds with `function`. If their terms have one kind, fill the interval and return True."""
    cdef uint8_t low_term[TERM_ROOM]
    cdef uint8_t high_term[TERM_ROOM]
    cdef size_t low_size = 0
    cdef size_t high_size = 0
    if low is not None:
        low_size = function(flags, low, low_term)
        if low_size == 0:
            return False
        low_size = term_value_size(low_term, low_size)
    if high is not None:
        high_size = function(flags, high, high_term)
        if high_size == 0 or (low_size and range_kind(low_term[0]) != range_kind(high_term[0])):
            return False
        high_size = term_value_size(high_term, high_size)
    interval_range(interval, low_term, low_size, include_low, high_term, high_size, include_high)
    return True


cdef inline uint8_t range_kind(uint8_t kind) noexcept:
    return TERM_FALSE if kind == TERM_TRUE else kind
