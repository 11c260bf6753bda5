"""Runs: the entries that have some values, in the order of one field, with the columns of other fields beside them.

A run is what a compound index holds for one value of its first fields. It counts the matches of ranges in one pass over
adjacent memory, and its first matches are the only ones that can reach a page. A query that comes again within one
commit of the index gets a run, which lives and goes as a column in memory does (columns.pxd).

The array of a run holds the number of its entries, and then so many ids, prefixes of the order, and prefixes of each
range. Prefixes order only roughly: the caller sorts what a run leaves.
"""

from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_NOT_FOUND, OK
from pynori_core.trees cimport Cursor, cursor_init

cdef enum:
    RUN_ENTRIES_MIN = 256              # fewer are sorted about as fast as their run is found


cdef ColumnArray run_for(IndexSnapshot snapshot, View* view, Conditions* asked, const SortKey* key, int* code):
    """The run of counted conditions, if there is one or it is time to make one; else None."""
    cdef ColumnCache cache = snapshot.columns
    cdef const TermTest* test
    cdef ColumnArray run
    cdef size_t index
    if asked.ranges[asked.order[0]] or asked.counts[asked.order[0]] < RUN_ENTRIES_MIN:
        return None
    if not sorts_by_column(&view.trees, key) or not cache_follows(cache, &view.trees):
        return None
    parts = [key.field, key.descending]
    for index in range(asked.count):
        test = &asked.tests[index]
        parts.append(test.field)
        if not asked.ranges[index]:
            parts.append(test.interval.low[:test.interval.low_size])
        elif not column_decides(&view.trees, test, code):
            return None
    name = tuple(parts)
    run = cache_find(cache, name)
    if run is None and cache_is_due(cache, name, 1, 2):
        run = run_make(snapshot, view, asked, key, code)
        cache_keep(cache, &view.trees, name, run)
        if code[0] != OK:
            cache_is_due(cache, name, 1, 2)        # the time ran out: the next caller may have more
    return run


cdef bint column_decides(IndexTrees* trees, const TermTest* test, int* code) noexcept nogil:
    """Whether the column of a range's field tells its matches: no term of another kind is within its reach."""
    cdef uint8_t kind = TERM_FALSE
    cdef TermTest part
    cdef Cursor cursor
    cdef int found = reach_next(trees, test, &kind, &part)
    while found == OK:
        found = walk_seek(trees, &cursor, part.field, &part.interval)
        if found != E_NOT_FOUND:
            break
        found = reach_next(trees, test, &kind, &part)
    code[0] = OK if found == E_NOT_FOUND else found
    return found == E_NOT_FOUND and tests_by_column(trees, test)


cdef ColumnArray run_make(IndexSnapshot snapshot, View* view, Conditions* asked, const SortKey* key, int* code):
    cdef ColumnArray run = None
    cdef ColumnArray _column           # keeps the memory while the call runs
    cdef IdList found
    cdef size_t lists = 2
    cdef size_t index
    cdef uint64_t* prefixes
    cdef void* state
    for index in range(asked.count):
        lists += asked.ranges[index]
    ids_init(&found)
    try:
        code[0] = conditions_match(snapshot, view, asked, False, &found)
        if code[0] == OK:
            run = array_make(1 + found.count * lists)
        if run is None or found.count == 0:
            return run
        run.values[0] = found.count
        memcpy(run.values + 1, found.ids, found.count * 8)
        prefixes = run.values + 1 + found.count
        _column = column_for(snapshot, view, key.field, found.count)
        state = unlock_for(asked, found.count)
        code[0] = run_read(&view.trees, key.field, run.values, prefixes) or run_sort(&view.trees, key, run.values)
        lock_again(state)
        for index in range(asked.count):
            if asked.ranges[index] and code[0] == OK:
                prefixes += found.count
                _column = column_for(snapshot, view, asked.tests[index].field, found.count)
                state = unlock_for(asked, found.count)
                code[0] = run_read(&view.trees, asked.tests[index].field, run.values, prefixes)
                lock_again(state)
    finally:
        ids_release(&found)
    return run if code[0] == OK else None


cdef int run_read(IndexTrees* trees, uint32_t field, const uint64_t* run, uint64_t* prefixes) noexcept nogil:
    """The prefix of a field for each id of a run."""
    cdef Column column
    cdef size_t index
    cdef int code = OK
    column_open(&column, trees, field)
    for index in range(run[0]):
        prefixes[index] = column_read(&column, run[1 + index])
        code = trees_step(trees)
        if code != OK:
            break
    return code


cdef int run_sort(IndexTrees* trees, const SortKey* key, uint64_t* run) noexcept nogil:
    """Sort the ids by their prefixes, a byte at a time from the lowest. Descending prefixes are turned round."""
    cdef size_t count = run[0]
    cdef uint64_t* ids = run + 1
    cdef uint64_t* prefixes = ids + count
    cdef uint64_t* spare = <uint64_t*>malloc(count * 16)
    cdef uint64_t differing = 0
    cdef size_t places[257]
    cdef size_t index, place
    cdef int shift
    cdef int code = OK if spare != NULL else out_of_memory(trees)
    for index in range(count):
        prefixes[index] = tie_prefix(prefixes[index]) ^ (UINT64_MAX if key.descending else 0)
        differing |= prefixes[index] ^ prefixes[0]
    for shift in range(0, 64, 8):
        if code != OK or not <uint8_t>(differing >> shift):
            continue
        memset(places, 0, sizeof(places))
        for index in range(count):
            places[<uint8_t>(prefixes[index] >> shift) + 1] += 1
        for index in range(256):
            places[index + 1] += places[index]
        for index in range(count):
            place = places[<uint8_t>(prefixes[index] >> shift)]
            places[<uint8_t>(prefixes[index] >> shift)] += 1
            spare[place] = ids[index]
            spare[count + place] = prefixes[index]
        memcpy(ids, spare, count * 16)
        code = trees_in_time(trees)
    free(spare)
    return code


cdef int run_match(IndexTrees* trees, const uint64_t* run, const Conditions* asked, uint64_t wanted, IdList* first,
                   uint64_t* total) noexcept nogil:
    """Count the matches. `first` gets the first `wanted` and those that tie with the last of them, ascending."""
    cdef size_t count = run[0]
    cdef const uint64_t* ids = run + 1
    cdef const uint64_t* order = ids + count
    cdef uint8_t passes[LOOKS_AT_ONCE]
    cdef uint64_t last = 0
    cdef size_t start = 0
    cdef size_t index, part, passed, lists
    cdef int code = OK
    total[0] = count
    while start < count and code == OK:
        passed = part = min(count - start, <size_t>LOOKS_AT_ONCE)
        memset(passes, 1, LOOKS_AT_ONCE)
        lists = 2
        for index in range(asked.count):
            if asked.ranges[index] and code == OK:
                code = run_test_part(trees, &asked.tests[index], ids + start, ids + lists * count + start, part, passes,
                                     &passed)
                lists += 1
        total[0] -= part - passed
        index = 0
        while index < part and (first.count < wanted or order[start + index] == last):
            if passes[index]:
                ids_add(first, ids[start + index])
                last = order[start + index]
            index += 1
        if lists == 2 and index < part:
            break                      # without a range all the rest passes
        start += part
    return out_of_memory(trees) if code == OK and ids_finish(first) != OK else code


cdef int run_test_part(IndexTrees* trees, const TermTest* test, const uint64_t* ids, const uint64_t* prefixes,
                       size_t count, uint8_t* passes, size_t* passed) noexcept nogil:
    """Strike the entries out that lie outside a range. Where a prefix equals that of a bound, the record decides."""
    cdef uint64_t low = term_prefix64(test.interval.low, test.interval.low_size)
    cdef uint64_t high = term_prefix64(test.interval.high, test.interval.high_size)
    cdef size_t left = 0
    cdef size_t index
    cdef IdList kept
    cdef Cursor cursor
    cdef int code = OK
    ids_init(&kept)
    cursor_init(&cursor, &trees.entries)
    for index in range(count):
        if unlikely(prefixes[index] == low or prefixes[index] == high) and code == OK:
            kept.count = 0
            code = entry_collect(trees, test, &cursor, ids[index], &kept)
            passes[index] &= kept.count
        else:
            passes[index] &= (low < prefixes[index]) & (prefixes[index] < high)
        left += passes[index]
    passed[0] = left
    if kept.failed:
        code = out_of_memory(trees)
    ids_release(&kept)
    return code
