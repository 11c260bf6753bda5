"""From a bound plan to its page: match, count, and order by keys, scores, distances or chance.

Sorting all matches would be wasteful when only one page is wanted. A *column* holds, for each entry, the first eight
bytes (the *prefix*) of its term in one field. Prefixes are cheap to read, but order only roughly. So they are used,
sort key by sort key, to *strike out* the matches that cannot be on the page. Only the rest is sorted exactly, from
the entries' records.

`page_find` is the entry point. A repeated query may be served by a cached, presorted list; see runs.pyx.
"""

from libc.math cimport INFINITY, isfinite
from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.stdlib cimport calloc, free, malloc, qsort
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_BUSY, E_NOT_FOUND, OK, load64
from pynori_core.index cimport (
    BLOCK_RUN_MAX, Block, Column, IdList, IndexTrees, SortKey, TermTest, best_search, block_at, block_decode,
    bound_replace, column_open, column_read, ids_add, ids_finish, ids_find, ids_init, ids_release, key_has_field,
    order_entries, order_ranks, out_of_memory, prefix_score, prefix_term, rank_scores, sorts_by_column, term_prefix64,
    tie_prefix, trees_in_time, trees_step, walk_seek, walk_seek_last,
)
from pynori_core.scoring cimport random_fill
from pynori_core.spatial cimport distance_km
from pynori_core.trees cimport Cursor, cursor_next, cursor_previous

cdef enum:
    NARROWED_SPARE = 4                 # so many entries beyond the page are sorted sooner than they are struck out
    DEEP_SKIP_MIN = 32                 # likewise for entries before the page
    RARE_ENTRIES = 4096                # ESTIMATE_LIMIT of pynori/queries/match/matcher.py
    WALKED_NS = 120                    # an id on a walk of terms, times the risk that the matches lie together

cdef struct Placed:
    uint64_t key
    size_t index


cdef int page_find(Finding* finding) noexcept nogil:
    """Fill `total`, `page`, `scores` and `distances`. E_BUSY: only the Python form can tell the scores."""
    cdef IndexTrees* trees = finding.trees
    cdef uint64_t skip = finding.skip  # it falls for a time, as matches before the page are struck out
    cdef EntrySet found
    cdef int code = page_prepare(finding)
    if code != OK or finding.is_given:
        return code
    if finding.search != NULL:
        return best_search(trees, finding.root.field, finding.search, finding.every_word, finding.skip, finding.limit,
                           &finding.page, &finding.scores, &finding.total)
    if finding.root == NULL and finding.key_count and finding.order == BY_KEYS:
        finding.total = trees.state.entries
        return order_entries(trees, finding.keys, finding.key_count, NULL, 0, True, finding.skip, finding.limit,
                             &finding.page)
    set_init(&found, trees)
    code = run_find(finding, &found) if finding.has_run else E_BUSY
    if code == E_BUSY:
        finding.skip = skip
        code = tree_match(finding, NULL, &found)
        finding.total = found.count
    if code == OK and finding.limit and finding.skip < found.count:
        code = page_take(finding, &found)
    set_clear(&found)
    finding.skip = skip
    return code


cdef int page_prepare(Finding* finding) noexcept nogil:
    """The short first step of page_find. It may take the GIL, which the rest needs only to renew a run."""
    cdef int code
    if finding.is_prepared or finding.root == NULL or finding.search != NULL:
        return OK
    finding.is_prepared = True
    code = tree_arrange(finding)
    if code == OK and finding.order == BY_KEYS and finding.key_count and finding.bonus_count == 0:
        return run_prepare(finding)
    return code


cdef int tree_arrange(Finding* finding) noexcept nogil:
    cdef const Node* child
    cdef int _
    cdef int code = node_arrange(finding.trees, finding.root, finding.key_count != 0)
    child = finding.root.first
    for _ in range(finding.values_first if finding.weighs_rarity and code == OK else 0):
        if child.estimate > RARE_ENTRIES and child.estimate >= finding.trees.state.entries // 2:
            return E_BUSY              # the Python form matches it after the search, whose prefixes then score less
        child = child.next
    return code


cdef int tree_match(Finding* finding, const EntrySet* within, EntrySet* out) noexcept nogil:
    if finding.root == NULL:
        return whole_match(finding.trees, within, out)
    return node_match(finding.trees, finding.root, within, out)


cdef int page_take(Finding* finding, EntrySet* found) noexcept nogil:
    cdef bint is_scored = finding.scored_count != 0 or finding.has_neighbours
    cdef size_t index
    cdef int code
    for index in range(finding.bonus_count):
        is_scored |= finding.bonuses[index].count != 0
    if finding.order == BY_SCORE and (is_scored or finding.key_count):
        return set_to_list(finding.trees, found) or page_by_scores(finding, &found.list, is_scored)
    if finding.order == BY_DISTANCE:
        code = set_to_list(finding.trees, found) or page_by_distances(finding, &found.list)
    elif finding.order == BY_CHANCE:
        code = set_to_list(finding.trees, found) or page_by_chance(finding, &found.list)
    elif finding.key_count:
        code = page_by_keys(finding, found)
    else:
        code = set_slice(finding.trees, found, finding.skip, finding.limit, &finding.page)
    return code or (page_score(finding) if is_scored else OK)


# ---- by keys

cdef int page_by_keys(Finding* finding, EntrySet* found) noexcept nogil:
    cdef double walk_ns = <double>WALKED_NS * page_end(finding) * finding.trees.state.entries / found.count
    cdef const Node* bound = key_condition(finding)
    cdef bint narrows = finding.key_count > 1 or 2 * column_cost_ns(found) < walk_ns or bound != NULL
    cdef int code = OK
    if bound != NULL and is_plain_range(finding.trees, bound) and not finding.keys[0].collation:
        code = range_narrow(finding, bound.test, found)
    code = code or set_to_list(finding.trees, found)
    if narrows:
        code = code or skipped_strike(finding, &found.list) or matches_narrow(finding, &found.list)
    return code or order_entries(finding.trees, finding.keys, finding.key_count, found.list.ids, found.list.count, True,
                                 finding.skip, finding.limit, &finding.page)


cdef const Node* key_condition(const Finding* finding) noexcept nogil:
    """Return a condition on the first sort key's field, or NULL. With one, a walk of all terms may be slow."""
    cdef const Node* node = finding.root.first if finding.root.kind == NODE_ALL else finding.root
    while node != NULL and (node.test == NULL or node.test.field != finding.keys[0].field):
        node = node.next
    return node


cdef int range_narrow(const Finding* finding, const TermTest* test, EntrySet* found) noexcept nogil:
    """Keep the matches of the first terms of a range in the order's direction, unless that takes too long."""
    cdef IndexTrees* trees = finding.trees
    cdef bint descending = finding.keys[0].descending
    cdef uint64_t ids[BLOCK_RUN_MAX]
    cdef uint64_t prefix, last = 0, cost_ns = 0
    cdef EntrySet first
    cdef Cursor cursor
    cdef Block block
    cdef size_t index
    cdef int code = (walk_seek_last(trees, &cursor, test.field, &test.interval) if descending
                     else walk_seek(trees, &cursor, test.field, &test.interval))
    set_init(&first, trees)
    while code == OK and cost_ns < column_cost_ns(found) and key_has_field(cursor.key, cursor.key_size, test.field):
        prefix = term_prefix64(cursor.key + 2, cursor.key_size - 10)
        if prefix != last and first.list.count >= page_end(finding):
            code = set_finish(trees, &first)
            set_move(found, &first)
            break
        code = block_at(trees, &cursor, &block)
        if code != OK or block_decode(&block, ids) != OK:
            break
        for index in range(block.count):
            if set_has(found, ids[index]):
                ids_add(&first.list, ids[index])
        last, cost_ns = prefix, cost_ns + COLUMN_BLOCK_NS + block.count * LISTED_NS
        code = cursor_previous(&cursor) if descending else cursor_next(&cursor)
    set_clear(&first)
    return OK if code == E_NOT_FOUND else code


cdef int skipped_strike(Finding* finding, IdList* ids) noexcept nogil:
    """Strike out the entries that the column of the first key puts before a deep page, and reduce `finding.skip`."""
    cdef IndexTrees* trees = finding.trees
    cdef const SortKey* key = &finding.keys[0]
    cdef uint64_t turn = UINT64_MAX if key.descending else 0
    cdef uint64_t* prefixes
    cdef uint64_t first_prefix
    cdef size_t index
    cdef size_t kept_count = 0
    cdef Column column
    if not DEEP_SKIP_MIN <= finding.skip < ids.count or not sorts_by_column(trees, key):
        return OK
    prefixes = <uint64_t*>malloc(2 * ids.count * sizeof(uint64_t))
    if prefixes == NULL:
        return out_of_memory(trees)
    column_open(&column, trees, key.field)
    for index in range(ids.count):
        prefixes[index] = tie_prefix(column_read(&column, ids.ids[index])) ^ turn
    memcpy(prefixes + ids.count, prefixes, ids.count * sizeof(uint64_t))
    first_prefix = key_select(prefixes + ids.count, ids.count, finding.skip)
    for index in range(ids.count):
        ids.ids[kept_count] = ids.ids[index]
        kept_count += prefixes[index] >= first_prefix
    finding.skip -= ids.count - kept_count
    ids.count = kept_count
    free(prefixes)
    return trees.txn.error.code or trees_in_time(trees)


cdef uint64_t key_select(uint64_t* keys, size_t count, size_t rank) noexcept nogil:
    """Return the key that would be at index `rank` after sorting, and overwrite the keys.

    This is a radix selection. Each round keeps the keys that have the right value in the highest bits that differ.
    """
    cdef size_t counts[256]
    cdef size_t index, kept_count
    cdef uint64_t differing_bits
    cdef uint8_t digit
    cdef int shift
    while True:
        differing_bits = 0
        for index in range(count):
            differing_bits |= keys[index] ^ keys[0]
        if differing_bits == 0:
            return keys[0]
        shift = 0
        while differing_bits >> shift > 255:
            shift += 1
        memset(counts, 0, sizeof(counts))
        for index in range(count):
            counts[<uint8_t>(keys[index] >> shift)] += 1
        digit = 0
        while rank >= counts[digit]:
            rank -= counts[digit]
            digit += 1
        kept_count = 0
        for index in range(count):
            keys[kept_count] = keys[index]
            kept_count += <uint8_t>(keys[index] >> shift) == digit
        count = kept_count


cdef int matches_narrow(const Finding* finding, IdList* ties) noexcept nogil:
    """Strike out entries that cannot reach the page. A later key decides among those that share one term."""
    cdef IndexTrees* trees = finding.trees
    cdef uint64_t wanted = page_end(finding)
    cdef const uint8_t* term = NULL
    cdef uint64_t bound = 0
    cdef size_t index, size = 0
    cdef IdList sure
    cdef int code = OK
    ids_init(&sure)
    for index in range(finding.key_count):
        if ties.count - min(ties.count, <size_t>NARROWED_SPARE) + sure.count <= wanted:
            break
        if not sorts_by_column(trees, &finding.keys[index]):
            break
        code = key_narrow(trees, &finding.keys[index], wanted - sure.count, ties, &sure, &bound)
        if code != OK or ties.count + sure.count <= wanted + NARROWED_SPARE:
            break
        if bound != tie_prefix(0):
            code = prefix_term(trees, finding.keys[index].field, bound, &term, &size)
        if code != OK:
            break
        if index + 1 == finding.key_count and bound != tie_prefix(0):      # the last key tells null from no value
            ties.count = wanted - sure.count
    for index in range(sure.count):
        ids_add(ties, sure.ids[index])
    if sure.failed or ids_finish(ties) != OK:
        code = out_of_memory(trees)
    ids_release(&sure)
    return OK if code == E_NOT_FOUND else code


cdef int key_narrow(IndexTrees* trees, const SortKey* key, size_t wanted, IdList* ties, IdList* sure,
                    uint64_t* bound) noexcept nogil:
    """`bound` is the worst prefix among the best `wanted`. Its entries stay in `ties`; better ones move to `sure`."""
    cdef uint64_t turn = UINT64_MAX if key.descending else 0
    cdef uint64_t* prefixes = <uint64_t*>malloc((ties.count + wanted) * 8)
    cdef uint64_t worst
    cdef size_t index, count = 0
    cdef Column column
    if prefixes == NULL:
        return out_of_memory(trees)
    column_open(&column, trees, key.field)
    for index in range(ties.count):
        prefixes[index] = tie_prefix(column_read(&column, ties.ids[index])) ^ turn
    worst = nth_lowest(prefixes, ties.count, wanted)
    for index in range(ties.count):
        if prefixes[index] < worst:
            ids_add(sure, ties.ids[index])
        ties.ids[count] = ties.ids[index]
        count += prefixes[index] == worst
    ties.count, bound[0] = count, worst ^ turn
    free(prefixes)
    return trees.txn.error.code or trees_in_time(trees)


cdef uint64_t nth_lowest(uint64_t* keys, size_t count, size_t wanted) noexcept nogil:
    """Return the `wanted`-th lowest key. The caller provides room for a heap of `wanted` after the keys."""
    cdef uint64_t* heap = keys + count
    cdef uint64_t key
    cdef size_t index
    memset(heap, 0xFF, wanted * 8)
    for index in range(count):
        key = keys[count - 1 - index // 2] if index & 1 else keys[index // 2]
        if key < heap[0]:
            bound_replace(heap, wanted, key)
    return heap[0]


# ---- by numbers

cdef int scores_make(const Finding* finding, const IdList* ids, double** made) noexcept nogil:
    """Score ascending ids. Sum in the order of pynori/queries/match/fulltext.py, to round as it does."""
    cdef double* scores = <double*>calloc(2 * ids.count + 1, 8)
    cdef const EntrySet* bonus
    cdef double score
    cdef size_t index, place
    cdef int code = OK
    made[0] = scores
    if scores == NULL:
        return out_of_memory(finding.trees)
    for index in range(finding.scored_count):
        code = code or rank_scores(finding.trees, finding.scored[index].field, finding.scored[index].tokens,
                                   finding.scored[index].count, finding.scored[index].average, ids.ids, ids.count,
                                   scores + ids.count)
        for place in range(ids.count):
            scores[place] += scores[ids.count + place]
            scores[ids.count + place] = 0
    for index in range(finding.bonus_count):
        bonus = &finding.bonuses[index]
        score = finding.bonus_factors[index]
        if finding.bonus_weighs_rarity[index]:
            score *= prefix_score(finding.trees, bonus.count)
        for place in range(ids.count):
            scores[place] += score if set_has(bonus, ids.ids[place]) else 0
    neighbours_score(&finding.neighbours, ids, scores)
    return code


cdef int page_score(Finding* finding) noexcept nogil:
    """The scores of a page that something else has ordered."""
    cdef const IdList* page = &finding.page
    cdef double* scores = NULL
    cdef IdList ascending
    cdef size_t index
    cdef int code
    ids_init(&ascending)
    for index in range(page.count):
        ids_add(&ascending, page.ids[index])
    finding.scores = <double*>malloc(page.count * 8 + 1)
    if finding.scores == NULL or ids_finish(&ascending) != OK:
        code = out_of_memory(finding.trees)
    else:
        code = scores_make(finding, &ascending, &scores)
    for index in range(page.count if code == OK else 0):
        finding.scores[index] = scores[ids_find(ascending.ids, ascending.count, page.ids[index])]
    ids_release(&ascending)
    free(scores)
    return code


cdef int page_by_scores(Finding* finding, IdList* ids, bint is_scored) noexcept nogil:
    cdef double* scores = NULL
    cdef int code = scores_make(finding, ids, &scores)
    if code == OK and finding.key_count:
        code = ties_order(finding, ids, scores)
    code = code or page_by_numbers(finding, ids, scores, True, &finding.scores)
    free(scores)
    if not is_scored:
        free(finding.scores)
        finding.scores = NULL
    return code


cdef int ties_order(const Finding* finding, IdList* ids, double* scores) noexcept nogil:
    """Keep the entries whose scores can reach the page, in the order of the key. `scores` has room for twice all."""
    cdef size_t wanted = min(page_end(finding), ids.count)
    cdef uint64_t* keys = <uint64_t*>malloc(ids.count * (16 + sizeof(Placed)))
    cdef double* kept = scores + ids.count
    cdef Placed* placed
    cdef uint64_t worst
    cdef size_t index, count = 0
    cdef int code
    if keys == NULL:
        return out_of_memory(finding.trees)
    placed = <Placed*>(keys + 2 * ids.count)
    for index in range(ids.count):
        keys[index] = ~number_key(scores[index])
    worst = nth_lowest(keys, ids.count, wanted)
    for index in range(ids.count):
        if keys[index] <= worst:
            keys[count], kept[count] = ids.ids[index], scores[index]
            count += 1
    code = order_ranks(finding.trees, finding.keys, keys, count, scores)
    for index in range(count):
        placed[index] = Placed(number_key(scores[index]), index)
    qsort(placed, count, sizeof(Placed), placed_compare)
    for index in range(count):
        ids.ids[index], scores[index] = keys[placed[index].index], kept[placed[index].index]
    ids.count = count
    free(keys)
    return code


cdef int page_by_chance(Finding* finding, const IdList* ids) noexcept nogil:
    cdef double* numbers = <double*>malloc(ids.count * sizeof(double))
    cdef double* page_numbers = NULL
    cdef int code
    if numbers == NULL:
        return out_of_memory(finding.trees)
    random_fill(numbers, ids.count, finding.seed)
    code = page_by_numbers(finding, ids, numbers, False, &page_numbers)
    free(page_numbers)
    free(numbers)
    return code


cdef int page_by_distances(Finding* finding, IdList* ids) noexcept nogil:
    """Order the page by distance. An entry without a point sorts as null does, below all distances."""
    cdef double* distances = <double*>calloc(ids.count, 8)
    cdef size_t index
    cdef int code = distances_narrow(finding, ids, distances) if distances != NULL else out_of_memory(finding.trees)
    for index in range(ids.count):
        code = code or entry_distance(finding.trees, &finding.origin, ids.ids[index], &distances[index])
        if code != OK:
            break
        distances[index] = distances[index] * finding.unit if isfinite(distances[index]) else -INFINITY
    code = code or page_by_numbers(finding, ids, distances, finding.is_farthest_first, &finding.distances)
    free(distances)
    return code


cdef int distances_narrow(const Finding* finding, IdList* ids, double* away_km) noexcept nogil:
    """Strike out the entries that cannot reach the page, by distances from columns."""
    cdef size_t wanted = page_end(finding)
    cdef double sign = -1 if finding.is_farthest_first else 1
    cdef double x = 0, y = 0, bound_km = -INFINITY
    cdef Column xs, ys
    cdef uint64_t* keys
    cdef uint64_t worst
    cdef size_t index, count = 0
    if wanted >= ids.count:
        return OK
    keys = <uint64_t*>malloc((ids.count + wanted) * 8)
    if keys == NULL:
        return out_of_memory(finding.trees)
    column_open(&xs, finding.trees, finding.origin.x_field)
    column_open(&ys, finding.trees, finding.origin.y_field)
    for index in range(ids.count):
        if trees_step(finding.trees) != OK:
            free(keys)
            return finding.trees.txn.error.code
        away_km[index] = -sign * INFINITY
        if column_number(&xs, ids.ids[index], &x) and column_number(&ys, ids.ids[index], &y):
            away_km[index] = sign * distance_km(finding.origin.y, finding.origin.x, y, x)
        keys[index] = number_key(away_km[index])
    worst = nth_lowest(keys, ids.count, wanted)
    for index in range(ids.count):
        if keys[index] == worst:
            bound_km = away_km[index] + 2 * COLUMN_ERROR_KM
    for index in range(ids.count):
        ids.ids[count] = ids.ids[index]
        count += away_km[index] <= bound_km
    ids.count = count
    free(keys)
    return finding.trees.txn.error.code


cdef inline uint64_t number_key(double number) noexcept nogil:
    """Map a double to an unsigned integer with the same order."""
    cdef uint64_t bits = load64(&number)
    return ~bits if bits >> 63 else bits | <uint64_t>1 << 63


cdef int placed_compare(const void* left, const void* right) noexcept nogil:
    cdef const Placed* one = <const Placed*>left
    cdef const Placed* other = <const Placed*>right
    return 1 if one.key > other.key or (one.key == other.key and one.index > other.index) else -1


cdef int page_by_numbers(Finding* finding, const IdList* ids, const double* numbers, bint descending,
                         double** taken) noexcept nogil:
    """Fill the page in the order of `numbers`, keeping ties in order, and return its numbers in `taken`."""
    cdef size_t wanted = min(page_end(finding), ids.count)
    cdef uint64_t* keys = <uint64_t*>malloc((ids.count + wanted) * 8 + wanted * sizeof(Placed))
    cdef Placed* best
    cdef uint64_t worst
    cdef size_t index, count = 0
    taken[0] = <double*>malloc(wanted * 8)
    if keys == NULL or taken[0] == NULL:
        free(keys)
        return out_of_memory(finding.trees)
    for index in range(ids.count):
        keys[index] = number_key(numbers[index]) ^ (UINT64_MAX if descending else 0)
    worst, best = nth_lowest(keys, ids.count, wanted), <Placed*>(keys + ids.count + wanted)
    for index in range(ids.count):
        if keys[index] < worst:
            best[count] = Placed(keys[index], index)
            count += 1
    for index in range(ids.count):
        if keys[index] == worst and count < wanted:
            best[count] = Placed(worst, index)
            count += 1
    qsort(best, count, sizeof(Placed), placed_compare)
    for index in range(finding.skip, count):
        taken[0][index - finding.skip] = numbers[best[index].index]
        ids_add(&finding.page, ids.ids[best[index].index])
    free(keys)
    return out_of_memory(finding.trees) if finding.page.failed else OK
