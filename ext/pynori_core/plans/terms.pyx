"""Finds the entries that pass a test of terms, such as an equality, a range or a list of values.

There are two ways to do that. One reads the *blocks* of ids that the index keeps for each matching term. The other
*probes* each remaining candidate, in the field's column of prefixes (see pages.pyx) or in the entry's record.

The blocks are tried first, with a *budget* that is derived from the estimated cost of probing. If the budget runs
out, the candidates are probed instead. So a condition costs about as much as the smaller of its own matches and the
candidates that are left.
"""

from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t

from pynori_core.base cimport (
    E_BUSY, E_NOT_FOUND, OK, compare_bytes, load32, load64, load64_be, trailing_zeros64, unlikely,
)
from pynori_core.index cimport (
    COLUMN_ENTRIES, COLUMN_SHIFT, TERM_FALSE, TERM_PRESENCE, TEXT_ANY, TEXT_CUT, TEXT_SUFFIX, Block, Column, IdList,
    IndexTrees, Interval, TermTest, block_open, column_open, column_read, entry_collect, ids_init, ids_release,
    interval_equal, key_has_field, out_of_memory, reach_next, search_test, term_prefix64, tests_by_column,
    trees_corrupt, trees_in_time, trees_step, walk_inside, walk_seek,
)
from pynori_core.storage cimport PAGE_SIZE, LeafEntry
from pynori_core.trees cimport (
    Cursor, Value, cursor_init, cursor_next, leaf_entry, leaf_key, page_count, prefetch, tree_value,
)

cdef enum:                             # about what it takes, in nanoseconds,
    SEEK_NS = 400                      # to find a term,
    TERM_NS = 10                       # to step to the next one,
    LISTED_NS = 2                      # to take an id from a block, or a prefix from a column,
    COLUMN_BLOCK_NS = 50               # to find a block of a column,
    RECORD_NS = 150                    # and to look at the record of an entry

cdef enum:
    DENSE_BITS = 24                    # of a word, from which on all of its prefixes are compared

cdef struct Probe:                     # looks at entries one by one
    IndexTrees* trees
    const TermTest* test
    EntrySet* out
    Column column
    Cursor records
    IdList passed
    uint64_t low                       # prefixes of the interval's ends
    uint64_t high
    bint is_low_whole                  # a term with the prefix of the low end passes
    bint by_column


cdef int terms_match(IndexTrees* trees, const TermTest* test, const EntrySet* within, EntrySet* out) noexcept nogil:
    """Put the entries of `within` (NULL: all) that pass the test into the empty set `out`, and finish it."""
    cdef uint8_t kind = TERM_FALSE
    cdef TermTest part
    cdef int code = part_add(trees, test, within, out)
    while code == OK:
        code = reach_next(trees, test, &kind, &part) or part_add(trees, &part, within, out)
    return within_finish(trees, within, out) if code == E_NOT_FOUND else code


cdef int within_finish(IndexTrees* trees, const EntrySet* within, EntrySet* out) noexcept nogil:
    if within != NULL and out.words != NULL:
        return set_keep(trees, out, within, True)
    return set_finish(trees, out) or (set_keep(trees, out, within, True) if within != NULL and out.count else OK)


cdef int presence_match(IndexTrees* trees, uint32_t field, const EntrySet* within, EntrySet* out) noexcept nogil:
    """As terms_match, for the entries that have a field."""
    cdef uint8_t term = TERM_PRESENCE
    cdef uint64_t budget_ns = UINT64_MAX
    cdef Interval interval
    interval_equal(&interval, &term, 1)
    return blocks_add(trees, field, &interval, within, &budget_ns, out) or within_finish(trees, within, out)


cdef inline uint64_t column_cost_ns(const EntrySet* found) noexcept nogil:
    cdef uint64_t blocks = ((set_last(found) - set_first(found)) >> COLUMN_SHIFT) + 1
    return found.count * LISTED_NS + min(found.count, blocks) * COLUMN_BLOCK_NS


cdef int part_add(IndexTrees* trees, const TermTest* test, const EntrySet* within, EntrySet* out) noexcept nogil:
    """Add at least those of `within` that pass the test's own interval or list."""
    cdef uint64_t budget_ns = UINT64_MAX
    cdef Interval interval
    cdef const uint8_t* term
    cdef size_t index
    cdef int code = OK
    if test.text_test != TEXT_ANY:
        return texts_add(trees, test, within, out)
    if tests_by_column(trees, test):
        budget_ns = out.end if within == NULL else column_cost_ns(within)
    elif within != NULL:
        budget_ns = within.count * RECORD_NS
    if test.terms == NULL:
        code = blocks_add(trees, test.field, &test.interval, within, &budget_ns, out)
    for index in range(test.term_count):
        term = test.terms + test.offsets[index]
        interval_equal(&interval, term + 4, load32(term))
        code = code or blocks_add(trees, test.field, &interval, within, &budget_ns, out)
    return entries_add(trees, test, within, out) if code == E_BUSY else code


cdef int texts_add(IndexTrees* trees, const TermTest* test, const EntrySet* within, EntrySet* out) noexcept nogil:
    cdef EntrySet found
    cdef IdList among
    cdef int code = OK
    set_init(&found, trees)
    ids_init(&among)
    if within != NULL and test.text_test == TEXT_SUFFIX:       # the terms of other tests lie together
        code = set_slice(trees, within, 0, UINT64_MAX, &among)
    code = code or search_test(trees, test, among.ids, among.count, &found.list)
    ids_release(&among)
    if code == OK and test.text_test == TEXT_SUFFIX and found.list.count:
        code = check_uncut(trees, test, &found.list)
    set_add_all(out, &found)
    set_clear(&found)
    return code


cdef int check_uncut(IndexTrees* trees, const TermTest* test, const IdList* found) noexcept nogil:
    """Give up with E_BUSY if one of the entries has a term that is cut, since its document must be read."""
    cdef TermTest cut_test = test[0]
    cdef IdList cut
    cut_test.text_test = TEXT_CUT
    ids_init(&cut)
    cdef int code = search_test(trees, &cut_test, found.ids, found.count, &cut) or (E_BUSY if cut.count else OK)
    ids_release(&cut)
    return code


# ---- from blocks

cdef int blocks_add(IndexTrees* trees, uint32_t field, const Interval* interval, const EntrySet* within,
                    uint64_t* budget_ns, EntrySet* out) noexcept nogil:
    """Add the entries of the interval's terms, a leaf at a time. E_BUSY: the budget is used up before."""
    cdef uint64_t last = UINT64_MAX if within == NULL else set_last(within)
    cdef uint64_t cost_ns = SEEK_NS
    cdef Cursor cursor
    cdef int code = E_BUSY if budget_ns[0] < SEEK_NS else walk_seek(trees, &cursor, field, interval)
    while code == OK:
        code = leaf_add(trees, &cursor, field, interval, last, &cost_ns, budget_ns[0], out) or cursor_next(&cursor)
        if code == OK:
            code = trees_in_time(trees) if walk_inside(&cursor, field, interval) else E_NOT_FOUND
    budget_ns[0] -= min(cost_ns, budget_ns[0])
    return OK if code == E_NOT_FOUND else code


cdef inline bint entry_within(const LeafEntry* entry, uint32_t field, const Interval* interval) noexcept nogil:
    return entry != NULL and key_has_field(leaf_key(entry), entry.key_size, field) and compare_bytes(
        leaf_key(entry) + 2, entry.key_size - 2, interval.high, interval.high_size) < 0


cdef int leaf_add(IndexTrees* trees, Cursor* cursor, uint32_t field, const Interval* interval, uint64_t last,
                  uint64_t* cost_ns, uint64_t budget_ns, EntrySet* out) noexcept nogil:
    """Add the blocks from the cursor to the end of its leaf, and move it there. E_NOT_FOUND: the interval ended."""
    cdef uint32_t position = cursor.path.slots[cursor.path.depth - 1]
    cdef uint32_t count = page_count(cursor.leaf)
    cdef bint is_whole = entry_within(leaf_entry(cursor.leaf, count - 1), field, interval)
    cdef const LeafEntry* entry
    cdef uint64_t first
    cdef size_t line
    cdef Value value
    cdef Block block
    cdef int code = OK
    if is_whole and position == 0:     # entries lie anywhere in their page
        for line in range(PAGE_SIZE // 64):
            prefetch(cursor.leaf + 64 * line)
    while position < count and code == OK:
        entry = leaf_entry(cursor.leaf, position)
        if unlikely(entry == NULL or entry.key_size < 8):
            return trees_corrupt(trees, b"X6 violated: the key of a block of ids is broken in field", field)
        if not is_whole and not entry_within(entry, field, interval):
            return E_NOT_FOUND
        first = load64_be(leaf_key(entry) + entry.key_size - 8)
        cost_ns[0] += TERM_NS
        if entry.value_size == 0:
            set_add(out, first)
        elif first <= last:
            code = tree_value(cursor.tree, cursor.leaf, position, &value)
            if code == OK and block_open(first, value.data, value.size, &block) != OK:
                return trees_corrupt(trees, b"X6 violated: a block of ids is broken, the first is", first)
            cost_ns[0] += 3 * TERM_NS + (block.ids_size * LISTED_NS if code == OK else 0)
            code = code or (E_BUSY if cost_ns[0] > budget_ns else set_add_block(trees, out, &block))
        position += 1
    cursor.path.slots[cursor.path.depth - 1] = count - 1
    return code or (E_BUSY if cost_ns[0] > budget_ns else OK)


# ---- from columns and records

cdef int entries_add(IndexTrees* trees, const TermTest* test, const EntrySet* within, EntrySet* out) noexcept nogil:
    cdef Probe probe
    cdef uint64_t index, word, end
    cdef int code = OK
    probe.trees, probe.test, probe.out, probe.by_column = trees, test, out, tests_by_column(trees, test)
    if probe.by_column:
        probe.low = term_prefix64(test.interval.low, test.interval.low_size)
        probe.high = term_prefix64(test.interval.high, test.interval.high_size)
        probe.is_low_whole = test.interval.low_size <= 8 and probe.low < probe.high
    column_open(&probe.column, trees, test.field)
    cursor_init(&probe.records, &trees.entries)
    ids_init(&probe.passed)
    if within != NULL and within.words == NULL:
        for index in range(within.count):
            if probe_passes(&probe, within.list.ids[index], &code):
                set_add(out, within.list.ids[index])
    elif set_to_bits(out):
        end = (out.end + 63) // 64 if within == NULL else within.high
        for index in range(0 if within == NULL else within.low, end):
            word = UINT64_MAX if within == NULL else within.words[index]
            if word and code == OK:
                code = trees_step(trees)
                word_add(out, index * 64, probe_word(&probe, index * 64, word, &code))
    if probe.passed.failed:
        code = out_of_memory(trees)
    ids_release(&probe.passed)
    return code or trees.txn.error.code


cdef inline uint64_t probe_word(Probe* probe, uint64_t first, uint64_t word, int* code) noexcept nogil:
    """The bits of the entries from `first` on that pass."""
    cdef uint64_t passed = 0
    cdef int bit
    if probe.by_column and bits_count(word) >= DENSE_BITS:
        column_read(&probe.column, first)
        if probe.column.values == NULL:
            return 0
        if prefixes_decide(probe.column.values + 8 * (first % COLUMN_ENTRIES), probe.low, probe.high, &passed):
            return passed & word
        passed = 0
    while word:
        bit = trailing_zeros64(word)
        passed |= <uint64_t>probe_passes(probe, first + bit, code) << bit
        word &= word - 1
    return passed


cdef inline bint prefixes_decide(const uint8_t* prefixes, uint64_t low, uint64_t high, uint64_t* passed) noexcept nogil:
    """Set a bit for each of 64 prefixes that lies between the bounds. Return False if one equals a bound."""
    cdef uint64_t bits = 0, ties = 0, above
    cdef int index
    for index in range(63, -1, -1):
        above = load64(prefixes + 8 * index) - low
        bits = 2 * bits + (above < high - low)
        ties += (above == 0) + (above == high - low)
    passed[0] = bits
    return ties == 0 and low < high


cdef inline bint probe_passes(Probe* probe, uint64_t id, int* code) noexcept nogil:
    cdef uint64_t prefix
    if probe.by_column:
        prefix = column_read(&probe.column, id)
        if not unlikely((prefix == probe.low) | (prefix == probe.high)):
            return (probe.low < prefix) & (prefix < probe.high)
        if probe.is_low_whole and prefix == probe.low:
            return True
    probe.passed.count = 0
    code[0] = code[0] or entry_collect(probe.trees, probe.test, &probe.records, id, &probe.passed)
    return probe.passed.count != 0
