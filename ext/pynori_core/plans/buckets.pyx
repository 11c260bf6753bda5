"""Divides the matches of a query among the values of a field, for facets that aggregate over each value.

It also counts the entries of many values at once.
"""

from libc.stdint cimport UINT64_MAX, uint32_t, uint64_t
from libc.stdlib cimport free, malloc

from pynori_core.base cimport OK
from pynori_core.index cimport (
    IndexSnapshot, IndexTrees, Matches, TermTest, View, bound_equal, matches_take, reach_count, test_begin,
    trees_in_time,
)

cdef enum:
    COUNTED_VALUES_STEP = 24           # values that are counted for one release of the GIL; the test of each takes 4 KB


def matches_by_value(IndexSnapshot snapshot not None, uint32_t field, list values not None, Matches within not None):
    cdef uint32_t flags = snapshot.field_flags(field)
    cdef list buckets = []
    cdef EntrySet candidates, bucket
    cdef TermTest test
    cdef View view
    cdef int code
    snapshot.enter(&view)
    set_init(&candidates, &view.trees)
    set_init(&bucket, &view.trees)
    try:
        with nogil:
            code = set_fill(&view.trees, &candidates, within.ids, within.count)
        for value in values:
            test_begin(&test, field)
            bound_equal(flags, value, &test)
            with nogil:
                code = code or bucket_match(&view.trees, &test, &candidates, &bucket)
            if code != OK:
                break
            buckets.append(matches_take(&bucket.list))
            set_clear(&bucket)
    except BaseException:
        snapshot.exit()
        raise
    finally:
        set_clear(&bucket)
        set_clear(&candidates)
    snapshot.leave(&view, code)
    return buckets


def counts_by_value(IndexSnapshot snapshot not None, uint32_t field, list values not None):
    cdef uint32_t flags = snapshot.field_flags(field)
    cdef list counts = []
    cdef TermTest* tests = <TermTest*>malloc(COUNTED_VALUES_STEP * sizeof(TermTest))
    if tests == NULL:
        raise MemoryError()
    try:
        for start in range(0, len(values), COUNTED_VALUES_STEP):
            counts += count_step(snapshot, field, flags, values[start:start + COUNTED_VALUES_STEP], tests)
    finally:
        free(tests)
    return counts


cdef list count_step(IndexSnapshot snapshot, uint32_t field, uint32_t flags, list values, TermTest* tests):
    """Return the numbers of entries of at most COUNTED_VALUES_STEP values. `tests` has room for so many."""
    cdef uint64_t counts[COUNTED_VALUES_STEP]
    cdef size_t value_count = len(values)
    cdef size_t position
    cdef View view
    cdef int code = OK
    for position in range(value_count):
        test_begin(&tests[position], field)
        bound_equal(flags, values[position], &tests[position])
        counts[position] = 0
    snapshot.enter(&view)
    with nogil:
        for position in range(value_count):
            code = code or reach_count(&view.trees, &tests[position], UINT64_MAX, &counts[position])
    snapshot.leave(&view, code)
    return [counts[position] for position in range(value_count)]


cdef int set_fill(IndexTrees* trees, EntrySet* found, const uint64_t* ids, size_t count) noexcept nogil:
    """Copy ids into an empty set. Many of them become a bitmap, which each value can then test at once."""
    cdef size_t index
    for index in range(count):
        set_add(found, ids[index])
    return set_finish(trees, found)


cdef int bucket_match(IndexTrees* trees, const TermTest* test, const EntrySet* candidates,
                      EntrySet* bucket) noexcept nogil:
    if candidates.count == 0:
        return OK
    return trees_in_time(trees) or terms_match(trees, test, candidates, bucket) or set_to_list(trees, bucket)
