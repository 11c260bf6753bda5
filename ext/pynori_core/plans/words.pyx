"""Binds the conditions that count for the score: searches and boosts. It raises as binding.pyx does."""

from libc.stddef cimport size_t
from libc.stdint cimport uint32_t
from libc.string cimport memcmp

from pynori_core.base cimport OK
from pynori_core.documents cimport Text, text_of
from pynori_core.index cimport (
    FIELD_TYPED, REACH_OWN, REACH_WRITTEN, Piece, QueryToken, Search, interval_equal, interval_prefix, search_read,
)

cdef double BOOST_MAX = 1e6            # and its inverse: a weight beyond them might get lost in a sum


cdef Node* boost_bind(Binder binder, tuple condition) except NULL:
    cdef double factor = binder.factor
    cdef Node* node
    cdef Node* inner
    binder.factor *= number_in(condition[2], binder.parameters, 1 / BOOST_MAX, BOOST_MAX)
    node = inner = node_bind(binder, condition[1])
    if condition[3]:
        node = node_make(binder, NODE_ALL)
        node.first = inner
        bonus_note(binder, node)
    binder.factor = factor
    return node


cdef int bonus_note(Binder binder, Node* node) except -1:
    """Let all matches of a node score alike."""
    cdef Finding* finding = binder.finding
    if binder.factor == 0:
        return 0
    if finding.bonus_count == BONUSES_MAX or finding.values_first < 0:
        raise NotNative("a score that depends on the order of conditions")
    node.bonus, finding.bonus_factors[finding.bonus_count] = &finding.bonuses[finding.bonus_count], binder.factor
    set_init(node.bonus, finding.trees)
    finding.bonus_count += 1
    return 0


cdef str searched_text(Binder binder, tuple condition):
    """An equality is the search for a phrase, and startsWith() that for a beginning."""
    value = value_in(condition[3], binder.parameters)
    if type(value) is not str:
        raise NotNative("no string")
    cdef str text = <str>value
    if condition[5] == "search":
        return text
    if condition[5] == "equal" and '"' not in text and not may_spell_other_kind(text):
        return f'"{text}"'
    if condition[5] == "prefix" and text.isalnum():
        return text + "*"
    raise NotNative("no plain words")


cdef const Search* search_of(Binder binder, tuple condition) except NULL:
    cdef Search* search = <Search*>bound_take(binder, sizeof(Search))
    cdef str searched = searched_text(binder, condition)
    cdef Text text = text_of(searched)
    binder.snapshot.field_flags(condition[1])
    if search_read(binder.finding.trees, condition[1], condition[2], text.data, text.size, search) != OK:
        raise NotNative("no plain search")
    return search


cdef Node* search_bind(Binder binder, tuple condition) except NULL:
    cdef const Search* search = search_of(binder, condition)
    cdef uint32_t field = condition[1]
    cdef Node* node = node_make(binder, NODE_ALL if condition[4] and search.piece_count else NODE_ANY)
    cdef size_t index
    node.keeps_order = search.prefix_count != 0
    for index in range(search.piece_count):
        child_add(node, piece_bind(binder, field, search, &search.pieces[index]))
    for index in range(search.distinct_count if binder.factor else 0):
        token_note(binder, field, &search.distinct[index])
    return node


cdef Node* piece_bind(Binder binder, uint32_t field, const Search* search, const Piece* piece) except NULL:
    cdef const QueryToken* token
    cdef Node* node
    cdef size_t index
    if piece.count == 1:
        node = test_make(binder, NODE_VALUE, field)
        token = &search.distinct[search.distinct_of[piece.first]]
        interval_equal(&node.test.interval, token.term, token.size)
    elif piece.count:
        node = node_make(binder, NODE_PHRASE)
        node.field, node.token_count = field, piece.count
        node.tokens = <QueryToken*>bound_take(binder, piece.count * sizeof(QueryToken))
        for index in range(piece.count):
            node.tokens[index] = search.distinct[search.distinct_of[piece.first + index]]
            node.tokens[index].position = search.positions[piece.first + index]
    else:
        node = test_make(binder, NODE_TERMS, field)
        interval_prefix(&node.test.interval, piece.prefix, piece.prefix_size)
        node.test.reach = REACH_WRITTEN if binder.snapshot.field_flags(field) & FIELD_TYPED else REACH_OWN
        bonus_note(binder, node)
    return node


cdef int token_note(Binder binder, uint32_t field, const QueryToken* token) except -1:
    """Let a token count for the score."""
    cdef Finding* finding = binder.finding
    cdef ScoredField* scored = finding.scored
    cdef size_t index = 0
    cdef int _
    while scored < finding.scored + finding.scored_count and scored.field != field:
        scored += 1
    if scored == finding.scored + finding.scored_count:
        if finding.scored_count == SCORED_FIELDS_MAX:
            raise NotNative("many searched fields")
        scored[0] = ScoredField(field, <QueryToken*>bound_take(binder, SCORED_TOKENS_MAX * sizeof(QueryToken)), 0)
        finding.scored_count += 1
    while index < scored.count and not (
            scored.tokens[index].size == token.size and memcmp(scored.tokens[index].term, token.term, token.size) == 0):
        index += 1
    if index == SCORED_TOKENS_MAX:
        raise NotNative("many words")
    if index == scored.count:
        scored.tokens[index] = token[0]
        scored.tokens[index].boost = 0
        scored.count += 1
    for _ in range(<int>token.boost):  # a product may be rounded otherwise
        scored.tokens[index].boost += binder.factor
    return 0
