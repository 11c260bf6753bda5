"""Find the groups of keys, and replace the rows that a document gives."""

from libc.stdlib cimport qsort, realloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_NOT_FOUND, E_NO_MEMORY, OK, error_set, hash128, load64_be, output_append, output_clear, output_init,
    output_release, output_reserve, store64, store64_be,
)
from pynori_core.trees cimport (
    INLINE_SIZE_MAX, Cursor, Value, cursor_init, cursor_last, finger_get, finger_init, finger_put, finger_reserve,
    tree_create, tree_delete, tree_open,
)

cdef enum:
    DIRTY_FIRST = 256
    CHUNK = 256                    # 1 << CHUNK_SHIFT
    CHUNK_OF_CHUNKS = 65536
    ROW_KEY_SIZE = 24              # group, number


# ---- trees

cdef int reduce_open(Txn* txn, ReduceState* state) noexcept nogil:
    cdef ReduceTrees* trees = &state.trees
    cdef Cursor last
    cdef int code = (tree_create(txn, b"reduce_documents", 16, 0, &trees.documents)
                     or tree_create(txn, b"reduce_rows", 11, 0, &trees.rows)
                     or tree_create(txn, b"reduce_groups", 13, 0, &trees.groups)
                     or tree_create(txn, b"reduce_partials", 15, 0, &trees.partials))
    trees.txn = txn
    finger_init(&state.documents, &trees.documents)
    finger_init(&state.rows, &trees.rows)
    finger_init(&state.groups, &trees.groups)
    finger_init(&state.keys, &trees.keys)
    cursor_init(&last, &trees.groups)
    code = code or cursor_last(&last)
    if code == E_NOT_FOUND:
        state.next_group = 1
        return tree_create(txn, b"reduce_keys", 11, 0, &trees.keys)
    code = code or tree_open(txn, b"reduce_keys", 11, &trees.keys)
    if code == OK and last.key_size != GROUP_SIZE:
        return reduce_corrupt(state, b"X12 violated: a group has no number")
    state.next_group = load64_be(last.key) + 1 if code == OK else 0
    return OK if code == E_NOT_FOUND else code


cdef int reduce_corrupt(ReduceState* state, const char* what) noexcept nogil:
    error_set(&state.trees.txn.error, E_CORRUPT, b"index: %s", what)
    return E_CORRUPT


cdef int reduce_no_memory(ReduceState* state) noexcept nogil:
    error_set(&state.trees.txn.error, E_NO_MEMORY, b"no memory for the rows of a map-reduce index")
    return E_NO_MEMORY


cdef inline void row_key(uint8_t* key, const uint8_t* group, uint64_t row) noexcept nogil:
    memcpy(key, group, GROUP_SIZE)
    store64_be(key + GROUP_SIZE, row)


cdef bint grow(void** memory, size_t* capacity, size_t item_size) noexcept nogil:
    cdef size_t wanted = capacity[0] * 2 if capacity[0] else <size_t>DIRTY_FIRST
    cdef void* grown = realloc(memory[0], wanted * item_size)
    if grown == NULL:
        return False
    memory[0] = grown
    capacity[0] = wanted
    return True


cdef int dirty_note(ReduceState* state, const uint8_t* group, uint64_t row) noexcept nogil:
    """Note the chunk of a row. Most repetitions are dropped here, the others when the chunks are sorted."""
    cdef uint32_t* recent = &state.recent[load64_be(group) % RECENT_CHUNKS]
    cdef DirtyChunk dirty
    memcpy(dirty.group, group, GROUP_SIZE)
    store64_be(dirty.chunk, row >> CHUNK_SHIFT)
    if recent[0] < state.dirty_count and memcmp(&state.dirty[recent[0]], &dirty, sizeof(dirty)) == 0:
        return OK
    if state.dirty_count == state.dirty_capacity:
        if not grow(<void**>&state.dirty, &state.dirty_capacity, sizeof(DirtyChunk)):
            return reduce_no_memory(state)
    recent[0] = <uint32_t>state.dirty_count
    state.dirty[state.dirty_count] = dirty
    state.dirty_count += 1
    return OK


# ---- groups

cdef void key_hash(const uint8_t* key, size_t size, uint8_t* out) noexcept nogil:
    cdef uint64_t low = 0
    cdef uint64_t high = 0
    hash128(key, size, 0, &low, &high)
    store64(out, low)
    store64(out + 8, high)


cdef size_t key_listed(const uint8_t* key, size_t size, uint8_t* out) noexcept nogil:
    if size <= KEY_LISTED_SIZE_MAX:
        memcpy(out, key, size)
        return size
    memcpy(out, key, KEY_LISTED_SIZE_MAX)
    key_hash(key, size, out + KEY_LISTED_SIZE_MAX)
    return KEY_LISTED_ROOM


cdef int group_of(ReduceState* state, const uint8_t* key, size_t size, bint add, uint8_t* group) noexcept nogil:
    """The group of a key. An unknown key gets the next number; `add` gives it that for good, and a row must follow."""
    cdef uint8_t listed[KEY_LISTED_ROOM]
    cdef Value value
    cdef int code
    if state.next_group == 0:
        key_hash(key, size, group)
        return OK
    memset(group, 0, GROUP_SIZE)
    size = key_listed(key, size, listed)
    code = finger_get(&state.keys, listed, size, &value)
    if code == E_NOT_FOUND:
        store64_be(group, state.next_group)
        state.next_group += add
        return finger_put(&state.keys, listed, size, group, GROUP_NUMBER_SIZE) if add else OK
    if code == OK and value.size != GROUP_NUMBER_SIZE:
        return reduce_corrupt(state, b"X12 violated: a key leads to no group")
    if code == OK:
        memcpy(group, value.data, GROUP_NUMBER_SIZE)
    return code


cdef int group_read(ReduceState* state, const uint8_t* group, GroupRecord* record, Value* key) noexcept nogil:
    """E_NOT_FOUND: there is no such group."""
    cdef int code = finger_get(&state.groups, group, GROUP_SIZE, key)
    if code != OK:
        return code
    if key.size <= sizeof(GroupRecord):
        return reduce_corrupt(state, b"X12 violated: the record of a group is too short")
    memcpy(record, key.data, sizeof(GroupRecord))
    key.data += sizeof(GroupRecord)
    key.size -= sizeof(GroupRecord)
    return OK


cdef int group_write(ReduceState* state, const uint8_t* group, const GroupRecord* record, const uint8_t* key,
                     size_t key_size) noexcept nogil:
    """`key` does not lie in the tree; NULL keeps that of an inline record."""
    cdef uint8_t* place = finger_reserve(&state.groups, group, GROUP_SIZE, sizeof(GroupRecord) + key_size)
    if place == NULL:
        return state.trees.txn.error.code
    memcpy(place, record, sizeof(GroupRecord))
    if key != NULL:
        memcpy(place + sizeof(GroupRecord), key, key_size)
    return OK


cdef int group_update(ReduceState* state, const uint8_t* group, const GroupRecord* record,
                      const Value* key) noexcept nogil:
    """`key` is as group_read gave it. A long one lies in pages of its own, which are not changed in place."""
    cdef Output copy
    cdef int code
    if GROUP_SIZE + sizeof(GroupRecord) + key.size <= INLINE_SIZE_MAX:
        return group_write(state, group, record, NULL, key.size)
    output_init(&copy, 0)
    output_append(&copy, key.data, key.size)
    code = group_write(state, group, record, copy.data, copy.size) if copy.failure == OK else reduce_no_memory(state)
    output_release(&copy)
    return code


cdef int group_drop(ReduceState* state, const uint8_t* group, const uint8_t* key, size_t key_size) noexcept nogil:
    cdef uint8_t listed[KEY_LISTED_ROOM]
    cdef int code = tree_delete(&state.trees.groups, group, GROUP_SIZE)
    if code == OK and state.next_group:
        code = tree_delete(&state.trees.keys, listed, key_listed(key, key_size, listed))
    return reduce_corrupt(state, b"X12 violated: no key leads to a group") if code == E_NOT_FOUND else code


# ---- the rows of a document

cdef void mapped_begin(ReduceState* state) noexcept nogil:
    state.mapped_count = 0
    output_clear(&state.bytes)


cdef int mapped_push(ReduceState* state, size_t key_size, size_t row_size) noexcept nogil:
    """A row whose key and bytes were appended to state.bytes, in this order."""
    cdef MappedRow* mapped
    if state.bytes.failure != OK:
        return reduce_no_memory(state)
    if state.mapped_count == state.mapped_capacity:
        if state.mapped_count >= REDUCE_ROWS_MAX or not grow(
                <void**>&state.mapped, &state.mapped_capacity, sizeof(MappedRow)):
            return reduce_no_memory(state)
    mapped = &state.mapped[state.mapped_count]
    mapped.key = <const uint8_t*>(state.bytes.size - row_size - key_size)
    mapped.row = <const uint8_t*>(state.bytes.size - row_size)
    mapped.key_size = <uint32_t>key_size
    mapped.row_size = <uint32_t>row_size
    mapped.order = <uint32_t>state.mapped_count
    state.mapped_count += 1
    return OK


cdef int mapped_compare(const void* left, const void* right) noexcept nogil:
    cdef int order = memcmp((<const MappedRow*>left).group, (<const MappedRow*>right).group, GROUP_SIZE)
    if order:
        return order
    return <int>((<const MappedRow*>left).order > (<const MappedRow*>right).order) * 2 - 1


cdef int mapped_sort(ReduceState* state) noexcept nogil:
    cdef MappedRow* mapped
    cdef size_t index
    cdef int code
    for index in range(state.mapped_count):
        mapped = &state.mapped[index]
        mapped.key = state.bytes.data + <size_t>mapped.key
        mapped.row = state.bytes.data + <size_t>mapped.row
        code = group_of(state, mapped.key, mapped.key_size, True, mapped.group)
        if code != OK:
            return code
    if state.mapped_count > 1:
        qsort(state.mapped, state.mapped_count, sizeof(MappedRow), mapped_compare)
    return OK


cdef int document_apply(ReduceState* state, const uint8_t* key, size_t key_size, bint* changed) noexcept nogil:
    """Make the rows that a document gives those in state.mapped. Rows that stay in their group keep their numbers."""
    cdef Value value
    cdef RowReference* old
    cdef size_t old_count = 0
    cdef size_t i = 0
    cdef size_t j = 0
    cdef size_t old_end, new_end
    cdef const uint8_t* group
    cdef int code = finger_get(&state.documents, key, key_size, &value)
    changed[0] = False
    output_clear(&state.spare)
    if code == OK:
        if value.size % sizeof(RowReference):
            return reduce_corrupt(state, b"X11 violated: the rows of a document are no list")
        output_append(&state.spare, value.data, value.size)
        old_count = <size_t>value.size // sizeof(RowReference)
    elif code != E_NOT_FOUND:
        return code
    code = mapped_sort(state)
    if code != OK:
        return code
    # The new references follow the old ones in `spare`: as many as there are rows.
    if not output_reserve(&state.spare, state.mapped_count * sizeof(RowReference) + 1):
        return reduce_no_memory(state)
    old = <RowReference*>state.spare.data
    while i < old_count or j < state.mapped_count:
        if j == state.mapped_count or (
                i < old_count and memcmp(old[i].group, state.mapped[j].group, GROUP_SIZE) <= 0):
            group = old[i].group
        else:
            group = state.mapped[j].group
        old_end = i
        while old_end < old_count and memcmp(old[old_end].group, group, GROUP_SIZE) == 0:
            old_end += 1
        new_end = j
        while new_end < state.mapped_count and memcmp(state.mapped[new_end].group, group, GROUP_SIZE) == 0:
            new_end += 1
        code = group_apply(state, group, old + i, old_end - i, state.mapped + j, new_end - j, changed)
        if code != OK:
            return code
        i = old_end
        j = new_end
    if not changed[0]:
        return OK
    if state.mapped_count == 0:
        return tree_delete(&state.trees.documents, key, key_size)
    return finger_put(&state.documents, key, key_size, old + old_count, state.mapped_count * sizeof(RowReference))


cdef int group_apply(ReduceState* state, const uint8_t* group, const RowReference* old, size_t old_count,
                     const MappedRow* new, size_t new_count, bint* changed) noexcept nogil:
    """The same for one group; appends the references to state.spare, which has the room."""
    cdef uint8_t key[ROW_KEY_SIZE]
    cdef GroupRecord record
    cdef GroupRecord before
    cdef Value value, group_key
    cdef uint64_t row
    cdef size_t index
    cdef int code = group_read(state, group, &record, &group_key)
    cdef bint known = code == OK
    if not known:
        if code != E_NOT_FOUND:
            return code
        if old_count:
            return reduce_corrupt(state, b"X11 violated: a document has a row in a group that is not there")
        memset(&record, 0, sizeof(GroupRecord))
    before = record
    for index in range(old_count if old_count > new_count else new_count):
        if index < old_count:
            row = old[index].row
        else:
            row = record.next_row
            record.next_row += 1
        row_key(key, group, row)
        if index >= new_count:
            code = tree_delete(&state.trees.rows, key, sizeof(key))
            record.rows -= 1
        else:
            output_append(&state.spare, group, GROUP_SIZE)
            output_append(&state.spare, &row, 8)
            if index < old_count:
                code = finger_get(&state.rows, key, sizeof(key), &value)
                if code == OK and value.size == new[index].row_size and memcmp(
                        value.data, new[index].row, new[index].row_size) == 0:
                    continue
            else:
                record.rows += 1
                code = OK
            if code == OK:
                code = finger_put(&state.rows, key, sizeof(key), new[index].row, new[index].row_size)
        if code == E_NOT_FOUND:
            return reduce_corrupt(state, b"X11 violated: a row of a document is not there")
        changed[0] = True
        if code == OK:
            code = dirty_note(state, group, row)
        # When a group outgrows a chunk, or a chunk of chunks, what was final until then becomes a partial result.
        if code == OK and index >= old_count and (row == CHUNK or row == CHUNK_OF_CHUNKS):
            code = dirty_note(state, group, 0)
        if code != OK:
            return code
    if memcmp(&before, &record, sizeof(GroupRecord)) == 0:
        return OK
    if known:
        return group_update(state, group, &record, &group_key)
    return group_write(state, group, &record, new.key, new.key_size)
