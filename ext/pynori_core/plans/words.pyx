"""Binds the conditions that count for the score: searches, fuzzy words and boosts.

Besides building nodes, these functions record in the finding what scores: the tokens of each searched field, and the
bonuses (see nodes.pyx). `Binder.factor` is the product of the enclosing boosts, or 0 where nothing is scored. A
search consists of *pieces*, each of which is a word, a phrase or a prefix. The *slop* of a phrase is how far its
words may be from their exact positions.

As in binding.pyx, NotNative is raised for whatever is left to the Python form.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp

from pynori_core.base cimport OK
from pynori_core.documents cimport Text, text_of
from pynori_core.index cimport (
    FIELD_TEXT, FIELD_TYPED, REACH_OWN, REACH_WRITTEN, TERM_ROOM, TOKENS_MAX, Piece, QueryToken, Search, bound_equal,
    bound_term, interval_equal, interval_prefix, search_read, term_text,
)
from pynori_core.text cimport MEASURE_LEVENSHTEIN, likeness_begin

cdef enum:
    SLOP_MAX = 8192                    # it has 15 steps of nearness, each of which is a bonus

cdef double BOOST_MAX = 1e6            # and its inverse: a weight beyond them might get lost in a sum


cdef Node* boost_bind(Binder binder, tuple condition) except NULL:
    cdef double factor = binder.factor
    cdef Node* node
    cdef Node* inner
    binder.factor *= number_in(condition[2], binder.parameters, 1 / BOOST_MAX, BOOST_MAX)
    if binder.factor != 0 and not 1 / BOOST_MAX <= binder.factor <= BOOST_MAX:
        raise NotNative("extreme boosts within each other")
    node = inner = node_bind(binder, condition[1])
    if condition[3]:
        node = node_make(binder, NODE_ALL)
        node.first = inner
        bonus_note(binder, node)
    binder.factor = factor
    return node


cdef int bonus_note(Binder binder, Node* node) except -1:
    """Let all matches of a node score alike, and the higher the fewer they are."""
    if binder.factor == 0:
        return 0
    if binder.finding.values_first < 0:
        raise NotNative("a score that depends on the order of conditions")
    return bonus_add(binder.finding, node, binder.factor, True)


cdef int bonus_add(Finding* finding, Node* node, double factor, bint weighs_rarity) except -1:
    if finding.bonus_count == BONUSES_MAX:
        raise NotNative("many conditions whose matches score alike")
    node.bonus = &finding.bonuses[finding.bonus_count]
    finding.bonus_factors[finding.bonus_count] = factor
    finding.bonus_weighs_rarity[finding.bonus_count] = weighs_rarity
    finding.weighs_rarity |= weighs_rarity
    set_init(node.bonus, finding.trees)
    finding.bonus_count += 1
    return 0


cdef str searched_text(Binder binder, tuple condition):
    """Return the text to search for. An equality becomes a quoted phrase, and startsWith() a prefix with `*`."""
    value = value_in(condition[3], binder.parameters)
    if type(value) is not str:
        raise NotNative("no string")
    cdef str text = <str>value
    if condition[5] == "search":
        return text
    if condition[5] == "equal" and '"' not in text and not may_spell_other_kind(text):
        return f'"{text}"'
    if condition[5] == "phrase" and "*" not in text:
        return '"' + text.replace('"', " ") + '"'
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


cdef Node* clauses_bind(Binder binder, tuple condition) except NULL:
    """Bind required conditions, each of which looks within the one before it, and one that only adds to the score."""
    cdef Node* node = node_make(binder, NODE_ALL)
    cdef size_t bonus_count = binder.finding.bonus_count
    cdef Node* optional
    for required in <tuple?>condition[1]:
        child_add(node, node_bind(binder, required))
    node.keeps_order = binder.finding.bonus_count > bonus_count
    bonus_count = binder.finding.bonus_count
    if condition[2] is not None:
        optional = node_bind(binder, condition[2])
        if binder.finding.bonus_count > bonus_count:       # tokens count without being matched
            node.follower = optional
    return node


cdef Node* proximity_bind(Binder binder, tuple condition) except NULL:
    """Bind a phrase with slop. Its steps of nearness are those of `FullText._weigh_nearness` in Python."""
    cdef uint64_t slop = count_in(condition[2], binder.parameters, 0)
    cdef Node* node = node_plain(search_bind(binder, condition[1]))
    cdef Node* step = node
    cdef double wider_score = 0
    cdef double score
    if slop > SLOP_MAX:
        raise NotNative("a wide slop")
    if node.kind != NODE_PHRASE or slop == 0:
        return node
    node.slop = <uint32_t>slop
    if binder.factor == 0:
        return node
    while True:
        score = 1.0 / (1 + step.slop)
        bonus_add(binder.finding, step, binder.factor * (score - wider_score), False)
        if step.slop == 0:
            return node
        wider_score = score
        step.follower = node_make(binder, NODE_PHRASE)
        step.follower.field = node.field
        step.follower.tokens = node.tokens
        step.follower.token_count = node.token_count
        step.follower.slop = power_below(step.slop)
        step = step.follower


cdef uint32_t power_below(uint32_t number) noexcept:
    """Return the highest power of two that is below a positive number, or 0 if there is none."""
    cdef uint32_t power = 1
    while power < number:
        power *= 2
    return power // 2


cdef Node* fuzzy_bind(Binder binder, tuple condition) except NULL:
    cdef uint8_t word[TERM_ROOM]
    cdef tuple words = condition[1]
    cdef const Search* search = search_of(binder, words)
    cdef Node* node = node_make(binder, NODE_FUZZY)
    cdef Fuzzy* fuzzy = <Fuzzy*>bound_take(binder, sizeof(Fuzzy))
    cdef size_t size
    if search.token_count != 1:
        raise NotNative("not one word")
    size = term_text(search.distinct[0].term, search.distinct[0].size, word)
    if not likeness_begin(&fuzzy.word, word, size, MEASURE_LEVENSHTEIN) or fuzzy.word.word.count > FUZZY_LETTERS_MAX:
        raise NotNative("a long word")
    fuzzy.similarity = number_in(condition[2], binder.parameters, 0, 1)
    fuzzy.factor = binder.factor
    fuzzy.is_expanded = False
    if binder.factor == 0:
        fuzzy.near = <ScoredField*>bound_take(binder, sizeof(ScoredField))
    elif scored_find(binder.finding, words[1]) == NULL:
        fuzzy.near = scored_add(binder.finding)
    else:
        raise NotNative("words of several kinds in one field")
    fuzzy.near[0] = ScoredField(words[1], NULL, 0, True, 0)
    fuzzy.near.tokens = <QueryToken*>bound_take(binder, FUZZY_TERMS_MAX * sizeof(QueryToken))
    node.search = fuzzy
    return node


cdef Node* tokens_bind(Binder binder, uint32_t field, list weighted_tokens, double average) except NULL:
    """Bind the entries that have one of some tokens of a full-text field. Each token is scored with its own weight."""
    cdef uint8_t term[TERM_ROOM]
    cdef uint32_t flags = binder.snapshot.field_flags(field)
    cdef QueryToken* tokens = <QueryToken*>bound_take(binder, (len(weighted_tokens) + 1) * sizeof(QueryToken))
    cdef list terms = []
    cdef ScoredField* scored
    cdef bytes encoded
    if not flags & FIELD_TEXT or len(weighted_tokens) > TOKENS_MAX or scored_find(binder.finding, field) != NULL:
        raise NotNative("no field for weighted tokens")
    for token, weight in weighted_tokens:
        encoded = term[:bound_term(flags, text_checked(<str?>token), term)]
        tokens[len(terms)] = QueryToken(text_copy(binder, encoded).data, len(encoded), weight_checked(weight), 0)
        terms.append(encoded)
    if binder.factor != 0:
        scored = scored_add(binder.finding)
        scored[0] = ScoredField(field, tokens, len(terms), True, average)
    return list_bind(binder, field, sorted(set(terms)))


cdef Node* term_bind(Binder binder, uint32_t field, str text, double weight) except NULL:
    """Bind the entries that have a string in a field. The weight is added to the score of each."""
    cdef uint32_t flags = binder.snapshot.field_flags(field)
    cdef Node* node = test_make(binder, NODE_VALUE, field)
    bound_equal(flags, text_checked(text), node.test)
    if binder.factor != 0:
        bonus_add(binder.finding, node, weight_checked(weight), False)
    return node


cdef double weight_checked(double weight) except -1:
    if not 0 <= weight <= BOOST_MAX:
        raise NotNative("no usual weight")
    return weight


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


cdef ScoredField* scored_find(Finding* finding, uint32_t field) noexcept:
    """Return the scored tokens of a field, or NULL if it has none."""
    cdef size_t index
    for index in range(finding.scored_count):
        if finding.scored[index].field == field:
            return &finding.scored[index]
    return NULL


cdef ScoredField* scored_add(Finding* finding) except NULL:
    """Return the place for one more scored field, which the caller fills in."""
    if finding.scored_count == SCORED_FIELDS_MAX:
        raise NotNative("many searched fields")
    finding.scored_count += 1
    return &finding.scored[finding.scored_count - 1]


cdef int token_note(Binder binder, uint32_t field, const QueryToken* token) except -1:
    """Let a token count for the score."""
    cdef ScoredField* scored = scored_find(binder.finding, field)
    cdef size_t index = 0
    cdef int _
    if scored == NULL:
        scored = scored_add(binder.finding)
        scored[0] = ScoredField(field, NULL, 0, False, 0)
        scored.tokens = <QueryToken*>bound_take(binder, SCORED_TOKENS_MAX * sizeof(QueryToken))
    if scored.is_closed:
        raise NotNative("words of several kinds in one field")
    while index < scored.count and not (
            scored.tokens[index].size == token.size and memcmp(scored.tokens[index].term, token.term, token.size) == 0):
        index += 1
    if index == SCORED_TOKENS_MAX:
        raise NotNative("many words")
    if index == scored.count:
        scored.tokens[index] = token[0]
        scored.tokens[index].boost = 0
        scored.count += 1
    for _ in range(<int>token.boost):  # add repeatedly, since a product might round differently
        scored.tokens[index].boost += binder.factor
    return 0
