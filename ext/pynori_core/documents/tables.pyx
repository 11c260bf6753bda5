"""Creates and opens the tables of a database, and reads and writes their records.

The table "items" has a row for each version of a document, tombstone or extension, and the row id is the etag. The tree
"collections" maps a collection's lower-cased name to its number, and the number to its counts and name. The tree
"database" holds the *state* (format, last etag and counts), the *known* change vector (what has arrived from other
instances), and the named *positions* of Batch.set_position.

tables.pxd declares the structs, and pynori/documents/TABLES.md describes the layout.
"""

import os

from libc.string cimport memset, strlen

from pynori_core.base cimport (
    E_CORRUPT, E_NOT_FOUND, E_TOO_LARGE, E_VERSION, OK, error_set, load32, load32_be, load64, store32_be, unlikely,
)
from pynori_core.trees cimport (
    PUT_INSERT, PUT_UPSERT, SET_ALL, TableSchema, table_create, table_open, tree_create, tree_get, tree_open, tree_put,
    tree_update,
)

cdef const char* STATE_KEY = "state"
cdef const char* KNOWN_KEY = "vector"
cdef const char* POSITION_PREFIX = "position/"
cdef enum:
    STATE_KEY_SIZE = 5
    KNOWN_KEY_SIZE = 6
    POSITION_PREFIX_SIZE = 9


# Whether stored documents are validated on every read. Otherwise the hash of their page is trusted.
cdef bint documents_verified = os.environ.get("PYNORI_VERIFY", "") == "all"


def verify_documents(bint on):
    """Check each stored document before it is read, in this process; what PYNORI_VERIFY=all sets from outside."""
    global documents_verified
    documents_verified = on


cdef uint64_t row_home(const Value* row) noexcept nogil:
    """Return the set that a row belongs to by its collection and kind, or SET_ALL if its header is unreadable."""
    cdef const ItemHeader* header = <const ItemHeader*>row.data
    if unlikely(row.size < sizeof(ItemHeader) or not kind_known(header.kind)):
        return SET_ALL
    return tables_home(header.collection, header.kind)


cdef void schema_fill(TableSchema* schema) noexcept nogil:
    memset(schema, 0, sizeof(TableSchema))
    schema.home = row_home
    schema.rows = b"items"
    schema.sets = b"items.sets"
    schema.indexes[INDEX_ID] = b"items.id"
    schema.index_count = 1


cdef int tables_create(Txn* txn, const uint8_t* database_id, uint32_t tag, DocumentTables* tables) noexcept nogil:
    cdef TableSchema schema
    cdef DatabaseState state
    cdef int code
    memset(tables, 0, sizeof(DocumentTables))
    memset(&state, 0, sizeof(DatabaseState))
    schema_fill(&schema)
    code = table_create(txn, &schema, &tables.items)
    if code == OK:
        code = tree_create(txn, b"collections", 11, 0, &tables.collections)
    if code == OK:
        code = tree_create(txn, b"database", 8, 0, &tables.database)
    if code != OK:
        return code
    state.format = TABLES_FORMAT
    memcpy(state.database_id, database_id, DATABASE_ID_SIZE)
    memcpy(tables.database_id, database_id, DATABASE_ID_SIZE)
    tables.format = TABLES_FORMAT
    tables.tag = tag
    return tree_put(&tables.database, STATE_KEY, STATE_KEY_SIZE, &state, sizeof(DatabaseState), PUT_INSERT)


cdef int tables_open(Txn* txn, uint32_t tag, DocumentTables* tables) noexcept nogil:
    cdef TableSchema schema
    cdef DatabaseState state
    cdef int code
    memset(tables, 0, sizeof(DocumentTables))
    schema_fill(&schema)
    code = table_open(txn, &schema, &tables.items)
    if code == OK:
        code = tree_open(txn, b"collections", 11, &tables.collections)
    if code == OK:
        code = tree_open(txn, b"database", 8, &tables.database)
    if code == OK:
        code = state_read(tables, &state)
    if code == E_NOT_FOUND:
        error_set(&txn.error, E_CORRUPT, b"the environment holds no document database")
        return E_CORRUPT
    if code != OK:
        return code
    if not 1 <= state.format <= TABLES_FORMAT:
        error_set(&txn.error, E_VERSION, b"the database's tables have format %u; this build supports 1 to %d",
                  state.format, <int>TABLES_FORMAT)
        return E_VERSION
    memcpy(tables.database_id, state.database_id, DATABASE_ID_SIZE)
    tables.format = state.format
    tables.tag = tag
    return OK


# ---- rows

cdef inline bint tags_sound(const ItemHeader* header, const VectorEntry* vector) noexcept nogil:
    """Return whether all node tags of a row are ASCII, which formatting its change vector relies on."""
    cdef uint32_t all = header.tag
    cdef int i
    for i in range(header.vector_count):
        all |= vector[i].tag
    return all & 0x80808080U == 0


cdef inline bint may_be_compressed(uint8_t kind) noexcept nogil:
    """Versions in conflict are not, because the writer holds any number of them at once."""
    return kind == ITEM_DOCUMENT or kind == ITEM_REVISION


cdef inline bint body_fits(const ItemHeader* header, uint64_t body_offset, uint64_t row_size) noexcept nogil:
    if header.coding == CODING_PLAIN:
        return body_offset + header.body_size == row_size
    return (header.coding == CODING_ZSTD and may_be_compressed(header.kind)
            and 0 < header.body_size <= COMPRESSED_BODY_BYTES_MAX and body_offset + sizeof(uint32_t) < row_size)


cdef int item_decode_head(Txn* txn, uint64_t etag, const Value* row, Item* item) noexcept nogil:
    cdef const ItemHeader* header = <const ItemHeader*>row.data
    cdef uint64_t fixed
    if row.size >= sizeof(ItemHeader):
        fixed = sizeof(ItemHeader) + <uint64_t>header.vector_count * sizeof(VectorEntry) + header.id_size
        if body_fits(header, fixed + header.name_size, row.size) \
                and (header.vector_count < VECTOR_ENTRIES_MAX) & kind_known(header.kind) \
                and tags_sound(header, <const VectorEntry*>(row.data + sizeof(ItemHeader))):
            item.etag = etag
            item.header = header
            item.vector = <const VectorEntry*>(row.data + sizeof(ItemHeader))
            item.id = row.data + fixed - header.id_size
            item.name = row.data + fixed
            item.name_size = header.name_size
            item.body = item.name + header.name_size
            item.body_size = header.body_size
            item.compressed_size = 0
            if header.coding != CODING_PLAIN:
                item.compressed_size = row.data + row.size - item.body
                item.body = NULL
            return OK
        if not kind_known(header.kind):
            error_set(&txn.error, E_CORRUPT, b"row %llu of 'items', page %llu: unknown item kind %u",
                      <unsigned long long>etag, <unsigned long long>row.page, <unsigned>header.kind)
            return E_CORRUPT
    error_set(&txn.error, E_CORRUPT, b"row %llu of 'items', page %llu: %llu bytes do not hold what the header says",
              <unsigned long long>etag, <unsigned long long>row.page, <unsigned long long>row.size)
    return E_CORRUPT


cdef int entry_refuse(Txn* txn, const IndexEntry* entry) noexcept nogil:
    error_set(&txn.error, E_CORRUPT, b"index 'items.id' calls row %llu an item of kind %u, which is unknown",
              <unsigned long long>entry.row_id, <unsigned>(<const Cover*>entry.cover).kind)
    return E_CORRUPT


cdef int item_vector(const DocumentTables* tables, const Item* item, VectorEntry* entries) noexcept nogil:
    if item.header.vector_count:
        memcpy(entries, item.vector, item.header.vector_count * sizeof(VectorEntry))
        return item.header.vector_count
    entries[0].etag = item.etag
    entries[0].tag = item.header.tag
    memcpy(entries[0].id, tables.database_id, DATABASE_ID_SIZE)
    return 1


cdef extern from *:
    """
    static const struct pyn_flag_word { unsigned flag; const char *word; } PYN_FLAG_WORDS[] = {
        {4, "Artificial, FromIndex"}, {8, "HasRevisions"}, {1024, "DeleteRevision"}, {8192, "FromOldDocumentRevision"},
        {512, "Revision"}, {16, "HasAttachments"}, {32, "HasCounters"}, {1, "FromClusterTransaction"},
        {2048, "Conflicted"}, {2, "Resolved"}, {256, "Reverted"}, {64, "HasTimeSeries"}, {4096, "ForceCreated"},
        {128, "Archived"}, {0, ""},
    };
    static _Thread_local char pyn_flags_text[256];  /* all words fit */
    """
    cdef struct FlagWord "pyn_flag_word":
        unsigned flag
        const char* word

    const FlagWord* FLAG_WORDS "PYN_FLAG_WORDS"
    char* flags_text "pyn_flags_text"


cdef const char* flags_words(uint32_t flags, size_t* size) noexcept nogil:
    cdef const FlagWord* each = FLAG_WORDS
    size[0] = 0
    if flags == 0:
        return b""
    if flags & ITEM_FROM_INDEX:
        flags &= ~<uint32_t>ITEM_FLAGS_PLAIN
    while each.flag:
        if flags & each.flag:
            if size[0]:
                memcpy(flags_text + size[0], b", ", 2)
                size[0] += 2
            memcpy(flags_text + size[0], each.word, strlen(each.word) + 1)
            size[0] += strlen(each.word)
        each += 1
    return flags_text


# ---- collections

cdef inline size_t name_key(const uint8_t* key, size_t key_size, uint8_t* target) noexcept nogil:
    target[0] = c'n'
    memcpy(target + 1, key, key_size)
    return key_size + 1


cdef inline void number_key(uint32_t number, uint8_t* target) noexcept nogil:
    target[0] = c'i'
    store32_be(target + 1, number)


cdef int collection_find(DocumentTables* tables, const uint8_t* key, size_t key_size, uint32_t* number) noexcept nogil:
    cdef uint8_t full[ID_KEY_SIZE_MAX + 1]
    cdef Value value
    cdef int code = tree_get(&tables.collections, full, name_key(key, key_size, full), &value)
    if code == OK:
        number[0] = load32_be(value.data)
    return code


cdef int collection_name(DocumentTables* tables, const uint8_t* key, size_t key_size, uint32_t number) noexcept nogil:
    cdef uint8_t full[ID_KEY_SIZE_MAX + 1]
    cdef uint8_t value[4]
    store32_be(value, number)
    return tree_put(&tables.collections, full, name_key(key, key_size, full), value, 4, PUT_INSERT)


cdef int collection_create(DocumentTables* tables, const uint8_t* key, size_t key_size, const uint8_t* name,
                           size_t name_size, uint32_t number) noexcept nogil:
    cdef uint8_t full[5]
    cdef uint8_t value[24 + COLLECTION_NAME_SIZE_MAX]  # sizeof(CollectionRecord)
    cdef int code = collection_name(tables, key, key_size, number)
    if code != OK:
        return code
    number_key(number, full)
    memset(value, 0, sizeof(CollectionRecord))
    memcpy(value + sizeof(CollectionRecord), name, name_size)
    return tree_put(&tables.collections, full, 5, value, sizeof(CollectionRecord) + name_size, PUT_INSERT)


cdef int collection_read(DocumentTables* tables, uint32_t number, CollectionRecord* record, const uint8_t** name,
                         size_t* name_size) noexcept nogil:
    cdef uint8_t key[5]
    cdef Value value
    cdef int code
    number_key(number, key)
    code = tree_get(&tables.collections, key, 5, &value)
    if code != OK:
        return code
    memcpy(record, value.data, sizeof(CollectionRecord))
    name[0] = value.data + sizeof(CollectionRecord)
    name_size[0] = value.size - sizeof(CollectionRecord)
    return OK


cdef int collection_write(DocumentTables* tables, uint32_t number, const CollectionRecord* record) noexcept nogil:
    cdef uint8_t key[5]
    cdef uint64_t size
    cdef uint8_t* target
    number_key(number, key)
    target = tree_update(&tables.collections, key, 5, &size)
    if target == NULL:
        error_set(&tables.collections.txn.error, E_CORRUPT, b"collection %u is not in tree 'collections'", number)
        return E_CORRUPT
    memcpy(target, record, sizeof(CollectionRecord))
    return OK


# ---- the state of the database

cdef int state_read(DocumentTables* tables, DatabaseState* state) noexcept nogil:
    cdef Value value
    cdef int code = tree_get(&tables.database, STATE_KEY, STATE_KEY_SIZE, &value)
    if code != OK:
        return code
    # In another format the state may have another size. The fields that it lacks are 0.
    if value.size < STATE_SIZE_MIN or (load32(value.data) == TABLES_FORMAT and value.size != sizeof(DatabaseState)):
        error_set(&tables.database.txn.error, E_CORRUPT, b"the state of the database has a wrong size")
        return E_CORRUPT
    memset(state, 0, sizeof(DatabaseState))
    memcpy(state, value.data, value.size if value.size < sizeof(DatabaseState) else sizeof(DatabaseState))
    return OK


cdef int state_write(DocumentTables* tables, const DatabaseState* state) noexcept nogil:
    cdef uint64_t size
    cdef uint8_t* target = tree_update(&tables.database, STATE_KEY, STATE_KEY_SIZE, &size)
    if unlikely(target == NULL):
        error_set(&tables.database.txn.error, E_CORRUPT, b"tree 'database' has lost its state")
        return E_CORRUPT
    if unlikely(size != sizeof(DatabaseState)):
        return tree_put(&tables.database, STATE_KEY, STATE_KEY_SIZE, state, sizeof(DatabaseState), PUT_UPSERT)
    memcpy(target, state, sizeof(DatabaseState))
    return OK


cdef int known_read(DocumentTables* tables, VectorEntry* entries) noexcept nogil:
    cdef Value value
    cdef int count
    cdef int code = tree_get(&tables.database, KNOWN_KEY, KNOWN_KEY_SIZE, &value)
    if code != OK:
        return 0 if code == E_NOT_FOUND else -code
    count = <int>(value.size // sizeof(VectorEntry)) if value.size < VECTOR_ENTRIES_MAX * sizeof(VectorEntry) else -1
    if count >= 0 and count * sizeof(VectorEntry) == value.size:
        memcpy(entries, value.data, value.size)
        if vector_valid(entries, count):
            return count
    error_set(&tables.database.txn.error, E_CORRUPT, b"the vector in tree 'database' is invalid")
    return -E_CORRUPT


cdef int known_write(DocumentTables* tables, const VectorEntry* entries, int count) noexcept nogil:
    return tree_put(&tables.database, KNOWN_KEY, KNOWN_KEY_SIZE, entries, <uint64_t>count * sizeof(VectorEntry),
                    PUT_UPSERT)


cdef int tables_vector(DocumentTables* tables, VectorEntry* entries) noexcept nogil:
    cdef DatabaseState state
    cdef VectorEntry own
    cdef int count
    cdef int code = state_read(tables, &state)
    if code != OK:
        return -code
    count = known_read(tables, entries)
    if count < 0 or state.last_etag == 0:
        return count
    own.etag = state.last_etag
    own.tag = tables.tag
    memcpy(own.id, tables.database_id, DATABASE_ID_SIZE)
    count = vector_merge(entries, count, VECTOR_ENTRIES_MAX, &own, 1)
    return count if count >= 0 else -E_TOO_LARGE


# ---- positions

cdef inline size_t position_key(const uint8_t* key, size_t key_size, uint8_t* target) noexcept nogil:
    memcpy(target, POSITION_PREFIX, POSITION_PREFIX_SIZE)
    memcpy(target + POSITION_PREFIX_SIZE, key, key_size)
    return POSITION_PREFIX_SIZE + key_size


cdef int position_read(DocumentTables* tables, const uint8_t* key, size_t key_size, uint64_t* position) noexcept nogil:
    cdef uint8_t full[POSITION_PREFIX_SIZE + ID_KEY_SIZE_MAX]
    cdef Value value
    cdef int code = tree_get(&tables.database, full, position_key(key, key_size, full), &value)
    if code != OK:
        return code
    if value.size != sizeof(uint64_t):
        error_set(&tables.database.txn.error, E_CORRUPT, b"a position in tree 'database' has %llu bytes",
                  <unsigned long long>value.size)
        return E_CORRUPT
    position[0] = load64(value.data)
    return OK


cdef int position_write(DocumentTables* tables, const uint8_t* key, size_t key_size,
                        const uint8_t* position) noexcept nogil:
    cdef uint8_t full[POSITION_PREFIX_SIZE + ID_KEY_SIZE_MAX]
    return tree_put(&tables.database, full, position_key(key, key_size, full), position, sizeof(uint64_t), PUT_UPSERT)
