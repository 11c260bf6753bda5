"""Divides the matches of a query among the values of a field, for facets that aggregate over each value."""

from libc.stdint cimport uint32_t, uint64_t

from pynori_core.base cimport OK
from pynori_core.index cimport (
    IndexSnapshot, IndexTrees, Matches, TermTest, View, bound_equal, matches_take, test_begin, trees_in_time,
)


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
