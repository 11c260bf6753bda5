"""A page of the entries that fulfil several conditions, in one call.

What `equal`, `range` and `sort` of a snapshot do one by one; together they make no object on the way.
"""

from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint64_t

from pynori_core.base cimport OK


cdef struct Paging:
    SortKey keys[16]                   # SORT_KEYS_MAX
    size_t key_count
    uint64_t skip
    uint64_t limit
    uint64_t total                     # entries of all pages, once they are found


def page_of(IndexSnapshot snapshot not None, conditions not None, keys not None, uint64_t skip, uint64_t limit):
    """How many entries fulfil all conditions, and those of one page in the order of the keys."""
    cdef Conditions asked
    cdef Paging paging
    cdef IdList page
    if not 1 <= len(conditions) <= ALL_MAX or len(keys) > SORT_KEYS_MAX:
        raise ValueError(f"1 to {ALL_MAX} conditions and at most {SORT_KEYS_MAX} keys")
    asked.count = 0
    asked.keeps_lock = False
    for each in conditions:
        conditions_add(snapshot, &asked, each)
    sort_keys_read(snapshot, keys, paging.keys)
    paging.key_count, paging.skip, paging.limit = len(keys), skip, limit
    ids_init(&page)
    try:
        page_find(snapshot, &asked, &paging, &page)
    except BaseException:
        ids_release(&page)
        raise
    return paging.total, ordered_take(&page, NULL, -1)


cdef int page_find(IndexSnapshot snapshot, Conditions* asked, Paging* paging, IdList* page) except -1:
    """The entries of the page in order, and `paging.total`. Without conditions there must be keys."""
    cdef View view
    cdef IdList found
    cdef int code
    ids_init(&found)
    snapshot.enter(&view)
    try:
        if asked.count:
            code = page_match(snapshot, &view, asked, paging, &found)
            if code == OK and found.count:
                code = page_take(snapshot, &view, asked, paging, &found, page)
        else:
            paging.total = view.trees.state.entries
            code = order_entries(&view.trees, paging.keys, paging.key_count, NULL, 0, True, paging.skip, paging.limit,
                                 page)
    except BaseException:
        snapshot.exit()
        raise
    finally:
        ids_release(&found)
    return snapshot.leave(&view, code)


cdef int page_match(IndexSnapshot snapshot, View* view, Conditions* asked, Paging* paging, IdList* found) except? -1:
    """Count the matches, and find at least those up to the end of the page."""
    cdef uint64_t wanted = paging.skip + min(paging.limit, UINT64_MAX - paging.skip)
    cdef ColumnArray run = None
    cdef int code = conditions_count(&view.trees, asked) if asked.count > 1 or paging.key_count else OK
    if code == OK and paging.key_count and wanted <= BOUND_KEPT_MAX:
        run = run_for(snapshot, view, asked, paging.keys, &code)
    if code != OK:
        return code
    if run is not None:
        return run_match(&view.trees, run.values, asked, wanted, found, &paging.total)
    code = conditions_match(snapshot, view, asked, True, found)
    paging.total = found.count
    return code


cdef int page_take(IndexSnapshot snapshot, View* view, const Conditions* asked, const Paging* paging,
                   const IdList* found, IdList* page) except? -1:
    cdef ColumnArray _column           # keeps the memory while the call runs
    cdef size_t start = min(paging.skip, found.count)
    cdef size_t index
    cdef void* state
    cdef int code
    if paging.key_count == 0:
        for index in range(start, start + min(paging.limit, found.count - start)):
            ids_add(page, found.ids[index])
        return out_of_memory(&view.trees) if page.failed else OK
    _column = column_for(snapshot, view, paging.keys[0].field, 0 if paging.keys[0].collation else found.count)
    state = unlock_for(asked, found.count)
    code = trees_in_time(&view.trees) or order_entries(
        &view.trees, paging.keys, paging.key_count, found.ids, found.count, True, paging.skip, paging.limit, page)
    lock_again(state)
    return code
