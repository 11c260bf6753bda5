"""Computes values over a set of entries: their numbers, aggregates of them, and how many entries have each term.

Numbers are read from the entries' records. Terms are counted in one of two ways. `counts_of_terms` walks all terms of
the field, and counts the ids of each that are in `within`. If an entry has at most one term and `within` is small,
`counts_of_column` tallies each entry's *prefix* (the first 8 bytes of its term, from the column) instead, and then
looks up the term of each prefix. It returns E_BUSY if there are too many prefixes, and the first way is used after all.
"""

from libc.math cimport NAN, isnan
from libc.stdint cimport UINT64_MAX, uint8_t
from libc.stdlib cimport calloc, free, qsort
from libc.string cimport memcmp

from pynori_core.base cimport E_BUSY, E_CORRUPT, E_NOT_FOUND, E_NO_MEMORY, E_TOO_LARGE, OK, output_append
from pynori_core.trees cimport Cursor, cursor_init, cursor_next

cdef enum:
    COUNTS_RATIO = 100             # a set is small if the field has more than this many times as many entries
    PREFIXES_MAX = 1024            # distinct prefixes of a set that is not small; with more, the terms are walked

cdef struct Tally:
    uint64_t prefix
    uint64_t count

cdef struct Counting:
    IndexTrees* trees
    uint32_t field
    const uint64_t* within
    size_t count
    IdBits bits                    # of `within`, once terms are walked
    bint spread                    # its ids lie too far apart for bits
    Output* out


cdef int field_read(IndexTrees* trees, Cursor* cursor, uint32_t field, uint64_t id, FieldView* view) noexcept nogil:
    """E_NOT_FOUND: there is no such entry, or it does not have the field."""
    cdef EntryView entry
    cdef int code = entry_read(trees, cursor, id, &entry)
    if code != OK:
        return code
    code = entry_find(&entry, field, view)
    if code == E_CORRUPT:
        return trees_corrupt(trees, b"X3 violated: the record of an entry is broken", id)
    return code


cdef int values_numbers(IndexTrees* trees, uint32_t field, const uint64_t* ids, size_t count,
                        double* out) noexcept nogil:
    cdef Cursor cursor
    cdef FieldView view
    cdef const uint8_t* here
    cdef const uint8_t* term = NULL
    cdef size_t size = 0
    cdef size_t index
    cdef int code
    cursor_init(&cursor, &trees.entries)
    for index in range(count):
        out[index] = NAN
        code = field_read(trees, &cursor, field, ids[index], &view)
        if code == E_NOT_FOUND:
            continue
        if code != OK:
            return code
        here = view.terms
        while field_term(&view, &here, &term, &size):
            if term[0] == TERM_NUMBER:
                out[index] = term_double(term)
                break
    return OK


cdef int values_aggregate(IndexTrees* trees, uint32_t field, const uint64_t* ids, size_t count,
                          Aggregate* out) noexcept nogil:
    cdef Cursor cursor
    cdef FieldView view
    cdef const uint8_t* here
    cdef const uint8_t* term = NULL
    cdef size_t size = 0
    cdef size_t index
    cdef double number
    cdef int code
    out.count = 0
    out.sum = 0
    out.low = out.high = NAN
    cursor_init(&cursor, &trees.entries)
    for index in range(count):
        code = field_read(trees, &cursor, field, ids[index], &view)
        if code == E_NOT_FOUND:
            continue
        if code != OK:
            return code
        here = view.terms
        while field_term(&view, &here, &term, &size):
            if term[0] != TERM_NUMBER and term[0] != TERM_SPAN:
                continue
            number = term_double(term) if term[0] == TERM_NUMBER else <double>span_ticks(term)
            out.count += 1
            out.sum += number
            if isnan(out.low) or number < out.low:
                out.low = number
            if isnan(out.high) or number > out.high:
                out.high = number
    return OK


cdef inline bint counts_few(const IndexTrees* trees, uint32_t field, size_t count) noexcept nogil:
    return count * COUNTS_RATIO < trees.fields.records[field].entries


cdef inline bint counts_by_column(const IndexTrees* trees, uint32_t field) noexcept nogil:
    return not trees.fields.records[field].flags & (FIELD_TEXT | FIELD_SEVERAL)


cdef int values_counts(IndexTrees* trees, uint32_t field, const uint64_t* within, size_t count,
                       Output* out) noexcept nogil:
    cdef Counting counting = Counting(trees, field, within, count, IdBits(NULL, 0, 0), False, out)
    cdef Interval interval
    cdef int code = E_BUSY
    if count == 0:
        return OK
    if counts_by_column(trees, field) and count * 2 < trees.fields.records[field].entries:
        code = counts_of_column(&counting)
    if code == E_BUSY:
        interval_field(&interval)
        code = counts_of_terms(&counting, &interval)
    bits_release(&counting.bits)
    return out_of_memory(trees) if code == OK and out.failure != OK else code


cdef int counts_of_column(Counting* counting) noexcept nogil:
    """Count prefixes in a hash table, then find their terms. E_BUSY: there are too many."""
    cdef size_t left = counting.count
    cdef int shift = 63
    cdef Tally* table
    cdef Column column
    cdef uint64_t prefix
    cdef size_t index, slot, mask
    cdef int code = OK
    if not counts_few(counting.trees, counting.field, left):
        left = min(left, <size_t>PREFIXES_MAX)
    while UINT64_MAX >> shift < 2 * left:
        shift -= 1
    mask = UINT64_MAX >> shift
    table = <Tally*>calloc(mask + 1, sizeof(Tally))
    if table == NULL:
        return out_of_memory(counting.trees)
    column_open(&column, counting.trees, counting.field)
    for index in range(counting.count):
        prefix = column_read(&column, counting.within[index])
        slot = (prefix * 0x9E3779B97F4A7C15ULL) >> shift
        while table[slot].count and table[slot].prefix != prefix:
            slot = (slot + 1) & mask
        if table[slot].count == 0:
            code = trees_step(counting.trees) if left else E_BUSY
            if code != OK:
                break
            left -= 1
            table[slot].prefix = prefix
        table[slot].count += 1
    code = code or counting.trees.txn.error.code or tallies_give(counting, table, mask + 1)
    free(table)
    return code


cdef int tally_compare(const void* left, const void* right) noexcept nogil:
    return 1 if (<const Tally*>left).prefix > (<const Tally*>right).prefix else -1


cdef int tallies_give(Counting* counting, Tally* table, size_t slots) noexcept nogil:
    cdef const uint8_t* term = NULL
    cdef size_t size = 0
    cdef size_t count = 0
    cdef size_t index
    cdef Interval interval
    cdef int code
    for index in range(slots):
        if table[index].prefix:
            table[count] = table[index]
            count += 1
    qsort(table, count, sizeof(Tally), tally_compare)
    for index in range(count):
        code = trees_step(counting.trees) or prefix_term(counting.trees, counting.field, table[index].prefix, &term,
                                                         &size)
        if code == OK:
            count_give(term, size, table[index].count, counting.out)
        elif code == E_NOT_FOUND:
            interval_column(&interval, table[index].prefix)
            code = counts_of_terms(counting, &interval)
        if code != OK:
            return code
    return OK


cdef int counts_of_terms(Counting* counting, const Interval* interval) noexcept nogil:
    """Walk the blocks of the terms in an interval."""
    cdef Cursor cursor
    cdef uint64_t common = 0
    cdef const uint8_t* term = NULL
    cdef size_t size = 0
    cdef int code
    if counting.bits.words == NULL and not counting.spread:
        code = bits_init(&counting.bits, counting.within[0], counting.within[counting.count - 1])
        if code == E_NO_MEMORY:
            return out_of_memory(counting.trees)
        counting.spread = code == E_TOO_LARGE
        bits_add(&counting.bits, counting.within, counting.count)
    code = walk_seek(counting.trees, &cursor, counting.field, interval)
    while code == OK:
        if size != cursor.key_size - 10 or memcmp(term, cursor.key + 2, size) != 0:
            count_give(term, size, common, counting.out)
            common = 0
            term, size = cursor.key + 2, cursor.key_size - 10
        code = block_common(counting.trees, &cursor, &counting.bits, counting.within, counting.count, counting.spread,
                            &common) or cursor_next(&cursor)
        if code == OK and not walk_inside(&cursor, counting.field, interval):
            code = E_NOT_FOUND
    count_give(term, size, common, counting.out)
    return OK if code == E_NOT_FOUND else code


cdef void count_give(const uint8_t* term, size_t size, uint64_t common, Output* out) noexcept nogil:
    cdef uint32_t term_bytes = <uint32_t>size
    if common:
        output_append(out, &term_bytes, 4)
        output_append(out, &common, 8)
        output_append(out, term, term_bytes)


cdef int block_common(IndexTrees* trees, Cursor* cursor, const IdBits* bits, const uint64_t* within, size_t count,
                      bint spread, uint64_t* common) noexcept nogil:
    """Add the number of the block's ids that are in `within` to `common`. With `spread`, there is no bitmap to use."""
    cdef uint64_t ids[BLOCK_RUN_MAX]
    cdef Block block
    cdef uint32_t index
    cdef size_t place
    cdef int code = block_at(trees, cursor, &block)
    if code != OK:
        return code
    if block_decode(&block, ids) != OK:
        return trees_corrupt(trees, b"X6 violated: a block of ids is broken, the first is", block.first)
    for index in range(block.count):
        if spread:
            place = ids_find(within, count, ids[index])
            common[0] += place < count and within[place] == ids[index]
        else:
            common[0] += bits_has(bits, ids[index])
    return OK
