"""A page of the entries that fulfil one alternative of each of several choices: `in` and `or` within `and`.

A choice is a list of alternatives. Each is a condition of `page_of`, or (field, text, None) for values that begin so.
The calls keep the interpreter's lock; the snapshot's deadline ends them.
"""

from libc.stdint cimport uint64_t

from pynori_core.base cimport OK


cdef int choices_page(IndexSnapshot snapshot, list choices, Paging* paging, IdList* page) except -1:
    """The entries of the page in order, and `paging.total`."""
    cdef Conditions asked
    cdef View view
    cdef IdList found, within
    cdef size_t index
    cdef int code = OK
    asked.count = len(choices)
    asked.keeps_lock = True
    ids_init(&found)
    ids_init(&within)
    snapshot.enter(&view)
    try:
        for index in range(asked.count):
            asked.counts[index] = 0
            if asked.count > 1 and code == OK:
                code = choice_count(snapshot, &view, choices[index], &asked.counts[index])
        conditions_order(&asked)
        for index in range(asked.count):
            if code != OK or (index and found.count == 0):
                break
            ids_release(&within)
            within = found
            ids_init(&found)
            code = choice_match(snapshot, &view, choices[asked.order[index]], &within, &found)
        paging.total = found.count
        if code == OK and found.count:
            code = page_take(snapshot, &view, &asked, paging, &found, page)
    except BaseException:
        snapshot.exit()
        raise
    finally:
        ids_release(&found)
        ids_release(&within)
    return snapshot.leave(&view, code)


cdef int choice_count(IndexSnapshot snapshot, View* view, list choice, uint64_t* count) except? -1:
    """Add about how many entries fulfil a choice."""
    cdef TermTest test
    cdef uint64_t own
    cdef int code
    for each in choice:
        condition_read(snapshot, each, &test)
        own = 0
        code = trees_in_time(&view.trees) or reach_count(&view.trees, &test, SHORT_MATCHES, &own)
        if code != OK:
            return code
        count[0] += own
    return OK


cdef int choice_match(IndexSnapshot snapshot, View* view, list choice, const IdList* within, IdList* found) except? -1:
    """The entries of `within` that fulfil a choice; of all entries if it is empty."""
    cdef TermTest test
    cdef IdList own
    cdef int code
    for each in choice:
        condition_read(snapshot, each, &test)
        ids_init(&own)
        code = trees_in_time(&view.trees) or reach_search(&view.trees, &test, within.ids, within.count, &own)
        if code == OK and own.count:
            code = sets_unite(&view.trees, found, &own, found)
        ids_release(&own)
        if code != OK:
            return code
    return OK
