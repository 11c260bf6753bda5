"""The entries that fulfil several conditions: count each, match the rarest, test the others."""

from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint32_t, uint64_t

from pynori_core.base cimport E_NOT_FOUND, OK, atomic_load64, atomic_or64

cdef extern from "Python.h":
    void* PyEval_SaveThread() noexcept
    void PyEval_RestoreThread(void* state) noexcept

cdef enum:
    ALL_MAX = 8                        # conditions of one page
    COUNTED_MAX = 4096                 # entries that are counted to compare two conditions; beyond that both are many
    SHORT_MATCHES = 512                # so few are looked at sooner than the interpreter's lock is had again
    SPAN_FIELDS = 32                   # of IndexSnapshot.spans

CONDITIONS_MAX = ALL_MAX


cdef struct Conditions:
    TermTest tests[8]                  # ALL_MAX
    bint ranges[8]                     # not one value
    uint64_t counts[8]                 # about how many entries fulfil each
    uint32_t order[8]                  # the rarest first
    size_t count
    bint keeps_lock                    # of the interpreter: the caller is an event loop, and has set a near deadline


cdef inline void* unlock_for(const Conditions* asked, uint64_t entries) noexcept:
    """Give up the interpreter's lock if work on so many entries is worth it. Only nogil calls until `lock_again`."""
    return NULL if asked.keeps_lock or entries <= SHORT_MATCHES else PyEval_SaveThread()


cdef inline void lock_again(void* state) noexcept:
    if state != NULL:
        PyEval_RestoreThread(state)


cdef int condition_read(IndexSnapshot snapshot, condition, TermTest* test) except -1:
    """The test of (field, value), of (field, beginning, None), or of (field, low, high, with low, with high)."""
    test_begin(test, condition[0])
    cdef uint32_t flags = snapshot.field_flags(test.field)
    if len(condition) == 2:
        bound_equal(flags, condition[1], test)
    elif len(condition) == 3:
        bound_beginning(flags, condition[1], test)
    else:
        bound_range(flags, condition[1], condition[2], condition[3], condition[4], test)
    if test.reach == REACH_BOTH and not may_have_spans(snapshot, test.field):
        test.reach = REACH_OWN
    return 0


cdef bint may_have_spans(IndexSnapshot snapshot, uint32_t field) except -1:
    """A number also means the span of so many ticks. Few fields have any, and a snapshot looks once."""
    cdef View view
    cdef int code
    if field >= SPAN_FIELDS:
        return True
    if not atomic_load64(&snapshot.spans) >> (2 * field) & 1:
        snapshot.enter(&view)
        code = kind_find(&view.trees, field, TERM_SPAN)
        snapshot.leave(&view, OK if code == E_NOT_FOUND else code)
        atomic_or64(&snapshot.spans, <uint64_t>(3 if code == OK else 1) << (2 * field))
    return atomic_load64(&snapshot.spans) >> (2 * field) & 2


cdef int conditions_add(IndexSnapshot snapshot, Conditions* asked, condition) except -1:
    """One more value or range."""
    condition_read(snapshot, condition, &asked.tests[asked.count])
    asked.ranges[asked.count] = len(condition) != 2
    asked.counts[asked.count] = UINT64_MAX
    asked.order[asked.count] = <uint32_t>asked.count
    asked.count += 1
    return 0


cdef int conditions_count(IndexTrees* trees, Conditions* asked) noexcept nogil:
    """Put the rarest first. Single values tell their number at once; no range is counted beyond the least of those."""
    cdef uint64_t limit = COUNTED_MAX
    cdef uint64_t count
    cdef size_t index
    cdef int code = OK
    for index in range(asked.count):
        if not asked.ranges[index] and code == OK:
            asked.counts[index] = 0
            code = reach_count(trees, &asked.tests[index], UINT64_MAX, &asked.counts[index])
            limit = min(limit, asked.counts[index])
    for index in range(asked.count):
        if asked.ranges[index] and asked.count > 1 and limit and code == OK:
            count = 0
            code = reach_count(trees, &asked.tests[index], limit, &count)
            if count < limit:
                asked.counts[index] = limit = count
    conditions_order(asked)
    return code


cdef void conditions_order(Conditions* asked) noexcept nogil:
    cdef size_t index, place
    for index in range(asked.count):
        place = index
        while place > 0 and asked.counts[asked.order[place - 1]] > asked.counts[index]:
            asked.order[place] = asked.order[place - 1]
            place -= 1
        asked.order[place] = <uint32_t>index


cdef int conditions_match(IndexSnapshot snapshot, View* view, Conditions* asked, bint with_ranges,
                          IdList* found) except? -1:
    """The entries that fulfil all, or the rarest and all single values."""
    cdef ColumnArray _column           # keeps the memory while the call runs
    cdef IdList within
    cdef const TermTest* test = &asked.tests[asked.order[0]]
    cdef void* state
    cdef size_t index
    cdef int code
    _column = column_for(snapshot, view, test.field, wide_looks(snapshot) if asked.ranges[asked.order[0]] else 0)
    state = unlock_for(asked, asked.counts[asked.order[0]])
    code = reach_search(&view.trees, test, NULL, 0, found)
    lock_again(state)
    for index in range(1, asked.count):
        if code != OK or found.count == 0:
            break
        if asked.ranges[asked.order[index]] and not with_ranges:
            continue
        test = &asked.tests[asked.order[index]]
        _column = column_for(snapshot, view, test.field, found.count)
        within = found[0]
        ids_init(found)
        state = unlock_for(asked, within.count)
        code = trees_in_time(&view.trees) or reach_search(&view.trees, test, within.ids, within.count, found)
        lock_again(state)
        ids_release(&within)
    return code
