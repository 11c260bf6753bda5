"""Finds the terms of a field that are most similar to a word, in one pass over its strings without the GIL.

*Likeness* is a similarity from 0 to 1 (text/likeness.pyx). Candidates are collected until there are twice `limit`, and
are then sorted and cut back to `limit`. The worst one that remains sets the minimum for later terms.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport qsort

from pynori_core.base cimport E_NOT_FOUND, OK, Output, compare_bytes, output_append, output_init, output_release
from pynori_core.text cimport Likeness, likeness_begin, likeness_of
from pynori_core.trees cimport Cursor, Value, cursor_next, cursor_value

cdef struct Similar:
    double likeness
    uint64_t entries
    const uint8_t* term                # in a page of the snapshot
    size_t size

cdef struct Best:
    Output kept                        # of Similar; at most twice `limit`
    size_t limit
    double likeness_min
    uint64_t entries_min


def terms_like(IndexSnapshot snapshot not None, uint32_t field, str word not None, int measure, double likeness_min,
               uint64_t entries_min, uint32_t limit):
    """The best terms: the most alike first, and of equal ones those in more entries."""
    cdef bytes encoded = word.encode()
    cdef Likeness likeness
    cdef Best best
    cdef View view
    cdef const Similar* kept
    cdef int code = OK
    snapshot.field_flags(field)
    if limit == 0 or not likeness_begin(&likeness, encoded, len(encoded), measure):
        return []
    best.limit = limit
    best.likeness_min = likeness_min
    best.entries_min = entries_min
    output_init(&best.kept, 0)
    snapshot.enter(&view)
    try:
        with nogil:
            code = similar_walk(&view.trees, field, &likeness, &best)
            best_trim(&best)
        kept = <const Similar*>best.kept.data
        return [term_str(kept[index].term, kept[index].size) for index in range(best.kept.size // sizeof(Similar))]
    finally:
        output_release(&best.kept)
        snapshot.leave(&view, code)


cdef int similar_walk(IndexTrees* trees, uint32_t field, const Likeness* likeness, Best* best) noexcept nogil:
    cdef uint8_t text[TERM_ROOM]
    cdef uint8_t kind = TERM_STRING
    cdef Interval strings
    cdef Cursor cursor
    cdef Similar each
    cdef int code
    interval_prefix(&strings, &kind, 1)
    code = walk_seek(trees, &cursor, field, &strings)
    while code == OK and walk_inside(&cursor, field, &strings):
        code = trees_step(trees)
        if code != OK:
            break
        each.term = cursor.key + 2
        each.size = cursor.key_size - 10
        each.likeness = likeness_of(likeness, text, term_text(each.term, each.size, text), best.likeness_min)
        if each.likeness < 0:
            code = cursor_next(&cursor)
            continue
        code = similar_count(&cursor, &each.entries)
        if each.entries >= best.entries_min:
            output_append(&best.kept, &each, sizeof(Similar))
        if best.kept.size == 2 * best.limit * sizeof(Similar):
            best_trim(best)
    if code != OK and code != E_NOT_FOUND:
        return code
    return OK if best.kept.failure == OK else out_of_memory(trees)


cdef int similar_count(Cursor* cursor, uint64_t* entries) noexcept nogil:
    """Count the entries of the term at the cursor, and move the cursor past that term."""
    cdef const uint8_t* key = cursor.key
    cdef size_t size = cursor.key_size - 8
    cdef Value value
    cdef int code = OK
    entries[0] = 0
    while code == OK and at_term(cursor, key, size):
        code = cursor_value(cursor, &value)
        if code == OK:
            entries[0] += block_count(value.data, value.size)
            code = cursor_next(cursor)
    return code


cdef void best_trim(Best* best) noexcept nogil:
    cdef Similar* kept = <Similar*>best.kept.data
    cdef size_t count = best.kept.size // sizeof(Similar)
    if count:
        qsort(kept, count, sizeof(Similar), similar_compare)
    if count >= best.limit:
        best.kept.size = best.limit * sizeof(Similar)
        best.likeness_min = kept[best.limit - 1].likeness


cdef int similar_compare(const void* one, const void* other) noexcept nogil:
    cdef const Similar* left = <const Similar*>one
    cdef const Similar* right = <const Similar*>other
    if left.likeness != right.likeness:
        return -1 if left.likeness > right.likeness else 1
    if left.entries != right.entries:
        return -1 if left.entries > right.entries else 1
    return compare_bytes(left.term, left.size, right.term, right.size)
