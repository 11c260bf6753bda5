"""`Plan`, the Python object that holds the conditions and the order of a query.

A plan never changes, so any number of threads may run it. Each call binds it to its parameters in a `Finding` of its
own (`plan_bind`, with the GIL), and then searches without the GIL. `Plan.page` returns one ordered page, and
`Plan.matches` all matches without scores. Both raise NotNative if Python has to answer. `__init__.pyi`
documents the arguments.
"""

cimport cython
from libc.math cimport isfinite
from libc.stdint cimport uint64_t
from libc.stdlib cimport malloc

from pynori_core.base cimport E_BUSY, OK
from pynori_core.index cimport (
    SORT_KEYS_MAX, IndexSnapshot, IndexTrees, Matches, View, ids_add, ids_of, matches_take, ordered_take,
    sort_keys_read,
)

from pynori_core.base import xxh3_64_of


@cython.final
cdef class Plan:
    """The conditions and the order of a query, over the fields of one index."""
    cdef tuple condition               # None: it has none
    cdef int values_first
    cdef list keys
    cdef OrderKind order
    cdef tuple distance
    cdef object seed                   # the slot of the seed of a random order, or None
    cdef object written_as
    cdef tuple facets                  # for a query with plain facets: the field, ranges and aggregations of each

    def __cinit__(self, tuple condition, written_as, int values_first=-1, list keys=None, tuple distance=None,
                  bint by_score=False, seed=None):
        if keys is not None and len(keys) > SORT_KEYS_MAX:
            raise NotNative(f"at most {SORT_KEYS_MAX} keys")
        if by_score and keys is not None and len(keys) > 1:
            raise NotNative("at most one key after the score")
        self.condition, self.written_as, self.values_first = condition, written_as, values_first
        self.keys, self.distance = list(keys or ()), distance
        self.order = BY_DISTANCE if distance is not None else BY_SCORE if by_score else BY_KEYS
        self.seed = seed
        if seed is not None:
            self.order = BY_CHANCE

    def with_facets(self, tuple facets not None):
        cdef Plan plan = Plan(self.condition, self.written_as)
        plan.facets = facets
        return plan

    def page(self, IndexSnapshot snapshot not None, dict parameters not None, uint64_t skip, uint64_t limit):
        cdef Finding finding
        cdef View view
        cdef int code
        snapshot.enter(&view)
        finding_init(&finding, skip, limit)
        try:
            plan_bind(self, snapshot, &view.trees, parameters, &finding, False)
        except BaseException:
            finding_release(&finding)
            snapshot.exit()
            raise
        with nogil:
            code = page_find(&finding)
        try:
            view_leave(snapshot, &view, code)
            page, finding.scores = ordered_take(&finding.page, finding.scores, finding.total), NULL
            return page
        finally:
            finding_release(&finding)

    def matches(self, IndexSnapshot snapshot not None, dict parameters not None, Matches within=None):
        return plan_matches(self, snapshot, parameters, within, False)


cdef Matches plan_matches(Plan plan, IndexSnapshot snapshot, dict parameters, Matches within, bint keeps_gil):
    cdef EntrySet given, found
    cdef Finding finding
    cdef View view
    cdef int code
    snapshot.enter(&view)
    finding_init(&finding, 0, 0)
    set_init(&found, &view.trees)
    set_init(&given, &view.trees)
    if within is not None:             # only read
        given.list.ids, given.list.count, given.count = <uint64_t*>within.ids, within.count, within.count
    try:
        plan_bind(plan, snapshot, &view.trees, parameters, &finding, True)
    except BaseException:
        finding_release(&finding)
        snapshot.exit()
        raise
    if keeps_gil:
        code = matches_find(&finding, &given if within is not None else NULL, &found)
    else:
        with nogil:
            code = matches_find(&finding, &given if within is not None else NULL, &found)
    try:
        view_leave(snapshot, &view, code)
        return matches_take(&found.list)
    finally:
        set_clear(&found)
        finding_release(&finding)


cdef int matches_find(Finding* finding, const EntrySet* within, EntrySet* found) noexcept nogil:
    cdef int code = OK if finding.root == NULL else node_arrange(finding.trees, finding.root, False)
    return code or tree_match(finding, within, found) or set_to_list(finding.trees, found)


cdef int view_leave(IndexSnapshot snapshot, View* view, int code) except -1:
    snapshot.leave(view, OK if code == E_BUSY else code)
    if code == E_BUSY:
        raise NotNative("Python has to answer")
    return 0


cdef Binder binder_new(Plan plan, IndexSnapshot snapshot, dict parameters, Finding* finding, bint is_unscored):
    cdef Binder binder = Binder.__new__(Binder)
    binder.finding, binder.snapshot, binder.parameters = finding, snapshot, parameters
    binder.written_as, binder.factor = plan.written_as, 0 if is_unscored else 1
    return binder


cdef int plan_bind(Plan plan, IndexSnapshot snapshot, IndexTrees* trees, dict parameters, Finding* finding,
                   bint is_unscored) except -1:
    cdef Binder binder = binder_new(plan, snapshot, parameters, finding, is_unscored)
    finding.trees, finding.snapshot = trees, <void*>snapshot
    finding.order, finding.values_first, finding.key_count = plan.order, plan.values_first, len(plan.keys)
    sort_keys_read(snapshot, plan.keys, finding.keys)
    if plan.distance is not None:
        point, step, finding.unit, finding.is_farthest_first = plan.distance
        point_bind(binder, point, &finding.origin)
        if step is not None and given_in(step, parameters) is not None:
            number_in(step, parameters, 0, 0)
    if plan.seed is not None:
        seed = value_in(plan.seed, parameters)
        if type(seed) is not str:
            raise NotNative("no string")
        finding.seed = xxh3_64_of((<str>seed).encode())
    if plan.condition is None:
        return 0
    if plan.order == BY_SCORE and not plan.keys and not is_unscored and plan.condition[0] == "search":
        finding.search, finding.every_word = search_of(binder, plan.condition), plan.condition[4]
        finding.root = node_make(binder, NODE_ANY)
        finding.root.field = plan.condition[1]
    else:
        finding.root = node_bind(binder, plan.condition)
        finding.root.keeps_order |= finding.bonus_count != 0
    return 0


cdef int page_adopt(Finding* finding, ids, uint64_t total, scores, distances) except -1:
    """Fill an empty finding with a page that Python has found. Scores and distances are columns, or None."""
    cdef const uint64_t* entries = NULL
    cdef size_t count = 0
    cdef size_t index
    ids_of(ids, &entries, &count)
    for index in range(count):
        ids_add(&finding.page, entries[index])
    if finding.page.failed:
        raise MemoryError()
    finding.total = total
    finding.is_given = True
    if distances is not None:
        column_copy(distances, count, &finding.distances)
    if scores is not None:
        column_copy(scores, count, &finding.scores)
        for index in range(count):
            if not isfinite(finding.scores[index]):
                raise NotNative("a score that JSON cannot hold")
    return 0


cdef int column_copy(column, size_t count, double** copy) except -1:
    """Copy `count` numbers into new memory, which the caller has to free even if this fails."""
    cdef size_t index
    copy[0] = <double*>malloc(count * sizeof(double) + 1)
    if copy[0] == NULL:
        raise MemoryError()
    for index in range(count):
        copy[0][index] = column[index]
    return 0
