"""A condition over terms, in a logic with three values. MAYBE leaves the decision to the index."""

cimport cython
from libc.stdint cimport uint8_t, uint32_t
from libc.stdlib cimport calloc, free

from pynori_core.base cimport Output, compare_bytes
from pynori_core.documents cimport Text, identifier_key
from pynori_core.encoding cimport FIELD_STRING, FieldValue
from pynori_core.index cimport (
    REACH_BOTH, REACH_ELSE, REACH_OWN, REACH_WRITTEN, TERM_NULL, TERM_ROOM, TERM_STRING, TEXT_SUFFIX, Interval,
    TermTest, bound_beginning, bound_range, bound_terms, flags_lower, interval_field, term_is_cut, term_of_value,
    term_time, term_written, test_begin, text_matches,
)

cdef enum Verdict:                     # `and` takes the least, and `or` the greatest
    NO = 0
    MAYBE = 1
    YES = 2

cdef enum NodeKind:
    OP_AND
    OP_OR
    OP_NOT
    OP_MAYBE
    OP_IN
    OP_TEST

cdef struct Node:
    NodeKind kind
    uint32_t end                       # Nodes are in prefix order, and this is the position after the last operand.
    Text* terms                        # of OP_IN, ascending
    size_t term_count
    TermTest test                      # of OP_TEST; OP_IN uses only its field

cdef struct Field:
    uint32_t flags                     # as in an index
    bint needs_kinds                   # It has a range of times.

cdef dict BRANCHES = {"and": OP_AND, "or": OP_OR, "not": OP_NOT, "maybe": OP_MAYBE}


cdef size_t node_count_of(tuple tree) except 0:
    return 1 + sum([node_count_of(operand) for operand in tree[1:]]) if tree[0] in BRANCHES else 1


@cython.final
cdef class Condition:
    """Does not change once it is made, so threads share it."""
    cdef Node* nodes
    cdef uint32_t node_count
    cdef Field* fields
    cdef uint32_t field_count
    cdef list buffers                  # into which the nodes point

    def __cinit__(self, tuple tree not None, list field_flags not None):
        self.buffers = []
        self.field_count = len(field_flags)
        self.nodes = <Node*>calloc(node_count_of(tree), sizeof(Node))
        self.fields = <Field*>calloc(self.field_count + 1, sizeof(Field))
        if self.nodes == NULL or self.fields == NULL:
            raise MemoryError()
        for number, flags in enumerate(field_flags):
            self.fields[number].flags = flags
        self.add(tree)

    def __dealloc__(self):
        cdef uint32_t position
        for position in range(self.node_count):
            free(self.nodes[position].terms)
        free(self.nodes)
        free(self.fields)

    cdef int add(self, tuple tree) except -1:
        cdef uint32_t position = self.node_count
        self.node_count += 1
        if tree[0] in BRANCHES:
            self.nodes[position].kind = BRANCHES[tree[0]]
            for operand in tree[1:]:
                self.add(operand)
        else:
            self.set_leaf(position, tree[0], tree[1], tree[2:])
        self.nodes[position].end = self.node_count
        return 0

    cdef int set_leaf(self, uint32_t position, str name, uint32_t number, tuple arguments) except -1:
        if number >= self.field_count:
            raise IndexError(f"there is no field {number}")
        cdef Node* node = &self.nodes[position]
        cdef Field* field = &self.fields[number]
        node.kind = OP_IN if name == "in" else OP_TEST
        test_begin(&node.test, number)
        if name == "in":
            self.set_terms(node, sorted([term for value in arguments[0] for term in bound_terms(field.flags, value)]))
        elif name == "range":
            low, high, includes_low, includes_high = arguments
            bound_range(field.flags, low, high, includes_low, includes_high, &node.test)
            field.needs_kinds |= node.test.reach == REACH_ELSE
        elif name == "startsWith":
            bound_beginning(field.flags, arguments[0], &node.test)
        elif name == "endsWith":
            bound_beginning(field.flags, "", &node.test)
            self.set_suffix(&node.test, arguments[0].encode())
        elif name == "exists":
            interval_field(&node.test.interval)
        else:
            raise KeyError(name)
        return 0

    cdef int set_terms(self, Node* node, list terms) except -1:
        cdef bytes term
        self.buffers.append(terms)
        node.terms = <Text*>calloc(len(terms) + 1, sizeof(Text))
        if node.terms == NULL:
            raise MemoryError()
        for term in terms:
            node.terms[node.term_count] = Text(term, len(term))
            node.term_count += 1
        return 0

    cdef int set_suffix(self, TermTest* test, bytes suffix) except -1:
        cdef bytearray lowered = bytearray(2 * len(suffix) + 16)
        if test.lower:
            suffix = bytes(lowered[:identifier_key(suffix, len(suffix), lowered)])
        self.buffers.append(suffix)
        test.text_test = TEXT_SUFFIX
        test.text = suffix
        test.text_size = len(suffix)
        return 0


cdef inline size_t field_term(const Field* field, const FieldValue* value, uint8_t* term,
                              Output* scratch) noexcept nogil:
    """Write the term that an index makes of a value. Return its size, or 0 if there is none."""
    cdef size_t size = term_time(value.text, value.size, term) if value.kind == FIELD_STRING else 0
    return size or term_of_value(value, flags_lower(field.flags), term, scratch)


cdef inline bint is_within(const Interval* interval, const uint8_t* term, size_t size) noexcept nogil:
    if term[0] < interval.low[0] or term[0] > interval.high[0]:
        return False
    return (compare_bytes(term, size, interval.low, interval.low_size) >= 0
            and compare_bytes(term, size, interval.high, interval.high_size) < 0)


cdef bint is_listed(const Node* leaf, const uint8_t* term, size_t size) noexcept nogil:
    cdef size_t low = 0
    cdef size_t high = leaf.term_count
    cdef size_t middle
    cdef int order
    while low < high:
        middle = (low + high) // 2
        order = compare_bytes(leaf.terms[middle].data, leaf.terms[middle].size, term, size)
        if order == 0:
            return True
        if order < 0:
            low = middle + 1
        else:
            high = middle
    return False


cdef uint8_t term_verdict(const Node* leaf, const uint8_t* term, size_t size) noexcept nogil:
    """Return whether the index would find a term, as index/reach.pyx describes it."""
    cdef const TermTest* test = &leaf.test
    cdef uint8_t string[TERM_ROOM]
    cdef bint is_inside
    if leaf.kind == OP_IN:
        return YES if is_listed(leaf, term, size) else NO
    if test.reach == REACH_WRITTEN and term[0] != TERM_STRING and term[0] != TERM_NULL:
        if test.interval.low_size > 1 and test.interval.low[1] > c't':
            return NO                  # The text of no such term comes after `true`, and writing one is slow.
        is_inside = is_within(&test.interval, string, term_written(term, size, test.lower, string))
    else:
        is_inside = is_within(&test.interval, term, size)
    if is_inside and test.text_test == TEXT_SUFFIX and term_is_cut(term, size):
        return MAYBE
    if is_inside:
        return YES if text_matches(test, term, size) else NO
    if test.reach == REACH_OWN or test.reach == REACH_WRITTEN or not is_within(&test.other, term, size):
        return NO
    return YES if test.reach == REACH_BOTH else MAYBE
