"""Collects the rows that the map gives for documents, and stores them in place of their previous rows.

Rows are first *gathered* in memory for many documents. `mapped_apply` then finds the group of each row, matches the
rows with the document's old ones, writes the differences, and notes the dirty chunks for `groups.pyx`. Each tree is
visited in key order, and each group is read and written once for all gathered documents.

A row that stays in its group keeps its number. A new row has the number UINT64_MAX until its group assigns one, in
the order in which the documents came. A row that *leaves* its group is represented by a `MappedRow` without a key.

An index that only counts stores no rows. It keeps the groups of each document, and a count in each group.
"""

from libc.stdint cimport UINT64_MAX
from libc.stdlib cimport free, malloc, qsort
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport E_NOT_FOUND, E_NO_MEMORY, OK, load64_be, output_clear, output_reserve, store64_be
from pynori_core.documents cimport ID_KEY_SIZE_MAX, identifier_key
from pynori_core.index cimport SortItem, sort_bytes, sorted_same
from pynori_core.trees cimport Value, finger_delete, finger_get, finger_put, finger_reserve

cdef enum:
    GATHERED_COUNT_MAX = 16384         # documents or rows; more would leave the processor's cache
    GATHERED_BYTES_MAX = 4194304


# ---- gathering

cdef void mapped_clear(ReduceState* state) noexcept nogil:
    state.gathered_count = state.mapped_count = state.first_row = state.first_byte = 0
    output_clear(&state.bytes)


cdef inline MappedRow* mapped_add(ReduceState* state) noexcept nogil:
    if state.mapped_count == state.mapped_capacity:
        if not grow(<void**>&state.mapped, &state.mapped_capacity, sizeof(MappedRow)):
            return NULL
    state.mapped_count += 1
    return &state.mapped[state.mapped_count - 1]


cdef int mapped_push(ReduceState* state, size_t key_size, size_t row_size) noexcept nogil:
    cdef MappedRow* row = mapped_add(state)
    if row == NULL or state.bytes.failure != OK:
        return reduce_no_memory(state)
    store64_be(row.number, UINT64_MAX)
    row.offset = state.bytes.size - row_size - key_size
    row.key_size = <uint32_t>key_size
    row.row_size = <uint32_t>row_size
    return OK


cdef void mapped_drop(ReduceState* state) noexcept nogil:
    """Discard the rows that the current document has given so far."""
    state.mapped_count = state.first_row
    state.bytes.size = state.first_byte


cdef int mapped_document(ReduceState* state, const uint8_t* id, size_t size) noexcept nogil:
    """End a document: it gives the rows that were pushed since the one before."""
    cdef MappedDocument* document
    if not output_reserve(&state.bytes, ID_KEY_SIZE_MAX) or (
            state.gathered_count == state.gathered_capacity
            and not grow(<void**>&state.gathered, &state.gathered_capacity, sizeof(MappedDocument))):
        return reduce_no_memory(state)
    document = &state.gathered[state.gathered_count]
    document.offset = state.bytes.size
    document.key_size = <uint32_t>identifier_key(id, size, state.bytes.data + state.bytes.size)
    document.first = <uint32_t>state.first_row
    document.count = <uint32_t>(state.mapped_count - state.first_row)
    state.gathered_count += 1
    state.bytes.size += document.key_size
    state.first_row, state.first_byte = state.mapped_count, state.bytes.size
    return OK


cdef inline bint mapped_is_full(const ReduceState* state) noexcept nogil:
    return max(state.gathered_count, state.mapped_count) >= GATHERED_COUNT_MAX or state.bytes.size >= GATHERED_BYTES_MAX


# ---- into the trees

cdef int mapped_apply(ReduceState* state, bint* changed, uint64_t* emptied) noexcept nogil:
    """Write what was gathered. Sets `changed` if a row changes; `emptied` counts documents that lose all rows."""
    cdef SortItem* by_id = <SortItem*>malloc(state.gathered_count * sizeof(SortItem) + 1)
    cdef const MappedDocument* document
    cdef size_t index
    cdef int code
    if by_id == NULL:
        return reduce_no_memory(state)
    for index in range(state.gathered_count):
        document = &state.gathered[index]
        by_id[index] = SortItem(0, state.bytes.data + document.offset, document.key_size, <uint32_t>index)
    code = sort_bytes(by_id, state.gathered_count, 0) or groups_find(state)
    if state.only_counts:
        for index in range(state.gathered_count):
            code = code or counted_document(state, &by_id[index], emptied)
        code = code or groups_apply(state, changed)
    else:
        for index in range(state.gathered_count):
            code = code or document_match(state, &by_id[index])
        code = code or groups_apply(state, changed)
        for index in range(state.gathered_count):
            code = code or document_write(state, &by_id[index], emptied)
    free(by_id)
    mapped_clear(state)
    return reduce_no_memory(state) if code == E_NO_MEMORY else code


cdef SortItem* rows_sort(ReduceState* state, bint by_key) noexcept nogil:
    """The mapped rows by their keys, or else by group and number, in state.spare. NULL: no memory."""
    cdef uint32_t size = <uint32_t>GROUP_NUMBER_SIZE if state.only_counts else <uint32_t>ROW_KEY_SIZE
    cdef const MappedRow* row
    cdef SortItem* items
    cdef size_t index
    output_clear(&state.spare)
    if not output_reserve(&state.spare, state.mapped_count * sizeof(SortItem) + 1):
        return NULL
    items = <SortItem*>state.spare.data
    for index in range(state.mapped_count):
        row = &state.mapped[index]
        items[index].data = state.bytes.data + row.offset if by_key else <uint8_t*>row
        items[index].size = row.key_size if by_key else size
        items[index].index = <uint32_t>index
    return items if sort_bytes(items, state.mapped_count, 0) == OK else NULL


cdef int groups_find(ReduceState* state) noexcept nogil:
    """Give each mapped row the group of its key."""
    cdef const SortItem* rows = rows_sort(state, True)
    cdef uint8_t group[GROUP_SIZE]
    cdef size_t index
    cdef int code
    if rows == NULL:
        return E_NO_MEMORY
    for index in range(state.mapped_count):
        if index == 0 or not sorted_same(&rows[index - 1], &rows[index]):
            code = group_of(state, rows[index].data, rows[index].size, True, group)
            if code != OK:
                return code
        memcpy(state.mapped[rows[index].index].group, group, GROUP_SIZE)
    return OK


cdef int mapped_compare(const void* left, const void* right) noexcept nogil:
    cdef int order = memcmp((<const MappedRow*>left).group, (<const MappedRow*>right).group, GROUP_SIZE)
    return order or <int>((<const MappedRow*>left).offset > (<const MappedRow*>right).offset) * 2 - 1


cdef int document_match(ReduceState* state, const SortItem* id) noexcept nogil:
    """Hand the numbers of a document's old rows to its new ones in the same groups, and add those that leave."""
    cdef MappedDocument* document = &state.gathered[id.index]
    cdef size_t place = document.first
    cdef size_t end = place + document.count
    cdef const RowReference* old
    cdef MappedRow* row
    cdef Value value
    cdef size_t index, old_count
    cdef int code = finger_get(&state.documents, id.data, id.size, &value)
    if code != OK and code != E_NOT_FOUND:
        return code
    if code == OK and value.size % sizeof(RowReference):
        return reduce_corrupt(state, b"X11 violated: the rows of a document are not a list")
    if document.count > 1:
        qsort(state.mapped + place, document.count, sizeof(MappedRow), mapped_compare)
    old = <const RowReference*>value.data
    old_count = <size_t>value.size // sizeof(RowReference) if code == OK else 0
    document.moves = old_count != document.count
    for index in range(old_count):
        while place < end and memcmp(state.mapped[place].group, old[index].group, GROUP_SIZE) < 0:
            place += 1
        if place < end and memcmp(state.mapped[place].group, old[index].group, GROUP_SIZE) == 0:
            row = &state.mapped[place]
            place += 1
        else:
            row = mapped_add(state)
            if row == NULL:
                return E_NO_MEMORY
            memset(row, 0, sizeof(MappedRow))
            memcpy(row.group, old[index].group, GROUP_SIZE)
            document.moves = True
        store64_be(row.number, old[index].row)
    return OK


cdef int counted_document(ReduceState* state, const SortItem* id, uint64_t* emptied) noexcept nogil:
    """Write the groups of a document whose rows are only counted. Its old rows either all stay or all leave."""
    cdef const MappedDocument* document = &state.gathered[id.index]
    cdef size_t size = document.count * GROUP_NUMBER_SIZE
    cdef uint8_t* numbers
    cdef Value old
    cdef size_t index
    cdef int code = finger_get(&state.documents, id.data, id.size, &old)
    if code == E_NOT_FOUND:
        old.size = 0
    elif code != OK:
        return code
    if document.count > 1:
        qsort(state.mapped + document.first, document.count, sizeof(MappedRow), mapped_compare)
    if old.size == size and counted_stay(state.mapped + document.first, &old):
        return OK
    code = counted_leave(state, &old)
    if code != OK or size == 0:
        emptied[0] += code == OK
        return code or finger_delete(&state.documents, id.data, id.size)
    numbers = finger_reserve(&state.documents, id.data, id.size, size)
    if numbers == NULL:
        return state.trees.txn.error.code
    for index in range(document.count):
        memcpy(numbers + index * GROUP_NUMBER_SIZE, state.mapped[document.first + index].group, GROUP_NUMBER_SIZE)
    return OK


cdef bint counted_stay(MappedRow* rows, const Value* old) noexcept nogil:
    """Whether the rows are in the old groups. If so, they get a number, which marks them as counted."""
    cdef size_t index
    for index in range(old.size // GROUP_NUMBER_SIZE):
        if memcmp(rows[index].group, old.data + index * GROUP_NUMBER_SIZE, GROUP_NUMBER_SIZE) != 0:
            return False
    for index in range(old.size // GROUP_NUMBER_SIZE):
        store64_be(rows[index].number, 0)
    return True


cdef int counted_leave(ReduceState* state, const Value* old) noexcept nogil:
    cdef MappedRow* row
    cdef size_t index
    if old.size % GROUP_NUMBER_SIZE:
        return reduce_corrupt(state, b"X16 violated: the groups of a document are not a list")
    for index in range(old.size // GROUP_NUMBER_SIZE):
        row = mapped_add(state)
        if row == NULL:
            return E_NO_MEMORY
        memset(row, 0, sizeof(MappedRow))
        memcpy(row.group, old.data + index * GROUP_NUMBER_SIZE, GROUP_NUMBER_SIZE)
    return OK


cdef int groups_apply(ReduceState* state, bint* changed) noexcept nogil:
    cdef const SortItem* rows = rows_sort(state, False)
    cdef size_t start = 0
    cdef size_t index
    cdef int code = OK if rows != NULL else E_NO_MEMORY
    for index in range(1, state.mapped_count + 1):
        if code == OK and (index == state.mapped_count or memcmp(rows[index].data, rows[start].data, GROUP_SIZE) != 0):
            code = group_apply(state, rows + start, index - start, changed)
            start = index
    return code


cdef int group_apply(ReduceState* state, const SortItem* rows, size_t count, bint* changed) noexcept nogil:
    """Write the mapped rows of one group, and its record."""
    cdef const MappedRow* first = &state.mapped[rows.index]
    cdef GroupRecord record, before
    cdef MappedRow* row
    cdef Value key
    cdef size_t index
    cdef int code = group_read(state, first.group, &record, &key)
    cdef bint known = code == OK
    if not known:
        if code != E_NOT_FOUND:
            return code
        if load64_be(first.number) != UINT64_MAX:
            return reduce_corrupt(state, b"X11 violated: a document has a row in a group that is missing")
        memset(&record, 0, sizeof(GroupRecord))
    before = record
    for index in range(count):
        row = &state.mapped[rows[index].index]
        code = counted_row(row, &record) if state.only_counts else row_apply(state, row, &record, changed)
        if code == E_NOT_FOUND:
            return reduce_corrupt(state, b"X11 violated: a row of a document is missing")
        if code != OK:
            return code
    if state.only_counts and record.rows != before.rows:
        changed[0] = True
        code = dirty_note(state, first.group, 0)
        if code != OK:
            return code
    if not known:
        return group_write(state, first.group, &record, state.bytes.data + first.offset, first.key_size)
    return group_update(state, first.group, &record, &key) if memcmp(&before, &record, sizeof(GroupRecord)) else OK


cdef inline int counted_row(const MappedRow* row, GroupRecord* record) noexcept nogil:
    if row.key_size:
        record.rows += load64_be(row.number) == UINT64_MAX
    elif record.rows:
        record.rows -= 1
    else:
        return E_NOT_FOUND
    return OK


cdef inline int row_apply(ReduceState* state, MappedRow* row, GroupRecord* record, bint* changed) noexcept nogil:
    cdef const uint8_t* data = state.bytes.data + row.offset + row.key_size
    cdef uint64_t number = load64_be(row.number)
    cdef Value old
    cdef int code = OK
    if row.key_size == 0:
        record.rows -= 1
        code = finger_delete(&state.rows, row, ROW_KEY_SIZE)
    elif number == UINT64_MAX:
        number = record.next_row
        store64_be(row.number, number)
        record.next_row += 1
        record.rows += 1
        # When a group outgrows a chunk, or a chunk of chunks, what was final until then becomes a partial result.
        if number == CHUNK or number == CHUNK_OF_CHUNKS:
            code = dirty_note(state, row.group, 0)
    else:
        code = finger_get(&state.rows, row, ROW_KEY_SIZE, &old)
        if code == OK and old.size == row.row_size and memcmp(old.data, data, old.size) == 0:
            return OK
    if code == OK and row.key_size:
        code = finger_put(&state.rows, row, ROW_KEY_SIZE, data, row.row_size)
    changed[0] = True
    return code or dirty_note(state, row.group, number)


cdef int document_write(ReduceState* state, const SortItem* id, uint64_t* emptied) noexcept nogil:
    cdef const MappedDocument* document = &state.gathered[id.index]
    cdef RowReference* references
    cdef uint32_t index
    if not document.moves:
        return OK
    if document.count == 0:
        emptied[0] += 1
        return finger_delete(&state.documents, id.data, id.size)
    references = <RowReference*>finger_reserve(&state.documents, id.data, id.size,
                                               document.count * sizeof(RowReference))
    if references == NULL:
        return state.trees.txn.error.code
    for index in range(document.count):
        memcpy(references[index].group, state.mapped[document.first + index].group, GROUP_SIZE)
        references[index].row = load64_be(state.mapped[document.first + index].number)
    return OK
