"""Sorts index entries by one or more fields, and returns one page of the result.

`within` is the candidate entries, or NULL for all. `wanted` is skip + limit. `order_entries` estimates the cost of two
methods and picks the cheaper one.

`order_sort` reads each candidate's record and keeps the best `wanted` in a heap. A *column*, which holds the first 8
bytes (the *prefix*) of each entry's term, lets it reject most candidates without reading their records.

`order_walk` goes through the first field's terms, which are stored in sorted order, and stops when it has met enough
candidates. Entries that tie on the first key form a *group*, which is sorted by the remaining keys.
"""

from libc.stdint cimport uint8_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, E_NO_MEMORY, E_TOO_LARGE, OK
from pynori_core.trees cimport (
    Cursor, Value, cursor_init, cursor_next, cursor_previous, cursor_seek, cursor_seek_before, cursor_value,
)

cdef enum:
    WALK_COST_NS = 30              # about what an id costs that is met on a walk,
    SORT_COST_NS = 250             # and an entry that is looked at and sorted; for looks at columns see search.pyx
    WALK_FIRST_COST_NS = 3000      # setting a walk up
    BOUND_KEPT_MAX = 1024          # for larger pages no bound is looked for first

ORDER_KEYS_MAX = SORT_KEYS_MAX

cdef struct Sorted:                # an entry with the terms it is sorted by
    uint64_t prefix                # of the first key's term, so that most comparisons look no further
    uint64_t place                 # in `within`
    uint64_t id
    const uint8_t** terms          # one a key, NULL: none; in pages of the snapshot
    const SortKey* keys            # those that are compared
    uint32_t* sizes
    uint32_t key_count


cdef int order_entries(IndexTrees* trees, const SortKey* keys, size_t key_count, const uint64_t* within,
                       size_t within_count, bint ascending_within, uint64_t skip, uint64_t limit,
                       IdList* out) noexcept nogil:
    cdef uint64_t wanted = skip + limit if skip + limit >= skip else <uint64_t>-1
    cdef uint64_t entries = trees.state.entries
    cdef IdList all_ids
    cdef int code
    if within == NULL:
        within_count = entries
    if within_count == 0 or limit == 0:
        return OK
    if ascending_within and wanted < within_count and within_count > 64 and not keys[0].collation:
        # A walk meets `wanted` of `within` after about wanted * entries / within_count ids.
        if (WALK_FIRST_COST_NS + WALK_COST_NS * (<double>wanted * entries / within_count)
                < sort_cost(trees, keys, within_count, wanted)):
            code = order_walk(trees, keys, key_count, within, within_count, skip, wanted, out)
            if code != E_TOO_LARGE:
                return code
    if within != NULL:
        return order_sort(trees, keys, key_count, within, within_count, skip, wanted, out)
    ids_init(&all_ids)
    code = search_presence(trees, FIELD_ALL, &all_ids)
    if code == OK:
        code = order_sort(trees, keys, key_count, all_ids.ids, all_ids.count, skip, wanted, out)
    ids_release(&all_ids)
    return code


cdef double sort_cost(IndexTrees* trees, const SortKey* keys, size_t count, uint64_t wanted) noexcept nogil:
    cdef double look = ARRAY_COST_NS if column_in_memory(trees, keys[0].field) else COLUMN_COST_NS
    if not sorts_by_column(trees, &keys[0]):
        return <double>count * SORT_COST_NS
    return <double>count * look + <double>wanted * SORT_COST_NS


cdef inline size_t tie_size(const uint8_t* term, size_t size, bint last_key) noexcept nogil:
    """How many bytes of a term count in the order. A missing term counts with 0 bytes."""
    if last_key:
        return size
    return 0 if term[0] == TERM_NULL else term_value_size(term, size)


# ---- by looking at entries

cdef inline int sorted_order(const Sorted* left, const Sorted* right) noexcept nogil:
    cdef uint32_t index
    cdef int order
    if left.prefix != right.prefix:
        order = -1 if left.prefix < right.prefix else 1
        return -order if left.keys[0].descending else order
    for index in range(left.key_count):
        order = collate(left.keys[index].collation, left.terms[index], left.sizes[index], right.terms[index],
                        right.sizes[index])
        if order:
            return -order if left.keys[index].descending else order
    return <int>(left.place > right.place) - <int>(left.place < right.place)


cdef Sorted* sorted_make(const SortKey* keys, size_t key_count, size_t count) noexcept nogil:
    """Allocate `count` entries and their term arrays as one block for free(). Return NULL if memory runs out."""
    cdef size_t terms_size = key_count * (sizeof(void*) + 8)
    cdef Sorted* made = <Sorted*>malloc(count * (sizeof(Sorted) + terms_size))
    cdef size_t index
    for index in range(count if made != NULL else 0):
        made[index].terms = <const uint8_t**>(<uint8_t*>(made + count) + index * terms_size)
        made[index].sizes = <uint32_t*>(made[index].terms + key_count)
        made[index].keys = keys
        made[index].key_count = <uint32_t>key_count
    return made


cdef int sorted_sort(IndexTrees* trees, Sorted* entries, size_t count) noexcept nogil:
    """Sort by merge sort, because qsort() could not be interrupted at the query's deadline."""
    cdef Sorted* spare = <Sorted*>malloc((count // 2 + 1) * sizeof(Sorted))
    cdef int code = out_of_memory(trees) if spare == NULL else sorted_merge(trees, entries, count, spare)
    free(spare)
    return code


cdef int sorted_merge(IndexTrees* trees, Sorted* entries, size_t count, Sorted* spare) noexcept nogil:
    cdef size_t half = count // 2
    cdef size_t left = 0
    cdef size_t right = half
    cdef int code
    if count < 2:
        return OK
    code = sorted_merge(trees, entries, half, spare) or sorted_merge(trees, entries + half, count - half, spare)
    memcpy(spare, entries, half * sizeof(Sorted))
    while code == OK and left < half:
        if right < count and sorted_order(&entries[right], &spare[left]) < 0:
            entries[left + right - half] = entries[right]
            right += 1
        else:
            entries[left + right - half] = spare[left]
            left += 1
        code = trees_step(trees)
    return code


cdef int entry_keys(IndexTrees* trees, Cursor* cursor, Sorted* each, bint more_keys) noexcept nogil:
    """Find the terms by which an entry is sorted. more_keys: the caller has further ones that decide ties."""
    cdef EntryView view
    cdef FieldView field
    cdef uint32_t index
    cdef int found
    cdef int code = entry_read(trees, cursor, each.id, &view)
    each.prefix = tie_prefix(0)
    for index in range(each.key_count):
        each.terms[index] = NULL
        each.sizes[index] = 0
        if code == E_NOT_FOUND:
            continue
        if code != OK:
            return code
        if each.keys[index].collation & BY_ID:
            each.terms[index] = view.id
            each.sizes[index] = <uint32_t>view.id_size
            continue
        found = entry_find(&view, each.keys[index].field, &field)
        if found == E_CORRUPT:
            return trees_corrupt(trees, b"X3 violated: the record of an entry is broken", each.id)
        if found == OK:
            entry_key(&field, each, index, index + 1 == each.key_count and not more_keys)
    if each.terms[0] != NULL and not each.keys[0].collation:
        each.prefix = term_prefix64(each.terms[0], each.sizes[0])
    return OK


cdef inline void entry_key(const FieldView* field, Sorted* each, uint32_t index, bint last_key) noexcept nogil:
    """Take that term of a field which comes first in the order of a key."""
    cdef const SortKey* key = &each.keys[index]
    cdef const uint8_t* here = field.terms
    cdef const uint8_t* term = NULL
    cdef size_t size = 0
    cdef bint first = True
    while field_term(field, &here, &term, &size):
        if key.collation & ONLY_NUMBERS and term[0] != TERM_NUMBER and term[0] != TERM_SPAN:
            continue
        if term[0] == TERM_NULL or not key.collation & (BY_TEXT | BY_DIGITS):
            size = tie_size(term, size, last_key and not key.collation)
        if size == 0:
            term = NULL
        if first or (collate(key.collation, term, size, each.terms[index], each.sizes[index]) > 0) == key.descending:
            each.terms[index] = term
            each.sizes[index] = <uint32_t>size
        if not key.descending and not key.collation:
            break
        first = False


cdef uint64_t column_bound(Column* column, bint descending, const uint64_t* within, size_t count,
                           size_t wanted) noexcept nogil:
    """Return the worst prefix among the best `wanted` (at most BOUND_KEPT_MAX) of a column in memory.

    Entries with a worse prefix need not be read.
    """
    cdef uint64_t heap[BOUND_KEPT_MAX]         # the worst at the top; descending: prefixes turned round
    cdef uint64_t prefixes[LOOKS_AT_ONCE]
    cdef uint64_t turn = <uint64_t>-1 if descending else 0
    cdef size_t kept = 0
    cdef size_t start = 0
    cdef size_t index, part, place, parent
    while start < count:
        part = count - start if count - start < LOOKS_AT_ONCE else <size_t>LOOKS_AT_ONCE
        for index in range(part):
            prefixes[index] = tie_prefix(column_read(column, within[start + index])) ^ turn
        for index in range(part):
            if kept < wanted:
                place = kept
                kept += 1
                while place > 0 and heap[(place - 1) // 2] < prefixes[index]:
                    parent = (place - 1) // 2
                    heap[place] = heap[parent]
                    place = parent
                heap[place] = prefixes[index]
            elif prefixes[index] < heap[0]:
                bound_replace(heap, kept, prefixes[index])
        start += part
    return heap[0] ^ turn


cdef void bound_replace(uint64_t* heap, size_t count, uint64_t value) noexcept nogil:
    cdef size_t place = 0
    cdef size_t child = 1
    while child < count:
        if child + 1 < count and heap[child + 1] > heap[child]:
            child += 1
        if heap[child] <= value:
            break
        heap[place] = heap[child]
        place = child
        child = place * 2 + 1
    heap[place] = value


cdef int order_sort(IndexTrees* trees, const SortKey* keys, size_t key_count, const uint64_t* within, size_t count,
                    uint64_t skip, uint64_t wanted, IdList* out) noexcept nogil:
    """Keeps the best `wanted` in a heap, the worst of them at its top; sorts them at the end."""
    cdef size_t kept_max = count if wanted > count else <size_t>wanted
    cdef Sorted* heap = sorted_make(keys, key_count, kept_max + 1)
    cdef Sorted* each
    cdef Cursor cursor
    cdef Column column
    cdef bint by_column = sorts_by_column(trees, &keys[0])
    cdef uint64_t prefix
    cdef uint64_t bound = 0 if keys[0].descending else <uint64_t>-1
    cdef size_t kept = 0
    cdef size_t index
    cdef int code = OK
    if heap == NULL:
        return out_of_memory(trees)
    column_open(&column, trees, keys[0].field)
    if by_column and column.array != NULL and 0 < kept_max <= BOUND_KEPT_MAX and kept_max < count:
        bound = column_bound(&column, keys[0].descending, within, count, kept_max)
    cursor_init(&cursor, &trees.entries)
    each = &heap[kept_max]
    for index in range(count):
        if by_column:
            prefix = tie_prefix(column_read(&column, within[index]))
            if prefix < bound if keys[0].descending else prefix > bound:
                continue           # worse than all that will be kept
            if kept == kept_max and (
                    prefix < heap[0].prefix if keys[0].descending else prefix > heap[0].prefix):
                continue           # worse than all that are kept
        each.id = within[index]
        each.place = index
        code = entry_keys(trees, &cursor, each, False)
        if code != OK:
            break
        if kept < kept_max:
            heap_swap(&heap[kept], each)
            kept += 1
            if kept == kept_max and kept < count:
                heap_make(heap, kept)
        elif kept and sorted_order(each, &heap[0]) < 0:
            heap_swap(&heap[0], each)
            heap_down(heap, kept, 0)
    if code == OK:
        code = sorted_sort(trees, heap, kept)
    if code == OK:
        for index in range(skip if skip < kept else kept, kept):
            ids_add(out, heap[index].id)
    free(heap)
    return out_of_memory(trees) if code == OK and out.failed else code


cdef int order_ranks(IndexTrees* trees, const SortKey* key, const uint64_t* within, size_t count,
                     double* ranks) noexcept nogil:
    cdef Sorted* entries = sorted_make(key, 1, count + 1)
    cdef Sorted* each
    cdef Cursor cursor
    cdef double rank = 0
    cdef size_t index = 0
    cdef int code = OK if entries != NULL else out_of_memory(trees)
    cursor_init(&cursor, &trees.entries)
    while code == OK and index < count:
        entries[index].id = within[index]
        entries[index].place = index
        code = entry_keys(trees, &cursor, &entries[index], True)
        index += 1
    if code == OK:
        code = sorted_sort(trees, entries, count)
    for index in range(count if code == OK else 0):
        each = &entries[index]
        if index and collate(key.collation, (each - 1).terms[0], (each - 1).sizes[0], each.terms[0], each.sizes[0]):
            rank += 1
        ranks[each.place] = rank
    free(entries)
    return code


cdef inline void heap_swap(Sorted* left, Sorted* right) noexcept nogil:
    cdef Sorted swapped = left[0]
    left[0] = right[0]
    right[0] = swapped


cdef void heap_down(Sorted* heap, size_t count, size_t place) noexcept nogil:
    cdef size_t child = place * 2 + 1
    while child < count:
        if child + 1 < count and sorted_order(&heap[child + 1], &heap[child]) > 0:
            child += 1
        if sorted_order(&heap[child], &heap[place]) <= 0:
            return
        heap_swap(&heap[child], &heap[place])
        place = child
        child = place * 2 + 1


cdef void heap_make(Sorted* heap, size_t count) noexcept nogil:
    cdef size_t place = count // 2
    while place > 0:
        place -= 1
        heap_down(heap, count, place)


# ---- by walking terms

cdef struct Walk:
    IndexTrees* trees
    const SortKey* keys
    size_t key_count
    IdBits left                    # entries that are wanted and were not met yet; without `within`: those met
    bint all_entries
    IdList group                   # entries of the terms that tie in the order
    const uint8_t* tie             # what these terms share, in a page of the snapshot
    size_t tie_size
    uint64_t skip
    uint64_t wanted
    uint64_t met
    IdList* out


cdef int order_walk(IndexTrees* trees, const SortKey* keys, size_t key_count, const uint64_t* within, size_t count,
                    uint64_t skip, uint64_t wanted, IdList* out) noexcept nogil:
    """Sort by walking the terms. Return E_TOO_LARGE, with `out` empty, if the ids are too far apart for a bitmap."""
    cdef Walk walk
    cdef int code
    walk.trees = trees
    walk.keys = keys
    walk.key_count = key_count
    walk.all_entries = within == NULL
    walk.skip = skip
    walk.wanted = wanted
    walk.met = 0
    walk.out = out
    walk.tie_size = 0
    if within == NULL:
        code = bits_init(&walk.left, 0, trees.state.next_entry)
    else:
        code = bits_init(&walk.left, within[0], within[count - 1])
        if code == OK:
            bits_add(&walk.left, within, count)
    if code != OK:
        return out_of_memory(trees) if code == E_NO_MEMORY else code
    ids_init(&walk.group)
    if not keys[0].descending:
        code = walk_missing(&walk, within, count)
    if code == OK and walk.met < wanted:
        code = walk_terms(&walk)
    if code == OK and walk.met < wanted and keys[0].descending:
        code = walk_missing(&walk, within, count)
    if code == OK:
        code = group_give(&walk)
    ids_release(&walk.group)
    bits_release(&walk.left)
    return out_of_memory(trees) if code == OK and out.failed else code


cdef inline bint walk_take(Walk* walk, uint64_t id) noexcept nogil:
    """Whether the entry is wanted and met for the first time."""
    cdef uint64_t position = id - walk.left.first
    cdef uint64_t mask = <uint64_t>1 << (position & 63)
    if not walk.all_entries:
        return bits_clear(&walk.left, id)
    if position >= walk.left.bits or walk.left.words[position >> 6] & mask:
        return False
    walk.left.words[position >> 6] |= mask
    return True


cdef int walk_missing(Walk* walk, const uint64_t* within, size_t count) noexcept nogil:
    """Add the candidates that lack the field to the group of null values."""
    cdef IndexTrees* trees = walk.trees
    cdef IdList having, everyone, missing
    cdef size_t index
    cdef int code
    if trees.fields.records[walk.keys[0].field].entries == trees.state.entries:
        return OK
    code = group_begin(walk, NULL, 0)
    if code != OK or walk.met >= walk.wanted:
        return code
    ids_init(&having)
    ids_init(&everyone)
    ids_init(&missing)
    code = search_presence(trees, walk.keys[0].field, &having)
    if code == OK and within == NULL:
        code = search_presence(trees, FIELD_ALL, &everyone)
        within = everyone.ids
        count = everyone.count
    if code == OK:
        if ids_reserve(&missing, count + 1):
            missing.count = ids_minus(within, count, having.ids, having.count, missing.ids)
            for index in range(missing.count):
                walk_take(walk, missing.ids[index])
                ids_add(&walk.group, missing.ids[index])
        else:
            code = out_of_memory(trees)
    ids_release(&having)
    ids_release(&everyone)
    ids_release(&missing)
    return code


cdef int walk_terms(Walk* walk) noexcept nogil:
    cdef uint8_t key[TERM_KEY_MAX]
    cdef uint32_t field = walk.keys[0].field
    cdef Interval interval
    cdef Cursor cursor, first
    cdef Block block
    cdef const uint8_t* term
    cdef size_t size
    cdef int code
    interval_field(&interval)
    if walk.keys[0].descending:
        code = walk_seek_last(walk.trees, &cursor, field, &interval)
    else:
        code = walk_seek(walk.trees, &cursor, field, &interval)
    if code == OK and may_skip_terms(walk):
        code = group_give(walk) or terms_skip(walk, &cursor, &interval)
    while code == OK and not walk_has_enough(walk):
        term = cursor.key
        size = cursor.key_size
        code = group_begin(walk, term + 2, tie_size(term + 2, size - 10, walk.key_count == 1))
        if code != OK or walk.met >= walk.wanted:
            break
        if not walk.keys[0].descending:
            code = group_read(walk, &cursor)
            if code == OK and not walk_inside(&cursor, field, &interval):
                code = E_NOT_FOUND
        else:
            code = block_at(walk.trees, &cursor, &block)
            if code == OK:
                code = step_back(&cursor, field)
            if code == OK and at_term(&cursor, term, size - 8):
                # Several blocks: from the first one on, so that equal entries stand in the order of their ids.
                memcpy(key, term, size - 8)
                memset(key + size - 8, 0, 8)
                cursor_init(&first, &walk.trees.terms)
                code = cursor_seek(&first, key, size)
                if code == OK:
                    code = group_read(walk, &first)
                if code == OK or code == E_NOT_FOUND:
                    code = cursor_seek_before(&cursor, key, size)
                if code == OK and not key_has_field(cursor.key, cursor.key_size, field):
                    code = E_NOT_FOUND
                if code == OK and cursor.key[2] == TERM_PRESENCE:
                    code = E_NOT_FOUND
            elif code == OK or code == E_NOT_FOUND:
                if block_take(walk, &block) != OK:
                    return walk.trees.txn.error.code
    return OK if code == E_NOT_FOUND else code


cdef inline bint may_skip_terms(const Walk* walk) noexcept nogil:
    """Return whether the entries before the page need only be counted: all are wanted, and each has one term."""
    cdef uint32_t flags = walk.trees.fields.records[walk.keys[0].field].flags
    return walk.skip != 0 and walk.all_entries and walk.key_count == 1 and not flags & (FIELD_TEXT | FIELD_SEVERAL)


cdef int terms_skip(Walk* walk, Cursor* cursor, const Interval* interval) noexcept nogil:
    """Count the entries of the terms before the page as met, and move the cursor past them. E_NOT_FOUND: past all."""
    cdef uint32_t field = walk.keys[0].field
    cdef bint descending = walk.keys[0].descending
    cdef uint64_t count
    cdef Value value
    cdef int code
    while True:
        code = trees_step(walk.trees) or cursor_value(cursor, &value)
        if code != OK:
            return code
        count = block_count(value.data, value.size)
        if walk.met + count > walk.skip:
            return term_rewind(walk, cursor)
        walk.met += count
        code = step_back(cursor, field) if descending else cursor_next(cursor)
        if code != OK:
            return code
        if not descending and not walk_inside(cursor, field, interval):
            return E_NOT_FOUND


cdef int term_rewind(Walk* walk, Cursor* cursor) noexcept nogil:
    """Return to the block of the cursor's term that the walk has met first. The blocks between no longer count."""
    cdef Cursor earlier = cursor[0]
    cdef Value value
    cdef int code
    while True:
        code = cursor_next(&earlier) if walk.keys[0].descending else cursor_previous(&earlier)
        if code == E_NOT_FOUND or (code == OK and not at_term(&earlier, cursor.key, cursor.key_size - 8)):
            return OK
        code = code or trees_step(walk.trees) or cursor_value(&earlier, &value)
        if code != OK:
            return code
        walk.met -= block_count(value.data, value.size)
        cursor[0] = earlier


cdef inline bint walk_has_enough(const Walk* walk) noexcept nogil:
    """With one key the order within a term is that of the ids, so the rest of the group is not needed."""
    return walk.key_count == 1 and walk.met + walk.group.count >= walk.wanted


cdef int group_begin(Walk* walk, const uint8_t* tie, size_t size) noexcept nogil:
    """Start a new group and output the previous one, unless the next term ties with it."""
    if size == walk.tie_size and (size == 0 or memcmp(tie, walk.tie, size) == 0):
        return OK
    walk.tie = tie
    walk.tie_size = size
    return group_give(walk)


cdef inline int step_back(Cursor* cursor, uint32_t field) noexcept nogil:
    cdef int code = cursor_previous(cursor)
    if code == OK and (not key_has_field(cursor.key, cursor.key_size, field) or cursor.key[2] == TERM_PRESENCE):
        return E_NOT_FOUND
    return code


cdef int group_read(Walk* walk, Cursor* cursor) noexcept nogil:
    """Add the candidates of the cursor's term to the group, and advance. E_NOT_FOUND means the end of the tree."""
    cdef const uint8_t* term = cursor.key
    cdef size_t size = cursor.key_size
    cdef Block block
    cdef int code = OK
    while code == OK and at_term(cursor, term, size - 8):
        code = block_at(walk.trees, cursor, &block)
        if code == OK:
            code = block_take(walk, &block)
        if code == OK:
            code = cursor_next(cursor)
        if walk_has_enough(walk):
            break
    return code


cdef int block_take(Walk* walk, const Block* block) noexcept nogil:
    cdef uint64_t ids[BLOCK_RUN_MAX]
    cdef uint32_t index
    if block_decode(block, ids) != OK:
        return trees_corrupt(walk.trees, b"X6 violated: a block of ids is broken, the first is", block.first)
    for index in range(block.count):
        if walk_take(walk, ids[index]):
            ids_add(&walk.group, ids[index])
    return OK


cdef int group_give(Walk* walk) noexcept nogil:
    """Sort the group by the remaining keys, output those of its entries that fall in the page, and empty it."""
    cdef IdList sorted
    cdef size_t index
    cdef int code = OK
    if ids_finish(&walk.group) != OK:
        return out_of_memory(walk.trees)
    ids_init(&sorted)
    if walk.key_count > 1 and walk.group.count > 1 and walk.met + walk.group.count > walk.skip:
        code = order_sort(walk.trees, walk.keys + 1, walk.key_count - 1, walk.group.ids, walk.group.count, 0,
                          walk.wanted - walk.met, &sorted)
    else:
        sorted = walk.group
    if code == OK:
        for index in range(sorted.count):
            if walk.met >= walk.wanted:
                break
            if walk.met >= walk.skip:
                ids_add(walk.out, sorted.ids[index])
            walk.met += 1
    if sorted.ids != walk.group.ids:
        ids_release(&sorted)
    walk.group.count = 0
    return code
