"""Folds batches of rows into groups. A function that returns False or NULL has run out of memory."""

from libc.math cimport fabs, floor, isfinite
from libc.stdint cimport SIZE_MAX, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport (
    OK, Arena, Output, arena_init, arena_release, arena_take, hash64, output_append, output_clear, output_init,
    output_release,
)
from pynori_core.trees cimport prefetch

cdef enum:
    ROWS_AHEAD = 32                    # of the fold, for which it asks the processor to fetch the groups
    CACHED_GROUPS_MAX = 2048           # So few stay in its caches anyway.
    TERMS_TRIED_MAX = 16

cdef struct State:
    Cell cell                          # is missing until the first value
    size_t text_capacity               # of `cell.text`, which the state owns
    State* more                        # further terms of a sum that does not fit one number

cdef struct Groups:
    const Program* program
    Arena arena
    HashTable by_key
    HashTable distinct                 # A key is the numbers of a group and of an aggregate, and a cell.
    Output distinct_key
    bint is_inexact


cdef void groups_init(Groups* groups, const Program* program) noexcept nogil:
    groups.program = program
    groups.by_key.key_offset = sizeof(Entry) + program.aggregate_count * sizeof(State)
    groups.distinct.key_offset = sizeof(Entry)
    arena_init(&groups.arena, SIZE_MAX // 2)
    output_init(&groups.distinct_key, 0)


cdef void groups_release(Groups* groups) noexcept nogil:
    arena_release(&groups.arena)
    output_release(&groups.distinct_key)
    table_release(&groups.by_key)
    table_release(&groups.distinct)


cdef size_t groups_size(const Groups* groups) noexcept nogil:
    cdef size_t bucket_count = groups.by_key.bucket_count + groups.distinct.bucket_count
    return groups.arena.taken_bytes + bucket_count * (sizeof(Bucket) + sizeof(Entry*) // 2)


# ---- aggregates

cdef bint rows_fold(Groups* groups, const Output* rows) noexcept nogil:
    cdef const Program* program = groups.program
    cdef const uint8_t* here = rows.data
    cdef const Input* input
    cdef Entry* group
    cdef RowHead head
    cdef Cell cell
    cdef uint32_t index
    cdef bint counts
    cdef const uint8_t* fetched_end = here
    while <size_t>(here - rows.data) < rows.size:
        if here >= fetched_end and groups.by_key.count > CACHED_GROUPS_MAX:
            fetched_end = groups_fetch(&groups.by_key, here, rows.data + rows.size)
        memcpy(&head, here, sizeof(RowHead))
        group = entry_for(&groups.by_key, &groups.arena, here + sizeof(RowHead), head.key_size, head.key_hash)
        if group == NULL:
            return False
        here += sizeof(RowHead) + head.key_size
        for index in range(program.input_count):
            input = &program.inputs[index]
            # In a field expression, what is not read from a list's item counts once for a document and a group.
            counts = head.list_slot == 0 or group.last_etag != head.etag or (input.slots >> head.list_slot) & 1
            while here[0] != <uint8_t>MISSING:
                here = cell_read(here, &cell)
                if counts and not cell_fold(groups, group, input.aggregates, &cell):
                    return False
            here += 1
        group.last_etag = head.etag
    return True


cdef const uint8_t* groups_fetch(const HashTable* table, const uint8_t* here, const uint8_t* end) noexcept nogil:
    """Fetch the groups of the next rows, so that their cache misses overlap. Return the end of those rows."""
    cdef const Bucket* buckets[ROWS_AHEAD]
    cdef const uint8_t* entry
    cdef RowHead head
    cdef int count = 0
    cdef int index
    while count < ROWS_AHEAD and here < end:
        memcpy(&head, here, sizeof(RowHead))
        buckets[count] = &table.buckets[head.key_hash & (table.bucket_count - 1)]
        prefetch(buckets[count])
        here += head.size
        count += 1
    for index in range(count):
        entry = <const uint8_t*>buckets[index].entry
        if entry != NULL:
            prefetch(entry)
            prefetch(entry + table.key_offset // 2)
            prefetch(entry + table.key_offset)
    return here


cdef inline bint cell_fold(Groups* groups, Entry* group, const Aggregate* aggregate, const Cell* cell) noexcept nogil:
    cdef State* state
    cdef bint has_memory = True
    while aggregate != NULL and has_memory:
        state = <State*>(group + 1) + aggregate.position
        if aggregate.function == COUNT_NUMBERS:
            state.cell.digits += is_numeric(cell)
        elif aggregate.function == SUM:
            has_memory = not is_numeric(cell) or sum_add(groups, state, cell)
        elif aggregate.function == DISTINCT:
            has_memory = distinct_add(groups, state, group.number, aggregate.position, cell[0])
        elif state.cell.kind == MISSING \
                or extremes_compare(groups, cell, &state.cell) == (1 if aggregate.function == MAXIMUM else -1):
            has_memory = state_keep(groups, state, cell)
        aggregate = aggregate.next
    return has_memory


cdef bint sum_add(Groups* groups, State* state, const Cell* number) noexcept nogil:
    cdef State* term = state
    cdef int tried_count = 0
    if number.kind == FLOAT or state.cell.kind == FLOAT:
        state.cell.real = real_of(&state.cell) + real_of(number)
        state.cell.kind = FLOAT
        groups.is_inexact |= not isfinite(state.cell.real)
        return True
    while term != NULL and tried_count < TERMS_TRIED_MAX:
        if number_add(&term.cell, number):
            return True
        term = term.more
        tried_count += 1
    groups.is_inexact |= groups.program.is_python
    term = <State*>arena_take(&groups.arena, sizeof(State), 8)
    if term != NULL:
        term[0] = state[0]
        state.cell = number[0]
        state.more = term
    return term != NULL


cdef int extremes_compare(Groups* groups, const Cell* first, const Cell* second) noexcept nogil:
    cdef int order = cells_compare(first, second)
    if order == 0 and first.kind == TIME and not groups.program.is_python:
        return texts_compare(first, second)
    if order != UNRELATED:
        return order
    if groups.program.is_python and first.kind <= FLOAT and second.kind <= FLOAT:
        groups.is_inexact |= not (is_exact_as_real(first) and is_exact_as_real(second))
        return (real_of(first) > real_of(second)) - (real_of(first) < real_of(second))
    return 1 if first.kind > second.kind else -1


cdef bint state_keep(Groups* groups, State* state, const Cell* cell) noexcept nogil:
    cdef uint8_t* text = <uint8_t*>state.cell.text
    if cell.kind >= TIME:
        if cell.size >= state.text_capacity:
            text = <uint8_t*>arena_take(&groups.arena, 2 * state.text_capacity + cell.size + 1, 1)
            if text == NULL:
                return False
            state.text_capacity = 2 * state.text_capacity + cell.size + 1
        memcpy(text, cell.text, cell.size)
    state.cell = cell[0]
    state.cell.text = text
    return True


cdef bint distinct_add(Groups* groups, State* state, uint32_t group, uint32_t aggregate, Cell cell) noexcept nogil:
    cdef Output* key = &groups.distinct_key
    cdef size_t count_before = groups.distinct.count
    if cell.kind == NUMBER:
        number_normalize(&cell)
    elif cell.kind == BOOLEAN and groups.program.is_python:  # In Python, True, 1 and 1.0 are one value.
        cell.kind = NUMBER
    elif cell.kind == FLOAT and cell.real == floor(cell.real) and fabs(cell.real) < REAL_POWERS[DIGITS_MAX - 1]:
        cell_set(&cell, NUMBER, <Wide>cell.real)
    output_clear(key)
    output_append(key, &group, sizeof(uint32_t))
    output_append(key, &aggregate, sizeof(uint32_t))
    cell_write(key, &cell)
    if key.failure != OK:
        return False
    cdef uint64_t hash = hash64(key.data, key.size, groups.program.seed)
    cdef Entry* entry = entry_for(&groups.distinct, &groups.arena, key.data, key.size, hash)
    state.cell.digits += groups.distinct.count - count_before
    return entry != NULL


# ---- as Python objects

cdef tuple group_tuple(const Groups* groups, const Entry* group):
    cdef const uint8_t* here = <const uint8_t*>group + groups.by_key.key_offset
    cdef const uint8_t* end = here + group.key_size
    cdef Cell cell
    cdef uint32_t index
    cdef list columns = []
    while here < end:
        here = cell_read(here, &cell)
        columns.append(cell_object(&cell))
    for index in range(groups.program.aggregate_count):
        columns.append(state_object(groups.program.aggregates[index].function, <const State*>(group + 1) + index))
    return tuple(columns)


cdef object state_object(Function function, const State* state):
    if function == MINIMUM or function == MAXIMUM or state.cell.kind == FLOAT:
        return cell_object(&state.cell)
    cdef Cell term
    cdef object total = None
    while state != NULL:
        term = state.cell
        term.kind = NUMBER
        total = cell_object(&term) if total is None else EXACT.add(total, cell_object(&term))
        state = state.more
    return total


cdef tuple distinct_tuple(const Entry* entry):
    cdef const uint32_t* numbers = <const uint32_t*>(entry + 1)
    cdef Cell cell
    cell_read(<const uint8_t*>(numbers + 2), &cell)
    return numbers[0], numbers[1], cell_object(&cell)
