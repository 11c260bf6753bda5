"""Cached, presorted lists of entries for repeated queries like `where A = x and B > y order by C`.

Such a list is called a *run* here. It has the entries that satisfy the query's equalities, sorted by the first sort
key, like one stretch of a compound index. Beside each id it holds the prefixes (see pages.pyx) of the fields that
the query tests for ranges. So the matches are counted in one pass over adjacent memory, and only the first of them
can reach the page.

A run is built when a query is repeated, and is kept in the index's cache of arrays (index/columns.pxd). After a
commit, only the entries that it has changed are matched again. The GIL is taken only to use the cache.

The array of a run holds the number n of its entries, n ids, n prefixes of the sort key, and n prefixes for each
range. Prefixes order only roughly, so the caller still sorts the candidates that a run yields. An array is never
changed.
"""

from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_BUSY, E_CLOSED, E_NOT_FOUND, OK, unlikely
from pynori_core.index cimport (
    TERM_FALSE, Column, ColumnArray, ColumnCache, IdList, IndexSnapshot, IndexTrees, SortKey, TermTest, array_make,
    cache_changes, cache_find, cache_follows, cache_is_due, cache_keep, column_open, column_read, entry_collect,
    ids_add, ids_find, ids_init, ids_release, out_of_memory, reach_next, sorts_by_column, term_prefix64,
    tests_by_column, tie_prefix, trees_in_time, trees_step, walk_seek,
)
from pynori_core.trees cimport Cursor, cursor_init

cdef enum:
    RUN_ENTRIES_MIN = 256              # fewer are sorted about as fast as their run is found
    RUN_PAGE_SIZE_MAX = 1024           # a larger page gains little
    RUN_PART = 256                     # entries that are tested together
    CHANGED_WORDS = 256                # of a filter for changed ids


cdef int run_prepare(Finding* finding) noexcept nogil:
    """Look for a run that serves the conditions and the order."""
    cdef RunUse* use = &finding.run
    cdef int code
    use.finding, use.is_old = finding, False
    use.conditions = finding.root.first if finding.root.kind == NODE_ALL else finding.root
    set_init(&use.changed, finding.trees)
    code = run_fits(use) or run_take(use)
    finding.has_run = code == OK
    if code != OK:
        set_clear(&use.changed)
    return OK if code == E_BUSY else code


cdef int run_find(Finding* finding, EntrySet* first) noexcept nogil:
    """`finding.total`, and at least the matches of the page. E_BUSY: no run can tell.

    Matches that surely come before the page are left out, and `finding.skip` is reduced by their number.
    """
    cdef RunUse* use = &finding.run
    cdef int code = OK
    if use.owner == NULL or use.is_old:
        code = run_renew(use)
        if code == E_CLOSED and use.owner == NULL:
            run_postpone(use)
    code = code or run_match(finding, use.run, use.conditions, &first.list)
    return code or set_finish(finding.trees, first)


cdef int run_fits(RunUse* use) noexcept nogil:
    cdef IndexTrees* trees = use.finding.trees
    cdef const Node* node = use.conditions
    cdef int code = OK
    if (node == NULL or node.kind != NODE_VALUE or node.estimate < RUN_ENTRIES_MIN
            or use.finding.limit > RUN_PAGE_SIZE_MAX or not sorts_by_column(trees, use.finding.keys)):
        return E_BUSY
    use.lists = 2
    while node != NULL:
        if node.kind != NODE_VALUE:
            if node.kind != NODE_TERMS or not column_decides(trees, node.test, &code):
                return code or E_BUSY
            use.lists += 1
        node = node.next
    return OK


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


cdef bytes run_name(const RunUse* use):
    cdef const Node* node = use.conditions
    cdef bytes name = (<const char*>use.finding.keys)[:sizeof(SortKey)]
    while node != NULL:
        name += (<const char*>&node.test.field)[:4]
        if node.kind == NODE_VALUE:    # a term ends by itself, and begins with no zero
            name += node.test.interval.low[:node.test.interval.low_size]
            name += node.test.other.low[:node.test.other.low_size] if node.test.reach else b""
        name += b"\0"
        node = node.next
    return name


cdef int run_take(RunUse* use) noexcept with gil:
    """Take the query's run from the cache. OK without a run means that one should be built now; E_BUSY, not yet."""
    cdef ColumnCache cache = (<IndexSnapshot>use.finding.snapshot).columns
    cdef ColumnArray run
    try:
        if not cache_follows(cache, use.finding.trees):
            return E_BUSY
        name = run_name(use)
        run = cache_find(cache, name)
        if run is None or not cache_changes(cache, run.txn_id, &use.changed.list):
            return OK if cache_is_due(cache, name, 1, 2) else E_BUSY
    except MemoryError:
        return E_BUSY
    Py_INCREF(run)
    use.owner, use.run, use.is_old = <void*>run, run.values, run.txn_id != cache.txn_id
    use.changed.count = use.changed.list.count
    return OK


cdef void run_postpone(const RunUse* use) noexcept with gil:
    """After a timeout, make the run due again, so that the next caller, who may have more time, builds it."""
    cache_is_due((<IndexSnapshot>use.finding.snapshot).columns, run_name(use), 1, 2)


cdef int run_keep(RunUse* use, const uint64_t* made) noexcept with gil:
    """Cache a copy of `made` as the new run. If it is NULL, mark the old run as valid for this commit too."""
    cdef ColumnArray run
    cdef size_t count
    if made == NULL:
        run = <ColumnArray>use.owner
        run.txn_id = max(run.txn_id, use.finding.trees.txn.id)
        return OK
    count = 1 + made[0] * use.lists
    try:
        run = array_make(count)
        if run is None:
            return E_BUSY
        with nogil:
            memcpy(run.values, made, count * 8)
        cache_keep((<IndexSnapshot>use.finding.snapshot).columns, use.finding.trees, run_name(use), run)
    except MemoryError:
        return E_BUSY
    if use.owner != NULL:
        Py_DECREF(<object>use.owner)
    Py_INCREF(run)
    use.owner, use.run = <void*>run, run.values
    return OK


cdef int run_renew(RunUse* use) noexcept nogil:
    """Build the run from scratch, or update the old one by matching only the entries that have changed."""
    cdef IndexTrees* trees = use.finding.trees
    cdef uint64_t* made = NULL
    cdef EntrySet found
    cdef int code
    set_init(&found, trees)
    code = all_match(trees, use.conditions, True, &use.changed if use.is_old else NULL, &found)
    code = code or set_to_list(trees, &found) or run_make(use, &found.list, &made)
    if code == OK and use.is_old:
        code = run_merge(use, &made)
    code = code or run_keep(use, made)
    free(made)
    set_clear(&found)
    return code


cdef int run_make(const RunUse* use, const IdList* found, uint64_t** made) noexcept nogil:
    cdef IndexTrees* trees = use.finding.trees
    cdef const Node* node = use.conditions
    cdef uint64_t* run = <uint64_t*>malloc((1 + found.count * use.lists) * 8)
    cdef uint64_t* prefixes
    cdef int code
    made[0] = run
    if run == NULL:
        return out_of_memory(trees)
    run[0] = found.count
    if found.count == 0:
        return OK
    memcpy(run + 1, found.ids, found.count * 8)
    prefixes = run + 1 + found.count
    code = run_read(trees, use.finding.keys[0].field, run, prefixes) or run_sort(trees, use.finding.keys, run)
    while node != NULL and code == OK:
        if node.kind != NODE_VALUE:
            prefixes += found.count
            code = run_read(trees, node.test.field, run, prefixes)
        node = node.next
    return code or trees.txn.error.code


cdef int run_merge(const RunUse* use, uint64_t** made) noexcept nogil:
    """Merge the unchanged entries of the old run into a run of changed ones. That becomes NULL if nothing differs."""
    cdef const uint64_t* old = use.run
    cdef uint64_t* fresh = made[0]
    cdef uint64_t* merged = NULL
    cdef uint64_t bits[CHANGED_WORDS]
    cdef uint64_t count = old[0] + fresh[0]
    cdef uint64_t id
    cdef size_t index, column
    cdef size_t taken = 0, place = 0
    memset(bits, 0, sizeof(bits))
    for index in range(use.changed.count):
        id = use.changed.list.ids[index]
        bits[(id >> 6) % CHANGED_WORDS] |= <uint64_t>1 << (id & 63)
    for index in range(old[0]):
        count -= is_changed(use, bits, old[1 + index])
    if fresh[0] or count != old[0]:
        merged = <uint64_t*>malloc((1 + count * use.lists) * 8)
        if merged == NULL:
            return out_of_memory(use.finding.trees)
        merged[0], index = count, 0
    while merged != NULL and place < count:
        if index < old[0] and is_changed(use, bits, old[1 + index]):
            index += 1
            continue
        if taken == fresh[0] or (index < old[0] and old[1 + old[0] + index] < fresh[1 + fresh[0] + taken]):
            for column in range(use.lists):
                merged[1 + column * count + place] = old[1 + column * old[0] + index]
            index += 1
        else:
            for column in range(use.lists):
                merged[1 + column * count + place] = fresh[1 + column * fresh[0] + taken]
            taken += 1
        place += 1
    free(fresh)
    made[0] = merged
    return OK


cdef inline bint is_changed(const RunUse* use, const uint64_t* bits, uint64_t id) noexcept nogil:
    cdef size_t place
    if not unlikely(bits[(id >> 6) % CHANGED_WORDS] >> (id & 63) & 1):
        return False
    place = ids_find(use.changed.list.ids, use.changed.count, id)
    return place < use.changed.count and use.changed.list.ids[place] == id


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


cdef int run_match(Finding* finding, const uint64_t* run, const Node* conditions, IdList* first) noexcept nogil:
    """Count the matches. `first` gets those of the page, and those that tie with its first or its last one."""
    cdef IndexTrees* trees = finding.trees
    cdef size_t count = run[0]
    cdef const uint64_t* ids = run + 1
    cdef const uint64_t* order = ids + count
    cdef uint8_t passes[RUN_PART]
    cdef const Node* node
    cdef uint64_t last = 0
    cdef size_t start = 0
    cdef size_t index, part, passed, lists
    cdef int code = OK
    finding.total = count
    while start < count and code == OK:
        passed = part = min(count - start, <size_t>RUN_PART)
        memset(passes, 1, RUN_PART)
        lists = 2
        node = conditions
        while node != NULL and code == OK:
            if node.kind != NODE_VALUE:
                code = run_test_part(trees, node.test, ids + start, ids + lists * count + start, part, passes, &passed)
                lists += 1
            node = node.next
        finding.total -= part - passed
        index = 0
        while index < part and (first.count < page_end(finding) or order[start + index] == last):
            if passes[index]:
                if order[start + index] != last and first.count <= finding.skip:
                    finding.skip -= first.count
                    first.count = 0
                ids_add(first, ids[start + index])
                last = order[start + index]
            index += 1
        if lists == 2 and index < part:
            break                      # without a range all the rest passes
        start += part
    return code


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
