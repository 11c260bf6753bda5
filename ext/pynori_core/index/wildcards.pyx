"""Finds the entries of many wildcard patterns in a single pass over the terms of a field.

A *run* is up to four consecutive literal bytes of a pattern. Any term that matches the pattern contains all its runs.
So each pattern is put into a hash table under one run, the one that the fewest patterns share. A term is then tested
only against the patterns that are filed under its own substrings.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, OK
from pynori_core.trees cimport Cursor, cursor_next

import re
from collections import Counter

cdef enum:
    RUN_SIZE_MAX = 4
    RUN_SLOT_BITS = 13
    RUN_SLOTS = 8192

cdef struct Wildcard:
    const uint8_t* pattern
    size_t size
    uint32_t run                       # its bytes as a big-endian number; 0: the pattern has no plain byte
    uint64_t tried                     # the block against which it was tried last, counted from 1
    Wildcard* next                     # in its slot
    IdList found

cdef struct Wildcards:
    Wildcard* slots[RUN_SLOTS]
    bint has_size[RUN_SIZE_MAX + 1]    # whether some run has so many bytes
    uint64_t blocks
    uint64_t entries                   # that all patterns have found together


def matches_of_wildcards(IndexSnapshot snapshot not None, uint32_t field, patterns not None, uint64_t entries_max):
    """What `wildcard` gives for each pattern; None when they find more than `entries_max` together."""
    cdef uint32_t flags = snapshot.field_flags(field)
    cdef list texts = [lowered(text) if flags_lower(flags) else text.encode() for text in patterns]
    cdef size_t count = len(texts)
    cdef Wildcards* table = <Wildcards*>calloc(1, sizeof(Wildcards) + count * sizeof(Wildcard))
    cdef Wildcard* each
    cdef View view
    cdef size_t index
    cdef int code
    if table == NULL:
        raise MemoryError()
    each = <Wildcard*>(table + 1)
    try:
        wildcards_file(table, each, texts)
        snapshot.enter(&view)
        with nogil:
            code = wildcards_walk(&view.trees, field, table, entries_max)
            for index in range(count):
                if code == OK:
                    code = ids_finish(&each[index].found)
        snapshot.leave(&view, code)
        return None if table.entries > entries_max else [matches_take(&each[index].found) for index in range(count)]
    finally:
        for index in range(count):
            ids_release(&each[index].found)
        free(table)


cdef int wildcards_file(Wildcards* table, Wildcard* each, list texts) except -1:
    """Put each pattern under its run."""
    cdef list runs = [runs_of(text) for text in texts]
    shared = Counter([run for own in runs for run in own])
    for text, own in zip(texts, runs):
        run = min([(shared[run], run) for run in own])[1]
        each.pattern = <bytes>text
        each.size = len(text)
        each.run = int.from_bytes(run, "big")
        each.next = table.slots[run_slot(each.run)]
        table.slots[run_slot(each.run)] = each
        table.has_size[len(run)] = True
        each += 1
    return 0


cdef set runs_of(bytes pattern):
    """The longest runs of plain bytes in a pattern, of at most RUN_SIZE_MAX."""
    parts = re.split(b"[*?]", pattern)
    size = min(max(map(len, parts)), RUN_SIZE_MAX)
    return {part[start:start + size] for part in parts for start in range(len(part) - size + 1)}


cdef inline uint32_t run_slot(uint32_t run) noexcept nogil:
    return <uint32_t>(run * 2654435761u) >> (32 - RUN_SLOT_BITS)


cdef int wildcards_walk(IndexTrees* trees, uint32_t field, Wildcards* table, uint64_t entries_max) noexcept nogil:
    cdef uint32_t flags = trees.fields.records[field].flags
    cdef uint8_t text[TERM_ROOM]
    cdef Interval interval
    cdef Cursor cursor
    cdef size_t size
    cdef int code
    interval_field(&interval)
    interval.low[0] = TERM_FALSE if flags & FIELD_TYPED else TERM_STRING
    code = walk_seek(trees, &cursor, field, &interval)
    while code == OK and walk_inside(&cursor, field, &interval) and table.entries <= entries_max:
        size = term_compared_text(cursor.key + 2, cursor.key_size - 10, flags_lower(flags), text)
        code = trees_step(trees) or wildcards_try(trees, &cursor, table, text, size) or cursor_next(&cursor)
    return OK if code == E_NOT_FOUND else code


cdef int wildcards_try(IndexTrees* trees, Cursor* cursor, Wildcards* table, const uint8_t* text,
                       size_t size) noexcept nogil:
    """Add the ids of the block at the cursor to each pattern that matches the block's term, given as `text`."""
    cdef Wildcard* each
    cdef uint32_t run, mask
    cdef size_t run_size, end
    cdef int code = OK
    table.blocks += 1
    for run_size in range(<size_t>RUN_SIZE_MAX + 1):
        if not table.has_size[run_size]:
            continue
        run = 0
        mask = <uint32_t>((<uint64_t>1 << (8 * run_size)) - 1)
        for end in range(size if run_size else 1):
            if run_size:
                run = ((run << 8) | text[end]) & mask
            each = table.slots[run_slot(run)]
            while each != NULL and code == OK:
                if each.run == run and each.tried != table.blocks:
                    each.tried = table.blocks
                    if wildcard(each.pattern, each.size, text, size):
                        code = wildcard_take(trees, cursor, table, each)
                each = each.next
    return code


cdef int wildcard_take(IndexTrees* trees, Cursor* cursor, Wildcards* table, Wildcard* each) noexcept nogil:
    cdef Block block
    cdef int code = block_at(trees, cursor, &block)
    if code != OK:
        return code
    table.entries += block.count
    code = block_ids(&block, &each.found)
    if code == E_CORRUPT:
        return trees_corrupt(trees, b"X6 violated: a block of ids is broken, the first is", block.first)
    return code
