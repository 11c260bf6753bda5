"""Runs a search condition that can match terms of several kinds, by splitting it into one search for each kind.

Terms sort by kind first (boolean, number, string, timestamp, duration), so one interval covers only one kind. A test's
`reach`, which bounds.pyx sets, says what is searched besides its own interval. REACH_OWN adds nothing. REACH_BOTH adds
the interval `other`, such as the duration that a number means as ticks. REACH_ELSE adds `other` only if the field has
no terms of the first kind. REACH_WRITTEN adds the values of all other kinds whose text matches a string condition.

`reach_next` yields the additional searches. A *moment* is a timestamp, and its *spelling* is its format (times.pyx).
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t

from pynori_core.base cimport E_NOT_FOUND, OK, compare_bytes
from pynori_core.expressions cimport TICKS_MAX, TICKS_PER_SECOND
from pynori_core.trees cimport Cursor


cdef int reach_search(IndexTrees* trees, const TermTest* test, const uint64_t* within, size_t within_count,
                      IdList* out) noexcept nogil:
    cdef uint8_t kind = TERM_FALSE
    cdef TermTest part
    cdef IdList found
    cdef size_t index
    cdef int code = search_test(trees, test, within, within_count, out)
    while code == OK:
        code = reach_next(trees, test, &kind, &part)
        if code != OK:
            break
        if out.count == 0:
            code = search_test(trees, &part, within, within_count, out)
            continue
        ids_init(&found)
        code = search_test(trees, &part, within, within_count, &found)
        for index in range(found.count):
            ids_add(out, found.ids[index])
        ids_release(&found)
        if code == OK and ids_finish(out) != OK:
            code = out_of_memory(trees)
    return OK if code == E_NOT_FOUND else code


cdef int reach_count(IndexTrees* trees, const TermTest* test, uint64_t limit, uint64_t* count) noexcept nogil:
    cdef uint8_t kind = TERM_FALSE
    cdef TermTest part
    cdef int code = search_count(trees, test, limit, count)
    while code == OK:
        code = reach_next(trees, test, &kind, &part)
        if code == OK:
            code = search_count(trees, &part, limit, count)
    return OK if code == E_NOT_FOUND else code


cdef int reach_next(IndexTrees* trees, const TermTest* test, uint8_t* kind, TermTest* part) noexcept nogil:
    cdef int code
    if test.reach == REACH_OWN or kind[0] == TERM_END:
        return E_NOT_FOUND
    test_begin(part, test.field)
    if test.reach == REACH_WRITTEN:
        return reach_written(trees, test, kind, part)
    kind[0] = TERM_END
    if test.reach == REACH_ELSE:
        code = kind_find(trees, test.field, test.interval.low[0])
        if code != E_NOT_FOUND:
            return E_NOT_FOUND if code == OK else code
    part.interval = test.other
    return OK


cdef int reach_written(IndexTrees* trees, const TermTest* test, uint8_t* kind, TermTest* part) noexcept nogil:
    cdef uint8_t each
    cdef int code
    while kind[0] < TERM_END:
        each = kind[0]
        kind[0] += 1
        if each == TERM_STRING or (each > TERM_TRUE and not admits_digits(&test.interval)):
            continue
        code = kind_find(trees, test.field, each)
        if code == E_NOT_FOUND:
            continue
        part.text_test = test.text_test
        part.text = test.text
        part.text_size = test.text_size
        part.lower = test.lower
        if each == TERM_MOMENT:
            # Moments stand in the order of their texts, so none of them has to be looked at.
            part.interval.low_size = first_moment(test.interval.low, test.interval.low_size, test.lower,
                                                  part.interval.low)
            part.interval.high_size = first_moment(test.interval.high, test.interval.high_size, test.lower,
                                                   part.interval.high)
        else:
            interval_prefix(&part.interval, &each, 1)
            if part.text_test == TEXT_ANY:
                part.text_test = TEXT_WITHIN
                part.other = test.interval
        return code
    return E_NOT_FOUND


cdef inline bint admits_digits(const Interval* strings) noexcept nogil:
    """Whether a text of the interval may begin with a minus or a digit."""
    return ((strings.low_size == 1 or strings.low[1] <= c'9')
            and (strings.high_size == 1 or strings.high[1] >= c'-'))


cdef int kind_find(IndexTrees* trees, uint32_t field, uint8_t kind) noexcept nogil:
    cdef Interval interval
    cdef Cursor cursor
    interval_prefix(&interval, &kind, 1)
    return walk_seek(trees, &cursor, field, &interval)


cdef size_t first_moment(const uint8_t* bound, size_t bound_size, bint lower, uint8_t* out) noexcept nogil:
    """Write the lowest timestamp term whose text is not below a string bound, by binary search. Return its size."""
    cdef uint8_t string[TERM_ROOM]
    cdef uint64_t low = 0
    cdef uint64_t high = (<uint64_t>TICKS_MAX + 1) * SPELLINGS
    cdef uint64_t middle
    cdef size_t size
    while low < high:
        middle = low + (high - low) // 2
        size = term_written(out, nth_moment(middle, out), lower, string)
        if compare_bytes(string, size, bound, bound_size) < 0:
            low = middle + 1
        else:
            high = middle
    return nth_moment(low, out)


cdef inline size_t nth_moment(uint64_t index, uint8_t* out) noexcept nogil:
    """Write the timestamp term with this rank in term order. Only a midnight can have the date-only spelling."""
    cdef int64_t ticks = <int64_t>(index // SPELLINGS)
    cdef uint8_t spelling = <uint8_t>(index % SPELLINGS)
    if spelling == SPELT_DAY and ticks % (<int64_t>86400 * TICKS_PER_SECOND):
        spelling = SPELT_LOCAL
    return term_moment(ticks, spelling, out)
