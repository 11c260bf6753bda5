"""Ranks the entries of a full-text field by BM25, and keeps the best ones in a heap.

Each query token has a *stream* (stream.pyx) of the entries that contain it. A *bound* is the highest score that a token
can give to an entry, computed from statistics stored with each block of ids. Once the heap of *hits* is full, a block
or entry whose bound does not beat the worst hit is not scored. The result is the same as if all were scored.

A query for any of several tokens is processed in *windows* of up to WINDOW_IDS consecutive ids. A first pass counts the
tokens of each entry in the window, and a second adds up their scores. `ranking_given` ranks a known list of entries
instead. In this file, a *place* is an index into an array of ids.
"""

from libc.math cimport log
from libc.stdint cimport UINT32_MAX, UINT64_MAX, uint16_t
from libc.stdlib cimport free, malloc, qsort, realloc
from libc.string cimport memset

from pynori_core.base cimport OK, unlikely

cdef enum:
    WINDOW_IDS = 4096
    WINDOW_SUMMED = 0x8000             # beside a count of Window.matched: the entry has a sum already
    HITS_FIRST = 64
    LENGTH_BLOCKS = 4                  # as many as a window spans

cdef double K1 = 1.2
cdef double B = 0.75

cdef struct RankedToken:
    double weight                      # boost * idf * (k1 + 1)
    uint64_t bounded                   # first id of the block that `bounds` belong to
    double bounds[4]                   # FREQUENCY_CLASSES: the most that the token adds to an entry of that block
    Stream stream

cdef struct Bonus:                     # entries that get a constant
    const uint64_t* ids                # ascending; those that were passed are cut off
    size_t count
    double score

cdef struct Hit:
    double score
    uint64_t id

cdef struct Window:                    # WINDOW_IDS entries in a row
    uint16_t matched[4096]             # tokens that have still to add to the entry; all 0 between windows
    double sums[4096]

cdef struct Ranking:
    IndexTrees* trees
    uint32_t field
    double average                     # tokens of an entry
    uint64_t length_groups[4]          # LENGTH_BLOCKS, as length_read keeps them
    const uint8_t* lengths[4]
    RankedToken* tokens                # malloc'd
    size_t token_count
    Hit* hits                          # malloc'd; a heap, the worst at its top, once it is full
    size_t hit_count
    size_t hit_capacity
    size_t hits_max
    bint failed                        # no memory for hits
    uint64_t total


cdef int rank_entries(IndexTrees* trees, uint32_t field, const QueryToken* tokens, size_t token_count,
                      const uint64_t* ids, size_t count, uint64_t skip, uint64_t limit, IdList* out, double** scores,
                      uint64_t* total) noexcept nogil:
    cdef Ranking ranking
    cdef int code = ranking_open(&ranking, trees, field, tokens, token_count, skip, limit)
    if code == OK:
        code = ranking_any(&ranking) if ids == NULL else ranking_given(&ranking, ids, count, NULL, 0)
    return ranking_finish(&ranking, code, skip, out, scores, total)


cdef int rank_scores(IndexTrees* trees, uint32_t field, const QueryToken* tokens, size_t token_count, double average,
                     const uint64_t* ids, size_t count, double* out) noexcept nogil:
    cdef Ranking ranking
    cdef int code = ranking_open(&ranking, trees, field, tokens, token_count, 0, 0)
    if average > 0:
        ranking.average = average
    if code == OK:
        ranking_add_scores(&ranking, ids, count, out)
    return ranking_close(&ranking, code)


cdef inline void ranking_add_scores(Ranking* ranking, const uint64_t* ids, size_t count, double* out) noexcept nogil:
    cdef RankedToken* token
    cdef uint64_t found
    cdef size_t index, place
    for index in range(ranking.token_count):
        token = &ranking.tokens[index]
        place = 0
        while place < count:
            found = stream_seek(&token.stream, ids[place])
            place = place_from(ids, count, place, found)
            if place < count and ids[place] == found:
                out[place] += token_score(ranking, token, token.stream.place)
                place += 1


cdef inline size_t place_from(const uint64_t* ids, size_t count, size_t place, uint64_t wanted) noexcept nogil:
    """Return the first place from `place` on whose id is not below `wanted`, or `count` if there is none."""
    while place + 16 <= count and ids[place + 15] < wanted:
        place += 16
    if place + 16 > count:
        while place < count and ids[place] < wanted:
            place += 1
        return place
    # Without branches, since no processor predicts them here.
    place += 4 * (<size_t>(ids[place + 3] < wanted) + <size_t>(ids[place + 7] < wanted)
                  + <size_t>(ids[place + 11] < wanted))
    return place + <size_t>(ids[place] < wanted) + <size_t>(ids[place + 1] < wanted) + <size_t>(ids[place + 2] < wanted)


cdef int rank_phrase(IndexTrees* trees, uint32_t field, const QueryToken* tokens, size_t token_count, uint32_t slop,
                     const uint64_t* within, size_t count, IdList* out) noexcept nogil:
    cdef PhraseToken phrase[PHRASE_TOKENS_MAX]
    cdef Ranking ranking
    cdef size_t index
    cdef int code = ranking_open(&ranking, trees, field, tokens, token_count, 0, 0)
    if code == OK:
        for index in range(token_count):
            phrase[index] = PhraseToken(&ranking.tokens[index].stream, tokens[index].position)
        phrase_entries(phrase, token_count, slop, within, count, out)
    return ranking_close(&ranking, out_of_memory(trees) if out.failed else code)


# ---- one ranking

cdef int ranking_open(Ranking* ranking, IndexTrees* trees, uint32_t field, const QueryToken* tokens, size_t count,
                      uint64_t skip, uint64_t limit) noexcept nogil:
    """Open a stream for each token and compute its weight. The caller must close or finish even after an error."""
    cdef const FieldRecord* record = &trees.fields.records[field]
    cdef RankedToken* token
    cdef double having
    cdef size_t index
    memset(ranking, 0, sizeof(Ranking))
    memset(ranking.length_groups, 0xFF, sizeof(ranking.length_groups))
    ranking.trees = trees
    ranking.field = field
    ranking.average = <double>record.tokens / record.entries if record.tokens and record.entries else 1
    ranking.hits_max = <size_t>min(skip + limit if skip + limit >= skip else UINT64_MAX, trees.state.entries)
    ranking.tokens = <RankedToken*>malloc(count * sizeof(RankedToken) + 1)
    if ranking.tokens == NULL:
        return out_of_memory(trees)
    for index in range(count):
        token = &ranking.tokens[index]
        if stream_open(&token.stream, trees, field, tokens[index].term, tokens[index].size) != OK:
            return token.stream.code
        having = token.stream.entries
        token.weight = tokens[index].boost * (K1 + 1) * log(1 + (record.entries - having + 0.5) / (having + 0.5))
        token.bounded = UINT64_MAX
    ranking.token_count = count
    return OK


cdef int ranking_finish(Ranking* ranking, int code, uint64_t skip, IdList* out, double** scores,
                        uint64_t* total) noexcept nogil:
    """Sort the hits, output those after the first `skip` with their scores, and close the ranking."""
    cdef size_t count = ranking.hit_count - min(skip, ranking.hit_count)
    cdef size_t index
    if code != OK:
        return ranking_close(ranking, code)
    scores[0] = <double*>malloc(count * sizeof(double) + 1)
    if scores[0] == NULL or ranking.failed or not ids_reserve(out, count):
        return ranking_close(ranking, out_of_memory(ranking.trees))
    if count:
        qsort(ranking.hits, ranking.hit_count, sizeof(Hit), hit_compare)
    for index in range(count):
        scores[0][index] = ranking.hits[skip + index].score
        out.ids[index] = ranking.hits[skip + index].id
    out.count = count
    total[0] = ranking.total
    return ranking_close(ranking, OK)


cdef int ranking_close(Ranking* ranking, int code) noexcept nogil:
    """Returns `code`, or else the first failure of a stream."""
    cdef size_t index
    for index in range(ranking.token_count):
        code = code or ranking.tokens[index].stream.code
    free(ranking.tokens)
    free(ranking.hits)
    return code


# ---- scores and their bounds

cdef inline double bm25(const Ranking* ranking, double weight, uint32_t frequency, uint32_t length) noexcept nogil:
    return weight * frequency / (frequency + K1 * (1 - B + B * length / ranking.average))


cdef double token_score(Ranking* ranking, RankedToken* token, uint32_t place) noexcept nogil:
    """What the token adds to the entry at a place of its block."""
    cdef uint64_t id = token.stream.ids[place]
    cdef size_t slot = (id >> LENGTHS_SHIFT) % LENGTH_BLOCKS
    return bm25(ranking, token.weight, stream_frequency(&token.stream, place),
                length_read(ranking.trees, ranking.field, id, &ranking.length_groups[slot], &ranking.lengths[slot]))


cdef inline double token_bound(Ranking* ranking, RankedToken* token, uint32_t place) noexcept nogil:
    """Return an upper bound of `token_score`, without reading the entry's length."""
    if unlikely(token.bounded != token.stream.block.first):
        block_bound(ranking, token)
    return token.bounds[frequency_class(stream_frequency(&token.stream, place))]


cdef double block_bound(Ranking* ranking, RankedToken* token) noexcept nogil:
    """Work out the bounds of the token's current block; returns the highest."""
    cdef const BlockBounds* stored = token.stream.block.bounds
    cdef double highest = 0
    cdef uint32_t index, frequency
    for index in range(FREQUENCY_CLASSES):
        frequency = index + 1
        if frequency == FREQUENCY_CLASSES:
            frequency = stored.frequency_max if stored != NULL else UINT32_MAX
        token.bounds[index] = bm25(ranking, max(token.weight, 0.0), frequency,
                                   stored.lengths_min[index] if stored != NULL else 0)
        highest = max(highest, token.bounds[index])
    token.bounded = token.stream.block.first
    return highest


cdef inline bint may_win(const Ranking* ranking, double score, uint64_t id) noexcept nogil:
    cdef Hit hit = Hit(score, id)
    return ranking.hit_count < ranking.hits_max or (ranking.hits_max != 0 and hit_worse(ranking.hits, &hit))


# ---- entries that have any token

cdef int ranking_any(Ranking* ranking) noexcept nogil:
    """Count and rank the entries that have any token. Counting visits every id, unless only one token has entries."""
    cdef RankedToken* token = NULL
    cdef Window* window
    cdef uint64_t start = 0
    cdef size_t index
    cdef size_t present = 0
    for index in range(ranking.token_count):
        if ranking.tokens[index].stream.entries:
            token = &ranking.tokens[index]
            present += 1
    if present == 1:
        ranking_one(ranking, token)
    elif present:
        window = <Window*>malloc(sizeof(Window))
        if window == NULL:
            return out_of_memory(ranking.trees)
        memset(window.matched, 0, sizeof(window.matched))
        while start != UINT64_MAX:
            start = window_rank(ranking, window, start)
        free(window)
    return OK


cdef void ranking_one(Ranking* ranking, RankedToken* token) noexcept nogil:
    cdef Stream* stream = &token.stream
    cdef uint32_t place
    ranking.total = stream.entries
    while stream_next_block(stream):
        if may_win(ranking, block_bound(ranking, token), stream.block.first) and stream_decode(stream):
            for place in range(stream.count):
                offer_alone(ranking, token, place)


cdef inline void offer_alone(Ranking* ranking, RankedToken* token, uint32_t place) noexcept nogil:
    """Score an entry that has only this token and add it to the hits, unless its bound rules it out."""
    if may_win(ranking, token_bound(ranking, token, place), token.stream.ids[place]):
        hit_add(ranking, token_score(ranking, token, place), token.stream.ids[place])


cdef uint64_t window_rank(Ranking* ranking, Window* window, uint64_t after) noexcept nogil:
    """Rank the next entries from `after` on that lie in the current block of every token; returns where they end."""
    cdef uint64_t start = UINT64_MAX
    cdef uint64_t end = UINT64_MAX
    cdef uint64_t total = 0
    cdef const uint64_t* here
    cdef Stream* stream
    cdef size_t index
    for index in range(ranking.token_count):
        stream = &ranking.tokens[index].stream
        start = min(start, stream_seek(stream, after))
        end = min(end, stream.next_first)
    if start == UINT64_MAX:
        return start
    end = start + min(end - start, WINDOW_IDS - start % WINDOW_IDS)
    for index in range(ranking.token_count):
        stream = &ranking.tokens[index].stream
        here = stream.ids + stream.place
        while stream.count and here[0] < end:
            total += window.matched[here[0] % WINDOW_IDS] == 0
            window.matched[here[0] % WINDOW_IDS] += 1
            here += 1
    ranking.total += total
    for index in range(ranking.token_count):
        stream = &ranking.tokens[index].stream
        if stream.count and stream.ids[stream.place] < end:
            window_add(ranking, window, &ranking.tokens[index], end)
    return end


cdef void window_add(Ranking* ranking, Window* window, RankedToken* token, uint64_t end) noexcept nogil:
    """Add the token to its entries before `end`. An entry competes once its last token has been added."""
    cdef const uint64_t* ids = token.stream.ids
    cdef uint32_t place = token.stream.place
    cdef bint wins_alone = may_win(ranking, block_bound(ranking, token), ids[place])
    cdef uint16_t matched
    cdef size_t slot
    while ids[place] < end:
        slot = ids[place] % WINDOW_IDS
        matched = window.matched[slot]
        window.matched[slot] = 0
        if matched != 1:
            if not matched & WINDOW_SUMMED:
                window.sums[slot] = 0
            window.sums[slot] += token_score(ranking, token, place)
            if matched == WINDOW_SUMMED | 1:
                hit_add(ranking, window.sums[slot], ids[place])
            else:
                window.matched[slot] = (matched - 1) | WINDOW_SUMMED
        elif wins_alone:
            offer_alone(ranking, token, place)
        place += 1
    token.stream.place = place


# ---- given entries

cdef int ranking_given(Ranking* ranking, const uint64_t* ids, size_t count, Bonus* bonuses,
                       size_t bonus_count) noexcept nogil:
    cdef size_t index
    cdef int code
    ranking.total = count
    for index in range(count):
        code = trees_step(ranking.trees)
        if code != OK:
            return code
        ranking_offer(ranking, ids[index], bonuses, bonus_count)
    return OK


cdef void ranking_offer(Ranking* ranking, uint64_t id, Bonus* bonuses, size_t bonus_count) noexcept nogil:
    """Score an entry and add it to the hits, unless its bound rules it out. Ids must ascend from call to call."""
    if may_win(ranking, entry_sum(ranking, id, bonuses, bonus_count, False), id):
        hit_add(ranking, entry_sum(ranking, id, bonuses, bonus_count, True), id)


cdef inline double entry_sum(Ranking* ranking, uint64_t id, Bonus* bonuses, size_t bonus_count,
                             bint exact) noexcept nogil:
    """Return an entry's score if `exact`, and otherwise its bound.

    Both are summed in the same order, so rounding cannot make the bound smaller than the score."""
    cdef RankedToken* token
    cdef Bonus* bonus
    cdef double sum = 0
    cdef size_t index
    for index in range(ranking.token_count):
        token = &ranking.tokens[index]
        if stream_seek(&token.stream, id) == id:
            sum += (token_score(ranking, token, token.stream.place) if exact
                    else token_bound(ranking, token, token.stream.place))
    for index in range(bonus_count):
        bonus = &bonuses[index]
        while bonus.count and bonus.ids[0] < id:
            bonus.ids += 1
            bonus.count -= 1
        if bonus.count and bonus.ids[0] == id:
            sum += bonus.score
    return sum


# ---- the best so far

cdef inline bint hit_worse(const Hit* left, const Hit* right) noexcept nogil:
    return left.score < right.score or (left.score == right.score and left.id > right.id)


cdef int hit_compare(const void* left, const void* right) noexcept nogil:
    return <int>hit_worse(<const Hit*>left, <const Hit*>right) - <int>hit_worse(<const Hit*>right, <const Hit*>left)


cdef void hit_add(Ranking* ranking, double score, uint64_t id) noexcept nogil:
    cdef Hit hit
    cdef size_t wanted
    cdef void* memory
    hit.score = score
    hit.id = id
    if ranking.hit_count == ranking.hits_max:
        if ranking.hits_max and hit_worse(&ranking.hits[0], &hit):
            ranking.hits[0] = hit
            hit_down(ranking.hits, ranking.hit_count, 0)
        return
    if ranking.hit_count == ranking.hit_capacity:
        wanted = ranking.hit_capacity * 2 if ranking.hit_capacity else <size_t>HITS_FIRST
        memory = realloc(ranking.hits, wanted * sizeof(Hit))
        if memory == NULL:
            ranking.failed = True
            return
        ranking.hits = <Hit*>memory
        ranking.hit_capacity = wanted
    ranking.hits[ranking.hit_count] = hit
    ranking.hit_count += 1
    if ranking.hit_count == ranking.hits_max:
        wanted = ranking.hit_count // 2
        while wanted > 0:
            wanted -= 1
            hit_down(ranking.hits, ranking.hit_count, wanted)


cdef void hit_down(Hit* hits, size_t count, size_t place) noexcept nogil:
    cdef size_t child = place * 2 + 1
    cdef Hit moved = hits[place]
    while child < count:
        if child + 1 < count and hit_worse(&hits[child + 1], &hits[child]):
            child += 1
        if not hit_worse(&hits[child], &moved):
            break
        hits[place] = hits[child]
        place = child
        child = place * 2 + 1
    hits[place] = moved
