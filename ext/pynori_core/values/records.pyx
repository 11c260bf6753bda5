"""The records that say which value indexes a collection has, and in which state each is.

They come first in the tree of the entries, under the number 0. A number is never given to a second index.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport E_NOT_FOUND, OK, Output, load32, output_append, output_clear, store32_be
from pynori_core.documents cimport (
    COLLECTION_NAME_SIZE_MAX, ID_KEY_SIZE_MAX, CollectionRecord, DocumentSnapshot, DocumentTables, Snapshot, Text,
    collection_read, identifier_key, snapshot_exception, snapshot_view, timestamp_now,
)
from pynori_core.storage cimport Txn
from pynori_core.trees cimport (
    KEY_SIZE_MAX, PUT_UPSERT, Cursor, Tree, Value, cursor_init, cursor_next, cursor_seek, cursor_value, tree_corrupt,
    tree_create, tree_delete, tree_get, tree_open, tree_put,
)

cdef enum:
    TREE_NAME_SIZE = 8
    COUNTER_KEY_SIZE = 4               # The number 0 alone is the key of the last number that was given.

cdef packed struct RecordKey:          # part of the format
    uint32_t zero
    uint8_t collection_key_size[2]     # big endian
    uint8_t rest[ID_KEY_SIZE_MAX + 4]  # the key of the collection, and the number of the index

cdef const char* TREE_NAME = b"values.1"
cdef uint64_t TICKS_PER_HOUR = 36000000000
cdef size_t RECORD_KEY_HEAD_SIZE = COUNTER_KEY_SIZE + sizeof(uint16_t)


cdef uint32_t present_hour() noexcept nogil:
    return <uint32_t>(timestamp_now() // TICKS_PER_HOUR)


cdef int values_open(Txn* txn, Tree* tree) noexcept nogil:
    return tree_open(txn, TREE_NAME, TREE_NAME_SIZE, tree)


cdef int values_create(Txn* txn, Tree* tree) noexcept nogil:
    return tree_create(txn, TREE_NAME, TREE_NAME_SIZE, 0, tree)


cdef int collection_key_read(DocumentTables* tables, uint32_t collection, uint8_t* key, size_t* size) noexcept nogil:
    cdef CollectionRecord record
    cdef Text name
    cdef int code = collection_read(tables, collection, &record, &name.data, &name.size)
    if code == OK:
        size[0] = identifier_key(name.data, min(name.size, <size_t>COLLECTION_NAME_SIZE_MAX), key)
    return code


cdef size_t record_key_write(RecordKey* key, Text collection_key, uint32_t number) noexcept nogil:
    """Return its size. With the number 0, it is the beginning of the keys of all records of the collection."""
    cdef size_t size = min(collection_key.size, <size_t>ID_KEY_SIZE_MAX)
    key.zero = 0
    key.collection_key_size[0] = <uint8_t>(size >> 8)
    key.collection_key_size[1] = <uint8_t>size
    if size:
        memcpy(key.rest, collection_key.data, size)
    store32_be(key.rest + size, number)
    return RECORD_KEY_HEAD_SIZE + size + (sizeof(uint32_t) if number else 0)


cdef int records_first(RecordWalk* walk, Tree* tree, Text collection_key) noexcept nogil:
    cdef RecordKey key
    cdef size_t size = record_key_write(&key, collection_key, 0)
    cursor_init(&walk.cursor, tree)
    return record_arrive(walk, collection_key, cursor_seek(&walk.cursor, &key, size))


cdef int records_next(RecordWalk* walk, Text collection_key) noexcept nogil:
    return record_arrive(walk, collection_key, cursor_next(&walk.cursor))


cdef int record_arrive(RecordWalk* walk, Text collection_key, int code) noexcept nogil:
    """Read the record at which a step with this code has left the cursor."""
    cdef RecordKey key
    cdef Value value
    cdef size_t size = record_key_write(&key, collection_key, 0)
    code = stay_within(code, &walk.cursor, <const uint8_t*>&key, size if collection_key.size else COUNTER_KEY_SIZE)
    code = code or cursor_value(&walk.cursor, &value)
    if code != OK:
        return code
    walk.record = <const IndexRecord*>value.data
    if (walk.cursor.key_size <= RECORD_KEY_HEAD_SIZE + sizeof(uint32_t) or walk.cursor.key_size > sizeof(RecordKey)
            or value.size < sizeof(IndexRecord) or walk.record.size != value.size or walk.record.number == 0
            or not are_columns_sound(columns_of(walk.record))):
        return tree_corrupt(walk.cursor.tree, value.page, b"a malformed record of a value index")
    walk.collection_key = Text(walk.cursor.key + RECORD_KEY_HEAD_SIZE,
                               walk.cursor.key_size - RECORD_KEY_HEAD_SIZE - sizeof(uint32_t))
    return OK


cdef int record_read(Tree* tree, Text collection_key, uint32_t number, uint64_t rule_id, Output* record) noexcept nogil:
    cdef RecordWalk walk
    cdef int code = records_first(&walk, tree, collection_key)
    while code == OK:
        if walk.record.number == number or (
                number == 0 and walk.record.rule_id == rule_id and walk.record.state != INDEX_DROPPING):
            output_clear(record)
            output_append(record, walk.record, walk.record.size)
            return record.failure
        code = records_next(&walk, collection_key)
    return code


cdef int record_write(Tree* tree, Text collection_key, const IndexRecord* record) noexcept nogil:
    cdef RecordKey key
    cdef size_t size = record_key_write(&key, collection_key, record.number)
    return tree_put(tree, &key, size, record, record.size, PUT_UPSERT)


cdef int index_define(Tree* tree, Text collection_key, Text columns, uint64_t rule_id, Output* record) noexcept nogil:
    cdef uint32_t zero = 0
    cdef Value last
    cdef int code = tree_get(tree, &zero, COUNTER_KEY_SIZE, &last)
    if code != OK and code != E_NOT_FOUND:
        return code
    cdef uint32_t number = load32(last.data) + 1 if code == OK and last.size == sizeof(uint32_t) else 1
    cdef IndexRecord head = IndexRecord(<uint32_t>(sizeof(IndexRecord) + columns.size), number, rule_id, 0,
                                        present_hour(), INDEX_BUILDING)
    output_clear(record)
    output_append(record, &head, sizeof(IndexRecord))
    key_append(record, columns, False)
    code = record.failure or tree_put(tree, &zero, COUNTER_KEY_SIZE, &number, sizeof(number), PUT_UPSERT)
    return code or record_write(tree, collection_key, <const IndexRecord*>record.data)


cdef int index_drop_step(Tree* tree, Text collection_key, IndexRecord* index, uint32_t count_max) noexcept nogil:
    cdef uint8_t prefix[ENTRY_PREFIX_SIZE]
    cdef uint8_t key[KEY_SIZE_MAX]
    cdef RecordKey record_key
    cdef Cursor cursor
    cdef int code
    entry_prefix_write(prefix, index.number, SECTION_IRREGULAR)
    for _ in range(count_max):
        cursor_init(&cursor, tree)
        code = stay_within(cursor_seek(&cursor, prefix, sizeof(uint32_t)), &cursor, prefix, sizeof(uint32_t))
        if code == E_NOT_FOUND:
            return tree_delete(tree, &record_key, record_key_write(&record_key, collection_key, index.number))
        if code != OK:
            return code
        memcpy(key, cursor.key, cursor.key_size)
        code = tree_delete(tree, key, cursor.key_size)
        if code != OK:
            return code
    index.state = INDEX_DROPPING
    return record_write(tree, collection_key, index)


def hour_now():
    return present_hour()


def stored_indexes(DocumentSnapshot snapshot not None, bytes collection_key=b""):
    cdef Text wanted = Text(collection_key, len(collection_key))
    cdef list indexes = []
    cdef RecordWalk walk
    cdef Snapshot view
    cdef Text columns
    cdef Tree tree
    cdef int code
    snapshot.enter()
    try:
        snapshot_view(&snapshot.snapshot, &view)
        code = values_open(&view.txn, &tree) or records_first(&walk, &tree, wanted)
        while code == OK:
            columns = columns_of(walk.record)
            indexes.append((walk.collection_key.data[:walk.collection_key.size], walk.record.number,
                            columns.data[:columns.size], walk.record.state, walk.record.rule_id, walk.record.used_hour))
            code = records_next(&walk, wanted)
        if code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        snapshot.leave()
    return indexes
