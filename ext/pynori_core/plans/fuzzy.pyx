"""Matches a fuzzy word in a full-text field, with the terms and weights of `FullText._near_terms` in Python.

The terms that are near the word are found when its node is first matched. They become the field's scored tokens.

`fuzzy_expand` walks all string terms of the field. A term is *near* if its edit distance from the word, relative to
the length of the shorter of the two, meets the requested similarity. The node then matches the entries that have any
of these terms.
"""

from libc.math cimport ceil
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t
from libc.stdlib cimport qsort

from pynori_core.base cimport E_BUSY, E_NOT_FOUND, OK, compare_bytes
from pynori_core.documents cimport Text
from pynori_core.index cimport (
    TERM_ROOM, TERM_STRING, IndexTrees, Interval, QueryToken, TermTest, interval_equal, interval_field, term_text,
    test_begin, trees_in_time, trees_step, walk_inside, walk_seek,
)
from pynori_core.text cimport Likeness, likeness_edits
from pynori_core.trees cimport Cursor, cursor_next

cdef enum:
    FUZZY_TERMS_MAX = 1024             # SEARCH_TERMS_MAX of pynori/limits.py; the Python form chooses among more
    FUZZY_LETTERS_MAX = 32             # of the word, so that no term which is near it is long enough to have been cut

cdef struct Fuzzy:
    Likeness word
    double similarity                  # 1 stands for one edit
    double factor                      # of the boosts around it
    ScoredField* near                  # has room for FUZZY_TERMS_MAX tokens
    bint is_expanded                   # `near` is complete


cdef int fuzzy_match(IndexTrees* trees, Fuzzy* fuzzy, const EntrySet* within, EntrySet* out) noexcept nogil:
    cdef const QueryToken* token
    cdef TermTest test
    cdef size_t index
    cdef int code = OK if fuzzy.is_expanded else fuzzy_expand(trees, fuzzy)
    for index in range(fuzzy.near.count):
        token = &fuzzy.near.tokens[index]
        test_begin(&test, fuzzy.near.field)
        interval_equal(&test.interval, token.term, token.size)
        code = code or terms_add(trees, &test, within, out)
    return code or set_finish(trees, out)


cdef int terms_add(IndexTrees* trees, const TermTest* test, const EntrySet* within, EntrySet* out) noexcept nogil:
    """Add the entries of `within` (NULL: of all) that pass a test to a set, which is not finished."""
    cdef EntrySet found
    cdef int code
    set_init(&found, trees)
    code = terms_match(trees, test, within, &found) or trees_in_time(trees)
    if code == OK:
        set_add_all(out, &found)
    set_clear(&found)
    return code


cdef int fuzzy_expand(IndexTrees* trees, Fuzzy* fuzzy) noexcept nogil:
    """Collect the terms that are near the word with their weights, the most alike first."""
    cdef ScoredField* near = fuzzy.near
    cdef int edits_max = fuzzy_edits_max(fuzzy)
    cdef Interval interval
    cdef Cursor cursor
    cdef size_t index
    cdef int code
    near.count = 0
    interval_field(&interval)
    interval.low[0] = TERM_STRING
    code = walk_seek(trees, &cursor, near.field, &interval)
    while code == OK and walk_inside(&cursor, near.field, &interval):
        code = fuzzy_offer(fuzzy, Text(cursor.key + 2, cursor.key_size - 10), edits_max)
        code = code or trees_step(trees) or cursor_next(&cursor)
    if code != OK and code != E_NOT_FOUND:
        return code
    qsort(near.tokens, near.count, sizeof(QueryToken), near_compare)
    for index in range(near.count):
        near.tokens[index].boost = max(near.tokens[index].boost, 0.0) * fuzzy.factor
    fuzzy.is_expanded = True
    return OK


cdef int fuzzy_edits_max(const Fuzzy* fuzzy) noexcept nogil:
    """Return the highest number of edits with which a term can still be alike enough."""
    cdef double letter_count = fuzzy.word.word.count
    cdef int edits_max = <int>ceil((1 - fuzzy.similarity) * letter_count)
    if fuzzy.similarity >= 1:
        return 1
    while edits_max > 0 and 1 - edits_max / letter_count <= fuzzy.similarity:
        edits_max -= 1
    return edits_max


cdef int fuzzy_offer(Fuzzy* fuzzy, Text term, int edits_max) noexcept nogil:
    """Keep a term if it is near the word. Its boost is its likeness until all terms are sorted."""
    cdef uint8_t text[TERM_ROOM]
    cdef ScoredField* near = fuzzy.near
    cdef const QueryToken* last
    cdef int letter_count = 0
    cdef int edit_count
    cdef double likeness
    cdef size_t size = term_text(term.data, term.size, text)
    if term.data[0] != TERM_STRING or size == 0:
        return E_BUSY
    edit_count = likeness_edits(&fuzzy.word, text, size, edits_max, &letter_count)
    if edit_count < 0:
        return OK
    likeness = 1 - <double>edit_count / min(letter_count, fuzzy.word.word.count)
    if fuzzy.similarity < 1 and edit_count > 0 and likeness <= fuzzy.similarity:
        return OK
    if near.count:                     # a term has a key for each of its blocks
        last = &near.tokens[near.count - 1]
        if compare_bytes(last.term, last.size, term.data, term.size) == 0:
            return OK
    if near.count == FUZZY_TERMS_MAX:
        return E_BUSY
    near.tokens[near.count] = QueryToken(term.data, term.size, likeness, 0)
    near.count += 1
    return OK


cdef int near_compare(const void* left, const void* right) noexcept nogil:
    cdef const QueryToken* one = <const QueryToken*>left
    cdef const QueryToken* other = <const QueryToken*>right
    if one.boost != other.boost:
        return -1 if one.boost > other.boost else 1
    return compare_bytes(one.term, one.size, other.term, other.size)
