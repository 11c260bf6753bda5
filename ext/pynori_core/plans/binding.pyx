"""Binds a plan: builds the tree of nodes for one execution from the plan's conditions and the parameters.

A condition is a tuple whose first item names its kind; `__init__.pyi` lists them. `node_bind` dispatches on that
name, reads the values from their slots (slots.pyx), and allocates the nodes (nodes.pyx) in the finding's arena.
Conditions that affect the score are in words.pyx.

The *reach* of a test says whether it also covers terms of other kinds than that of its value. Binding narrows it
where the index has no such terms.

Binding needs the GIL. It raises NotNative for what it leaves to the Python form.
"""

cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_NOT_FOUND, OK, arena_take, atomic_load64, atomic_or64, compare_bytes, store32
from pynori_core.documents cimport Text
from pynori_core.index cimport (
    FIELD_SEVERAL, FIELD_TEXT, REACH_BOTH, REACH_ELSE, REACH_OWN, TERM_SPAN, TEXT_SUFFIX, IndexSnapshot, IndexTrees,
    Interval, TermTest, bound_beginning, bound_equal, bound_range, bound_terms, kind_find, lowered, reach_count,
    test_begin,
)
from pynori_core.scoring cimport Question, Ranked, question_init

cdef enum:
    TESTED_VALUES_MAX = 4              # more values become one list of terms
    SPAN_FIELDS = 32                   # of IndexSnapshot.spans

cdef double MILE_KM = 1.609344


@cython.final
@cython.no_gc
@cython.freelist(4)
cdef class Binder:
    cdef Finding* finding
    cdef IndexSnapshot snapshot
    cdef dict parameters
    cdef object written_as             # gives all values that a string or a boolean stands for
    cdef double factor                 # of the boosts around; 0: nothing counts for the score, as within a `not`


cdef void* bound_take(Binder binder, size_t size) except NULL:
    cdef void* memory = arena_take(&binder.finding.arena, size, 8)
    if memory == NULL:
        raise NotNative("many conditions")
    return memory


cdef Text text_copy(Binder binder, bytes text) except *:
    return Text(<const uint8_t*>memcpy(bound_take(binder, len(text) + 1), <const char*>text, len(text)), len(text))


cdef Node* node_make(Binder binder, NodeKind kind) except NULL:
    cdef Node* node = <Node*>bound_take(binder, sizeof(Node))
    memset(node, 0, sizeof(Node))
    node.kind = kind
    return node


cdef Node* test_make(Binder binder, NodeKind kind, uint32_t field) except NULL:
    cdef Node* node = node_make(binder, kind)
    node.test = <TermTest*>bound_take(binder, sizeof(TermTest))
    test_begin(node.test, field)
    return node


cdef void child_add(Node* node, Node* child) noexcept:
    cdef Node** place = &node.first
    while place[0] != NULL:
        place = &place[0].next
    place[0] = child


cdef inline Node* node_plain(Node* node) noexcept:
    """A NODE_ALL or NODE_ANY of one child is that child."""
    return node.first if node.first != NULL and node.first.next == NULL else node


cdef Node* node_bind(Binder binder, tuple condition) except NULL:
    cdef str kind = condition[0]
    cdef double factor = binder.factor
    cdef Node* node
    cdef Node* child
    if kind == "equal":
        return values_bind(binder, condition[1], [value_in(condition[2], binder.parameters)])
    if kind == "all" or kind == "any":
        node = node_make(binder, NODE_ALL if kind == "all" else NODE_ANY)
        for each in <tuple?>condition[1]:
            child = node_bind(binder, each)
            if node.kind == NODE_ANY or not range_join(binder.finding.trees, node.first, child):
                child_add(node, child)
        return node
    if kind == "not":
        node, binder.factor = node_make(binder, NODE_NOT), 0
        node.first = node_bind(binder, condition[1])
        binder.factor = factor
        return node
    if kind == "search":
        return search_bind(binder, condition)
    if kind == "boost":
        return boost_bind(binder, condition)
    if kind == "fuzzy":
        return fuzzy_bind(binder, condition)
    if kind == "proximity":
        return proximity_bind(binder, condition)
    if kind == "translated":
        return node_bind(binder, <tuple?>condition[2](value_in(condition[1], binder.parameters)))
    if kind == "computed":
        return node_bind(binder, <tuple?>condition[1](binder.snapshot, binder.parameters))
    if kind == "tokens":
        return tokens_bind(binder, condition[1], condition[2], condition[3])
    if kind == "term":
        return term_bind(binder, condition[1], condition[2], condition[3])
    if kind == "clauses":
        return clauses_bind(binder, condition)
    if kind == "neighbours":
        return neighbours_bind(binder, condition)
    if kind == "ids":
        return keys_bind(binder, NODE_IDS, keys_in(condition[1], binder.parameters))
    if kind == "id prefix":
        return keys_bind(binder, NODE_ID_PREFIX, (key_in(condition[1], binder.parameters),))
    if kind == "circle":
        return circle_bind(binder, condition)
    return terms_bind(binder, kind, condition[1], condition)


cdef Node* terms_bind(Binder binder, str kind, uint32_t field, tuple condition) except NULL:
    cdef uint32_t flags = binder.snapshot.field_flags(field)
    cdef Node* node
    cdef Text suffix
    if kind == "in":
        return values_bind(binder, field, values_in(condition[2], binder.parameters))
    if kind == "all in":
        values = values_in(condition[2], binder.parameters)
        node = node_make(binder, NODE_ALL if values else NODE_ANY)
        for value in values:
            child_add(node, values_bind(binder, field, [value]))
    elif kind == "exists":
        node = node_make(binder, NODE_EXISTS)
        node.field = field
    elif kind == "prefix":
        node = test_make(binder, NODE_TERMS, field)
        bound_beginning(flags, prefix_in(condition[2], binder.parameters), node.test)
    elif kind == "pattern":
        node = node_make(binder, NODE_PATTERN)
        node.field = field
        automaton = <bytes?>condition[3](value_in(condition[2], binder.parameters))
        if len(automaton) != sizeof(Automaton):
            raise ValueError("no automaton")
        node.automaton = text_copy(binder, automaton).data
    elif kind == "suffix":
        node = test_make(binder, NODE_TERMS, field)
        bound_beginning(flags, "", node.test)
        text = prefix_in(condition[2], binder.parameters)
        suffix = text_copy(binder, lowered(text) if node.test.lower or flags & FIELD_TEXT else text.encode())
        node.test.text_test, node.test.text, node.test.text_size = TEXT_SUFFIX, suffix.data, suffix.size
    else:
        node = test_make(binder, NODE_TERMS, field)
        low = end_in(condition[2], binder.parameters)
        high = end_in(condition[3], binder.parameters)
        if low is not None and high is not None and not are_of_one_kind(low, high):
            raise NotNative("ends of different types")
        bound_range(flags, low, high, condition[4], condition[5], node.test)
        spans_drop(binder, node.test)
        if node.test.reach == REACH_ELSE and kind_find(binder.finding.trees, field, node.test.interval.low[0]) == OK:
            node.test.reach = REACH_OWN
    return node


cdef bint range_join(IndexTrees* trees, Node* sibling, Node* node) noexcept:
    """Intersect the node's range into a sibling's range on the same field. Return False if that is not possible."""
    cdef Interval* joined
    cdef const Interval* given
    if not is_plain_range(trees, node):
        return False
    while sibling != NULL and not (is_plain_range(trees, sibling) and sibling.test.field == node.test.field):
        sibling = sibling.next
    if sibling == NULL:
        return False
    joined, given = &sibling.test.interval, &node.test.interval
    if compare_bytes(given.low, given.low_size, joined.low, joined.low_size) > 0:
        memcpy(joined.low, given.low, given.low_size)
        joined.low_size = given.low_size
    if compare_bytes(given.high, given.high_size, joined.high, joined.high_size) < 0:
        memcpy(joined.high, given.high, given.high_size)
        joined.high_size = given.high_size
    return True


# ---- values

cdef Node* values_bind(Binder binder, uint32_t field, list given) except NULL:
    """The entries that have one of these values, or one that is written like it."""
    cdef uint32_t flags = binder.snapshot.field_flags(field)
    cdef list values = []
    cdef uint64_t count
    cdef Node* node
    cdef Node* child
    for value in given:
        values += binder.written_as(value) if may_spell_other_kind(value) else [value]
    if len(values) > TESTED_VALUES_MAX:
        return list_bind(binder, field, sorted({term for value in values for term in bound_terms(flags, value)}))
    node = node_make(binder, NODE_ANY)
    for value in values:
        child = test_make(binder, NODE_VALUE, field)
        bound_equal(flags, value, child.test)
        spans_drop(binder, child.test)
        count = len(values) == len(given)
        # Drop added spellings that no entry has. Usually one is left, which a run (runs.pyx) can serve.
        if count or reach_count(binder.finding.trees, child.test, 1, &count) != OK or count:
            child_add(node, child)
    return node_plain(node)


cdef Node* list_bind(Binder binder, uint32_t field, list terms) except NULL:
    cdef Node* node = test_make(binder, NODE_TERMS, field)
    cdef uint32_t* offsets = <uint32_t*>bound_take(binder, 4 * len(terms))
    cdef uint8_t* listed = <uint8_t*>bound_take(binder, 4 * len(terms) + sum(map(len, terms)))
    cdef uint32_t size = 0
    cdef bytes term
    node.test.terms, node.test.offsets = listed, offsets
    for term in terms:
        offsets[node.test.term_count] = size
        store32(listed + size, <uint32_t>len(term))
        memcpy(listed + size + 4, <const char*>term, len(term))
        size += 4 + len(term)
        node.test.term_count += 1
    return node


cdef Node* keys_bind(Binder binder, NodeKind kind, tuple keys) except NULL:
    cdef Node* node = node_make(binder, kind)
    node.keys = <Text*>bound_take(binder, (len(keys) + 1) * sizeof(Text))
    for key in keys:
        node.keys[node.key_count] = text_copy(binder, key)
        node.key_count += 1
    return node


cdef void spans_drop(Binder binder, TermTest* test) noexcept:
    """Stop a test of a number from also matching durations of that many ticks, if the field has no durations."""
    cdef uint64_t* spans = &binder.snapshot.spans
    if test.reach != REACH_BOTH or test.field >= SPAN_FIELDS:
        return
    if not atomic_load64(spans) >> (2 * test.field) & 1:
        atomic_or64(spans, <uint64_t>(1 if kind_find(binder.finding.trees, test.field, TERM_SPAN) == E_NOT_FOUND else 3)
                    << (2 * test.field))
    if not atomic_load64(spans) >> (2 * test.field) & 2:
        test.reach = REACH_OWN


# ---- vectors

cdef Node* neighbours_bind(Binder binder, tuple condition) except NULL:
    cdef Node* node = node_make(binder, NODE_NEIGHBOURS)
    cdef NeighbourSearch* search = <NeighbourSearch*>bound_take(binder, sizeof(NeighbourSearch))
    cdef Question* question = &search.question
    field, space, centres, vector, count, likeness_min, sketches_max = condition[2](binder.snapshot, binder.parameters)
    binder.snapshot.field_flags(field)
    question_init(question, field, space, centres, vector, count, likeness_min, sketches_max)
    question.centres = text_copy(binder, centres).data
    question.vector = text_copy(binder, vector).data
    search.terms = <Ranked*>bound_take(binder, (question.count + 1) * sizeof(Ranked))
    search.neighbours = &binder.finding.neighbours
    binder.finding.has_neighbours = True
    node.search = search
    if condition[1] is not None:
        node.first = node_bind(binder, condition[1])
    return node


# ---- locations

cdef int point_bind(Binder binder, tuple given, Point* point) except -1:
    """Bind a point, given as (field of x, field of y, slot of the latitude, slot of the longitude)."""
    point.x_field, point.y_field = given[0], given[1]
    if (binder.snapshot.field_flags(point.x_field) | binder.snapshot.field_flags(point.y_field)) & FIELD_SEVERAL:
        raise NotNative("an entry has several points")
    point.y = number_in(given[2], binder.parameters, -90, 90)
    point.x = number_in(given[3], binder.parameters, -180, 180)
    if point.x == 180:
        point.x = -180
    return 0


cdef Node* circle_bind(Binder binder, tuple condition) except NULL:
    cdef Node* node = node_make(binder, NODE_CIRCLE)
    node.field = condition[1]
    binder.snapshot.field_flags(node.field)
    point_bind(binder, condition[2], &node.middle)
    node.radius_km = number_in(condition[3], binder.parameters, 0, INFINITY)
    units = prefix_in(condition[4], binder.parameters).lower()
    if units == "miles":
        node.radius_km *= MILE_KM
    elif units != "kilometers":
        raise NotNative("other units")
    return node
