"""Opens the trees of a map-reduce index, and finds, writes and drops the records of its groups.

- `reduce_keys` maps a key to the number of its group. An index of an older format lacks it, and uses the key's hash.
- `reduce_groups` maps a group to its record and its key.
- `reduce_rows` maps a group and a row number to a row that the map gave.
- `reduce_partials` holds the partial results of large groups (`groups.pyx`).
- `reduce_documents` lists the rows of each document. An index that only counts has `reduce_counted` instead.

A *chunk* is 256 consecutive row numbers of a group. `dirty_note` records the chunks that have to be reduced again.
pynori/indexes/FORMAT.md describes the bytes, and the invariants that the error messages name.
"""

from libc.stdlib cimport realloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_NOT_FOUND, E_NO_MEMORY, OK, error_set, hash128, load64_be, output_append, output_init,
    output_release, store64, store64_be,
)
from pynori_core.trees cimport (
    INLINE_SIZE_MAX, Cursor, Tree, Value, cursor_init, cursor_last, finger_delete, finger_get, finger_init, finger_put,
    finger_reserve, tree_create, tree_open,
)

cdef enum:
    DIRTY_FIRST = 256
    CHUNK = 256                    # 1 << CHUNK_SHIFT
    CHUNK_OF_CHUNKS = 65536
    ROW_KEY_SIZE = 24              # group, number


# ---- trees

cdef int documents_open(Txn* txn, ReduceState* state) noexcept nogil:
    """An index keeps the kind of tree that it began with; `only_counts` chooses that of a new one."""
    cdef Tree* documents = &state.trees.documents
    cdef int code = tree_open(txn, b"reduce_counted", 14, documents)
    if code == E_NOT_FOUND and state.only_counts and tree_open(txn, b"reduce_documents", 16, documents) == E_NOT_FOUND:
        code = tree_create(txn, b"reduce_counted", 14, 0, documents)
    state.only_counts = code == OK
    return tree_create(txn, b"reduce_documents", 16, 0, documents) if code == E_NOT_FOUND else code


cdef int reduce_open(Txn* txn, ReduceState* state) noexcept nogil:
    cdef ReduceTrees* trees = &state.trees
    cdef Cursor last
    cdef int code = (documents_open(txn, state)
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
    """Find a key's group. An unknown key gets the next number, which `add` makes permanent: a row must follow."""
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
    """Write a group's record. `key` must not point into the tree. NULL keeps the key of an inline record."""
    cdef uint8_t* place = finger_reserve(&state.groups, group, GROUP_SIZE, sizeof(GroupRecord) + key_size)
    if place == NULL:
        return state.trees.txn.error.code
    memcpy(place, record, sizeof(GroupRecord))
    if key != NULL:
        memcpy(place + sizeof(GroupRecord), key, key_size)
    return OK


cdef int group_update(ReduceState* state, const uint8_t* group, const GroupRecord* record,
                      const Value* key) noexcept nogil:
    """Rewrite a record with the key from `group_read`. A long key is copied first, as its pages are replaced."""
    cdef Output copy
    cdef int code
    if GROUP_SIZE + sizeof(GroupRecord) + key.size <= INLINE_SIZE_MAX:
        return group_write(state, group, record, NULL, key.size)
    output_init(&copy, 0)
    output_append(&copy, key.data, key.size)
    code = group_write(state, group, record, copy.data, copy.size) if copy.failure == OK else reduce_no_memory(state)
    output_release(&copy)
    return code


cdef int key_drop(ReduceState* state, const uint8_t* key, size_t key_size) noexcept nogil:
    """Remove the key of a deleted group from `reduce_keys`."""
    cdef uint8_t listed[KEY_LISTED_ROOM]
    cdef int code = finger_delete(&state.keys, listed, key_listed(key, key_size, listed)) if state.next_group else OK
    return reduce_corrupt(state, b"X12 violated: no key leads to a group") if code == E_NOT_FOUND else code
