"""Matches `vector.search()`: the entries that have one of the nearest vectors, each with its similarity as its score.

It gives what pynori/queries/match/vectors.py gives for one vector, in a query in which nothing else is scored.
"""

from libc.stddef cimport size_t
from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint64_t

from pynori_core.base cimport E_BUSY, OK, Output, output_append, output_clear
from pynori_core.index cimport (
    TERM_ROOM, IdList, IndexTrees, TermTest, ids_find, interval_equal, out_of_memory, term_integer, test_begin,
    trees_in_time,
)
from pynori_core.scoring cimport Question, Ranked, nearest_find

cdef struct Neighbour:
    uint64_t id
    double similarity

cdef struct NeighbourSearch:
    Question question
    Ranked* terms                      # has room for `question.count`
    Output* neighbours                 # of the finding


cdef int neighbours_match(IndexTrees* trees, NeighbourSearch* search, EntrySet* within, EntrySet* out) noexcept nogil:
    """Search among `within` (NULL: among all entries), which becomes a list."""
    cdef const uint64_t* ids = NULL
    cdef size_t id_count = 0
    cdef size_t term_count = 0
    cdef size_t index
    cdef int code = OK
    output_clear(search.neighbours)
    if within != NULL and within.count == 0:
        return OK
    if within != NULL:
        code = set_to_list(trees, within)
        ids = within.list.ids
        id_count = within.list.count
    code = code or nearest_find(trees, &search.question, ids, id_count, search.terms, &term_count)
    for index in range(term_count):
        code = code or neighbours_add(trees, search, search.terms[index], within, out)
    if code == OK and search.neighbours.failure != OK:
        return out_of_memory(trees)
    return code or set_finish(trees, out)


cdef int neighbours_add(IndexTrees* trees, NeighbourSearch* search, Ranked nearest, const EntrySet* within,
                        EntrySet* out) noexcept nogil:
    """Add the entries that have one of the nearest terms, and note their similarity."""
    cdef uint8_t term[TERM_ROOM]
    cdef Neighbour neighbour
    cdef TermTest test
    cdef EntrySet found
    cdef size_t index
    cdef int code
    if nearest.tag > <uint64_t>INT64_MAX:
        return E_BUSY
    test_begin(&test, search.question.field)
    interval_equal(&test.interval, term, term_integer(<int64_t>nearest.tag, term))
    set_init(&found, trees)
    code = terms_match(trees, &test, within, &found) or set_to_list(trees, &found) or trees_in_time(trees)
    if code == OK:
        for index in range(found.list.count):
            neighbour = Neighbour(found.list.ids[index], -nearest.key)
            output_append(search.neighbours, &neighbour, sizeof(Neighbour))
            set_add(out, neighbour.id)
    set_clear(&found)
    return code


cdef void neighbours_score(const Output* neighbours, const IdList* ids, double* scores) noexcept nogil:
    """Set the score of each of some ascending ids that is a neighbour."""
    cdef const Neighbour* listed = <const Neighbour*>neighbours.data
    cdef size_t index, place
    for index in range(neighbours.size // sizeof(Neighbour)):
        place = ids_find(ids.ids, ids.count, listed[index].id)
        if place < ids.count and ids.ids[place] == listed[index].id:
            scores[place] = 0.0 + listed[index].similarity     # the sum turns -0.0 into 0.0
