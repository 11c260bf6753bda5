"""A fast path that parses, matches and ranks the text of one `search()` in a single call without the GIL.

The text is split into *pieces*: words, quoted phrases and prefixes (`abc*`). With `every`, an entry must match all
pieces, and otherwise any of them. `best_search` picks the cheapest way to rank the matches. The entries, their order,
their scores and the total are the same as from pynori/queries/match/fulltext.py.

Anything else is *declined* with E_BUSY, and `best_of` returns None so that the caller uses the Python form. Examples
are escapes, other wildcards, and a word that may match a number or boolean in the field.
"""

from libc.math cimport log
from libc.stdint cimport UINT64_MAX
from libc.string cimport memchr, memcmp

from pynori_core.base cimport E_BUSY, E_NOT_FOUND, OK, output_init, output_release
from pynori_core.text cimport (
    ANALYZE_LOWER, TOKEN_CHARACTERS_MAX, TOKENIZE_WHITESPACE, AnalyzeCursor, Token, analyze_begin, analyze_next,
)
from pynori_core.trees cimport Cursor

cdef extern from "<strings.h>":
    int strncasecmp(const char* left, const char* right, size_t size) noexcept nogil

cdef enum:
    BEST_TEXT_SIZE_MAX = 4096
    BEST_TOKENS_MAX = 32
    BEST_PREFIXES_MAX = 4              # the entries of each are held in memory
    BEST_TERMS_SIZE = 4096

cdef double RARITY_MIN = 0.01


def best_of(IndexSnapshot snapshot not None, uint32_t field, uint32_t analyzer, str text not None, bint every,
            uint64_t skip, uint64_t limit):
    """Return the best entries for a search text, with scores and total, or None if the text is declined."""
    cdef bytes encoded = text.encode("utf-8", "backslashreplace")      # a lone surrogate is declined
    cdef const uint8_t* data = encoded
    cdef size_t size = len(encoded)
    cdef double* scores = NULL
    cdef uint64_t total = 0
    cdef Search search
    cdef View view
    cdef IdList found
    cdef int code
    snapshot.field_flags(field)
    ids_init(&found)
    snapshot.enter(&view)
    with nogil:
        code = search_read(&view.trees, field, analyzer, data, size, &search) or best_search(
            &view.trees, field, &search, every, skip, limit, &found, &scores, &total)
    if code == E_BUSY:
        snapshot.exit()
        return None
    return take_ranked(snapshot, &view, code, &found, scores, total)


cdef int search_read(IndexTrees* trees, uint32_t field, uint32_t analyzer, const uint8_t* text, size_t size,
                     Search* search) noexcept nogil:
    cdef int code
    if not trees.fields.records[field].flags & FIELD_TEXT or not pieces_read(search, analyzer, text, size):
        return E_BUSY
    code = number_or_truth_find(trees, field) if search.spells_value else E_NOT_FOUND
    return OK if code == E_NOT_FOUND else code or E_BUSY


cdef double prefix_score(const IndexTrees* trees, uint64_t count) noexcept nogil:
    return max(log(1 + (trees.state.entries - count + 0.5) / (count + 0.5)), RARITY_MIN)


cdef int best_search(IndexTrees* trees, uint32_t field, const Search* search, bint every, uint64_t skip, uint64_t limit,
                     IdList* out, double** scores, uint64_t* total) noexcept nogil:
    cdef PhraseToken tokens[BEST_TOKENS_MAX]
    cdef Ranking ranking
    cdef size_t index
    cdef int code = ranking_open(&ranking, trees, field, search.distinct, search.distinct_count, skip, limit)
    if code == OK:
        for index in range(search.token_count):
            tokens[index] = PhraseToken(&ranking.tokens[search.distinct_of[index]].stream, search.positions[index])
        if search.prefix_count:
            code = best_of_sets(search, tokens, &ranking, every)
        elif search.token_count <= 1 or (search.token_count == search.piece_count and not every):
            code = ranking_any(&ranking)
        elif every or search.piece_count == 1:
            best_of_all(search, tokens, &ranking)
        else:
            code = best_of_sets(search, tokens, &ranking, every)
    return ranking_finish(&ranking, code, skip, out, scores, total)


cdef int number_or_truth_find(IndexTrees* trees, uint32_t field) noexcept nogil:
    """Return OK if the field contains any number or boolean besides its words, and E_NOT_FOUND otherwise."""
    cdef Interval interval
    cdef Cursor cursor
    interval_field(&interval)
    interval.low[0] = TERM_FALSE
    interval.high[0] = TERM_STRING
    return walk_seek(trees, &cursor, field, &interval)


# ---- the text; each function returns False to decline it

cdef bint pieces_read(Search* search, uint32_t analyzer, const uint8_t* text, size_t size) noexcept nogil:
    cdef const uint8_t* end = text + size
    cdef const uint8_t* quote
    cdef bint quoted = False
    cdef bint taken = size == 0 or (size <= BEST_TEXT_SIZE_MAX and memchr(text, c'\\', size) == NULL)
    search.analyzer = analyzer
    search.piece_count = search.prefix_count = search.distinct_count = search.token_count = search.terms_size = 0
    search.spells_value = False
    output_init(&search.scratch, 0)
    while taken and text < end:
        quote = <const uint8_t*>memchr(text, c'"', end - text)
        if quote == NULL:              # a quote that is not closed only separates
            taken = pieces_between_blanks(search, text, end - text)
            break
        taken = piece_words(search, text, quote - text) if quoted else pieces_between_blanks(search, text, quote - text)
        quoted = not quoted
        text = quote + 1
    output_release(&search.scratch)
    return taken


cdef bint pieces_between_blanks(Search* search, const uint8_t* text, size_t size) noexcept nogil:
    cdef AnalyzeCursor cursor
    cdef Token piece
    analyze_begin(&cursor, text, size, TOKENIZE_WHITESPACE)
    while analyze_next(&cursor, &piece):
        if (piece.size >= TOKEN_CHARACTERS_MAX or memchr(piece.text, c'*', piece.size - 1) != NULL
                or memchr(piece.text, c'?', piece.size - 1) != NULL):
            return False
        if not (piece_prefix(search, piece.text, piece.size - 1) if piece.text[piece.size - 1] == c'*'
                else piece_words(search, piece.text, piece.size)):
            return False
    return True


cdef bint piece_prefix(Search* search, const uint8_t* text, size_t size) noexcept nogil:
    cdef uint8_t* term = search.terms + search.terms_size
    if size == 0 or search.prefix_count == BEST_PREFIXES_MAX or search.terms_size + TERM_ROOM > BEST_TERMS_SIZE:
        return False
    size = term_prefix(text, size, search.analyzer & ANALYZE_LOWER != 0, term, &search.scratch)
    search.pieces[search.piece_count] = Piece(0, 0, term, size)
    search.piece_count += 1
    search.prefix_count += 1
    search.terms_size += size
    return size != 0


cdef bint piece_words(Search* search, const uint8_t* text, size_t size) noexcept nogil:
    cdef size_t first = search.token_count
    cdef uint64_t counted = 0          # bits: the distinct tokens that this piece has
    cdef AnalyzeCursor cursor
    cdef Token token
    cdef size_t index
    analyze_begin(&cursor, text, size, search.analyzer)
    while analyze_next(&cursor, &token):
        if search.token_count == BEST_TOKENS_MAX or search.terms_size + TERM_ROOM > BEST_TERMS_SIZE:
            return False
        index = distinct_find(search, &token)
        search.distinct[index].boost += not (counted >> index) & 1
        counted |= <uint64_t>1 << index
        search.distinct_of[search.token_count] = index
        search.positions[search.token_count] = token.position
        search.token_count += 1
    if not counted:
        return not may_spell_value(text, size)
    search.spells_value |= may_spell_value(text, size)
    search.pieces[search.piece_count] = Piece(first, search.token_count - first, NULL, 0)
    search.piece_count += 1
    return True


cdef size_t distinct_find(Search* search, const Token* token) noexcept nogil:
    """Return the index of a token in `search.distinct`, adding it first if it is new."""
    cdef uint8_t* term = search.terms + search.terms_size
    cdef size_t size = term_string(token.text, token.size, False, term, &search.scratch)
    cdef size_t index
    for index in range(search.distinct_count):
        if search.distinct[index].size == size and memcmp(search.distinct[index].term, term, size) == 0:
            return index
    search.distinct[search.distinct_count] = QueryToken(term, size, 0, 0)
    search.distinct_count += 1
    search.terms_size += size
    return search.distinct_count - 1


cdef inline bint may_spell_value(const uint8_t* text, size_t size) noexcept nogil:
    if size and c'0' <= text[<size_t>(size > 1 and text[0] == c'-')] <= c'9':
        return True
    return ((size == 4 and strncasecmp(<const char*>text, b"true", 4) == 0)
            or (size == 5 and strncasecmp(<const char*>text, b"false", 5) == 0))


# ---- the walks

cdef void best_of_all(const Search* search, const PhraseToken* tokens, Ranking* ranking) noexcept nogil:
    """Rank the entries that contain all words and phrases. A single pass finds, counts and scores them."""
    cdef Stream* streams[BEST_TOKENS_MAX]
    cdef const Piece* piece
    cdef uint64_t id
    cdef size_t index
    for index in range(ranking.token_count):
        streams_insert(streams, index, &ranking.tokens[index].stream)
    id = streams_meet(streams, ranking.token_count, 0)
    while id != UINT64_MAX:
        for index in range(search.piece_count):
            piece = &search.pieces[index]
            if piece.count > 1 and not phrase_holds(tokens + piece.first, piece.count, 0):
                break
        else:
            ranking.total += 1
            ranking_offer(ranking, id, NULL, 0)
        id = streams_meet(streams, ranking.token_count, id + 1)


cdef int best_of_sets(const Search* search, const PhraseToken* tokens, Ranking* ranking, bint every) noexcept nogil:
    """Find the entries of each piece, then rank them. A prefix adds a constant score, higher the rarer it is."""
    cdef IdList sets[BEST_TOKENS_MAX + BEST_PREFIXES_MAX]
    cdef Bonus bonuses[BEST_PREFIXES_MAX]
    cdef IdList united
    cdef IdList* found = NULL
    cdef size_t bonus_count = 0
    cdef size_t done = 0
    cdef size_t index, count
    cdef int code = OK
    ids_init(&united)
    while code == OK and done < search.piece_count:
        code = piece_entries(ranking, tokens, &search.pieces[done], found if every else NULL, &sets[done])
        if search.pieces[done].count == 0:
            count = sets[done].count
            bonuses[bonus_count] = Bonus(sets[done].ids, count, prefix_score(ranking.trees, count))
            bonus_count += 1
        if every or done == 0:
            found = &sets[done]
        elif code == OK:
            code = sets_unite(ranking.trees, found, &sets[done], &united)
            found = &united
        done += 1
    if code == OK:
        # Where all entries score alike, the first ones win.
        index = found.count if search.token_count or (done > 1 and not every) else min(found.count, ranking.hits_max)
        code = ranking_given(ranking, found.ids, index, bonuses, bonus_count)
        ranking.total = found.count
    for index in range(done):
        ids_release(&sets[index])
    ids_release(&united)
    return code


cdef int piece_entries(Ranking* ranking, const PhraseToken* tokens, const Piece* piece, const IdList* within,
                       IdList* out) noexcept nogil:
    cdef const uint64_t* ids = within.ids if within != NULL else NULL
    cdef size_t count = within.count if within != NULL else 0
    cdef TermTest test
    ids_init(out)
    if within != NULL and count == 0:
        return OK
    if piece.count:
        phrase_entries(tokens + piece.first, piece.count, 0, ids, count, out)
        return out_of_memory(ranking.trees) if out.failed else OK
    test_begin(&test, ranking.field)
    interval_prefix(&test.interval, piece.prefix, piece.prefix_size)
    if ranking.trees.fields.records[ranking.field].flags & FIELD_TYPED:
        test.reach = REACH_WRITTEN
    return reach_search(ranking.trees, &test, ids, count, out)


cdef int sets_unite(IndexTrees* trees, const IdList* left, const IdList* right, IdList* out) noexcept nogil:
    """Set `out` to the union of two lists. `out` may be `left`."""
    cdef IdList both
    ids_init(&both)
    if not ids_reserve(&both, left.count + right.count + 1):
        return out_of_memory(trees)
    both.count = ids_union(left.ids, left.count, right.ids, right.count, both.ids)
    ids_release(out)
    out[0] = both
    return OK
