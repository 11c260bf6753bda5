"""Validates, indexes and iterates over extensions: revisions, attachments, counters and time series.

An extension is a row of the items table that is identified by a kind, an id and a name. A row without a body is a
deletion. Its key in the index of ids is KEY_OF_EXTENSION, the kind, the lower-cased id, a zero byte and the name. So
the extensions of one kind and id are adjacent and sorted by name, and a *walk* is a cursor over that range. A revision
has a second key, under KEY_OF_VECTOR, by which it is found from its change vector.

The last section rewrites the lists of extensions that a document has in its `@metadata`. pynori/documents/EXTENSIONS.md
describes the formats.
"""

from libc.stdint cimport uint32_t
from libc.string cimport memcmp, memcpy, memset, strlen

from pynori_core.base cimport E_CORRUPT, E_FOREIGN, E_NOT_FOUND, OK, error_set, hash64, min64, store64_be
from pynori_core.encoding cimport (
    BLITTABLE_OBJECT, blittable_count, blittable_get, blittable_property, blittable_root, blittable_validate,
    builder_begin, builder_finish, builder_is_server_property, builder_name, builder_object_begin, builder_object_end,
    builder_value,
)
from pynori_core.trees cimport (
    SET_ALL, cursor_init, cursor_next, cursor_previous, cursor_seek, cursor_seek_before, cursor_value, set_add,
    set_remove, table_delete, table_find, table_index_delete, table_index_put, table_row,
)

# The validator of each kind, which is registered by the file that knows its format. NULL accepts any bytes.
cdef ExtensionValid EXTENSION_VALID[11]  # ITEM_KINDS


cdef bint extension_valid(uint8_t kind, const uint8_t* name, size_t name_size, const uint8_t* body,
                          size_t body_size) noexcept nogil:
    if name_size > EXTENSION_NAME_SIZE_MAX:
        return False
    return EXTENSION_VALID[kind] == NULL or EXTENSION_VALID[kind](name, name_size, body, body_size)


cdef bint content_version_valid(const uint8_t* name, size_t name_size, const VectorEntry* vector,
                                int vector_count) noexcept nogil:
    cdef const ContentHeader* header = <const ContentHeader*>name
    cdef int count = content_vector_count(name_size)
    return count > 0 and name_size == sizeof(ContentHeader) + count * sizeof(VectorEntry) \
        and header.last_modified <= TICKS_MAX and header.flags <= ITEM_FROM_CLUSTER \
        and vector_valid(content_vector(name), count) \
        and (vector_count == 0 or vector_compare(content_vector(name), count, vector, vector_count) == VECTOR_OLDER)


cdef bint item_body_valid(const Item* item) noexcept nogil:
    cdef uint8_t body = kind_traits(item.header.kind).body
    if kind_extends(item.header.kind):
        return extension_valid(item.header.kind, item.name, item.name_size, item.body, item.body_size)
    if item.name_size and not content_version_valid(item.name, item.name_size, item.vector, item.header.vector_count):
        return False
    if item.body_size == 0:
        return body != BODY_ALWAYS
    return body != BODY_NEVER and blittable_validate(item.body, item.body_size, NULL) == OK


# ---- keys

cdef size_t extension_key(uint8_t kind, const uint8_t* key, size_t key_size, const uint8_t* name, size_t name_size,
                          uint8_t* target) noexcept nogil:
    target[0] = KEY_OF_EXTENSION
    target[1] = kind
    memcpy(target + 2, key, key_size)
    target[key_size + 2] = 0
    if name_size:
        memcpy(target + key_size + 3, name, name_size)
    return key_size + 3 + name_size


cdef size_t item_key(const Item* item, uint8_t* target) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    if item.header.id_size > ID_SIZE_MAX:
        return 0
    if not kind_extends(item.header.kind):
        return identifier_key(item.id, item.header.id_size, target)
    if item.name_size > EXTENSION_NAME_SIZE_MAX:
        return 0
    return extension_key(item.header.kind, key, identifier_key(item.id, item.header.id_size, key), item.name,
                         item.name_size, target)


cdef int entry_row(DocumentTables* tables, const IndexEntry* entry, Value* row, Item* item) noexcept nogil:
    cdef int code = table_row(&tables.items, entry.row_id, entry.page, cover_offset(<const Cover*>entry.cover), row)
    if code == E_NOT_FOUND:
        error_set(&tables.items.txn.error, E_CORRUPT,
                  b"index 'items.id' leads to row %llu in page %llu, which is missing",
                  <unsigned long long>entry.row_id, <unsigned long long>entry.page)
        return E_CORRUPT
    return code if code != OK else item_decode(tables.items.txn, entry.row_id, row, item)


cdef int extension_find(DocumentTables* tables, uint8_t kind, const uint8_t* key, size_t key_size, const uint8_t* name,
                        size_t name_size, Item* item) noexcept nogil:
    cdef uint8_t full[ITEM_KEY_SIZE_MAX]
    cdef IndexEntry entry
    cdef Value row
    cdef int code
    if name_size > EXTENSION_NAME_SIZE_MAX:
        return E_NOT_FOUND
    code = table_find(&tables.items, INDEX_ID, full, extension_key(kind, key, key_size, name, name_size, full), &entry)
    if code == E_NOT_FOUND and has_foreign_owner(tables, kind, key, key_size):
        return E_FOREIGN
    return code if code != OK else entry_row(tables, &entry, &row, item)


cdef inline bint has_foreign_owner(const DocumentTables* tables, uint8_t kind, const uint8_t* key,
                                   size_t key_size) noexcept nogil:
    return key_size != 0 and belongs_to_document(kind) and is_foreign(tables.buckets, key, key_size)


# ---- walks

cdef void extension_walk(ExtensionWalk* walk, DocumentTables* tables, uint8_t kind, const uint8_t* key, size_t key_size,
                         const uint8_t* prefix, size_t prefix_size) noexcept nogil:
    walk.tables = tables
    walk.backwards = walk.deletions = walk.keys_only = walk.placed = walk.sought = walk.beyond = False
    walk.is_foreign = has_foreign_owner(tables, kind, key, key_size)
    walk.name_offset = key_size + 3
    walk.prefix_size = extension_key(kind, key, key_size, prefix, min64(prefix_size, EXTENSION_NAME_SIZE_MAX + 1),
                                     walk.prefix)


cdef void extension_seek(ExtensionWalk* walk, const uint8_t* name, size_t name_size) noexcept nogil:
    name_size = min64(name_size, EXTENSION_NAME_SIZE_MAX + 1)
    memcpy(walk.key, walk.prefix, walk.name_offset)
    if name_size:
        memcpy(walk.key + walk.name_offset, name, name_size)
    walk.key_size = walk.name_offset + name_size
    walk.sought = True
    walk.placed = walk.beyond = False


cdef void extension_resume(ExtensionWalk* walk) noexcept nogil:
    if walk.placed:
        walk.key_size = min64(walk.cursor.key_size, sizeof(walk.key))
        memcpy(walk.key, walk.cursor.key, walk.key_size)
        walk.sought = walk.beyond = True
        walk.placed = False


cdef int extension_next(ExtensionWalk* walk) noexcept nogil:
    cdef Value value
    cdef int code
    while True:
        code = extension_next_key(walk) if walk.placed else extension_next_place(walk)
        if code != OK:
            return code
        if walk.cursor.key_size < walk.prefix_size or memcmp(walk.cursor.key, walk.prefix, walk.prefix_size):
            return E_NOT_FOUND
        code = cursor_value(&walk.cursor, &value)
        if code != OK:
            return code
        memcpy(&walk.entry, value.data, sizeof(IndexEntry))
        if walk.deletions or not (<Cover*>walk.entry.cover).flags & COVER_DELETION:
            break
    if not walk.keys_only:
        return entry_row(walk.tables, &walk.entry, &value, &walk.item)
    walk.item.etag = walk.entry.row_id
    walk.item.name = walk.cursor.key + walk.name_offset
    walk.item.name_size = walk.cursor.key_size - walk.name_offset
    return OK


cdef inline int extension_next_key(ExtensionWalk* walk) noexcept nogil:
    return cursor_previous(&walk.cursor) if walk.backwards else cursor_next(&walk.cursor)


cdef int extension_next_place(ExtensionWalk* walk) noexcept nogil:
    """Position the cursor for the first step: at the sought name, or at the start of the prefix if that comes later."""
    cdef int order = 0
    cdef int code
    if walk.is_foreign:
        return E_FOREIGN
    if walk.sought:
        order = key_order(walk.key, min64(walk.key_size, walk.prefix_size), walk.prefix, walk.prefix_size)
    if not walk.sought or (order > 0 if walk.backwards else order < 0):
        walk.key_size = sizeof(walk.key) if walk.backwards else walk.prefix_size
        memcpy(walk.key, walk.prefix, walk.prefix_size)
        memset(walk.key + walk.prefix_size, 0xFF, walk.key_size - walk.prefix_size)
    walk.placed = True
    cursor_init(&walk.cursor, &walk.tables.items.indexes[INDEX_ID])
    if walk.backwards:
        code = cursor_seek_before(&walk.cursor, walk.key, walk.key_size)
    else:
        code = cursor_seek(&walk.cursor, walk.key, walk.key_size)
    if code == OK and walk.beyond and key_order(walk.cursor.key, walk.cursor.key_size, walk.key, walk.key_size) == 0:
        return extension_next_key(walk)
    return code


cdef int extension_count(ExtensionWalk* walk, uint64_t* count) noexcept nogil:
    cdef int code
    walk.keys_only = True
    count[0] = 0
    while True:
        code = extension_next(walk)
        if code != OK:
            return OK if code == E_NOT_FOUND else code
        count[0] += 1


# ---- sets and keys of one row

cdef int extension_link(DocumentTables* tables, const uint8_t* key, size_t key_size,
                        const IndexEntry* entry) noexcept nogil:
    cdef const Cover* cover = <const Cover*>entry.cover
    cdef uint8_t second[VECTOR_KEY_SIZE]
    cdef int code = table_index_put(&tables.items, INDEX_ID, key, key_size, entry)
    if code == OK:
        code = set_add(&tables.items, tables_set(0, cover.kind), entry.row_id)
    if code == OK and cover.flags & COVER_DELETION:
        code = set_add(&tables.items, SET_DELETIONS, entry.row_id)
    elif code == OK and cover.kind == ITEM_REVISION:
        revision_vector_key(key, key_size, second)
        code = table_index_put(&tables.items, INDEX_ID, second, VECTOR_KEY_SIZE, entry)
    return code


cdef int extension_retire(DocumentTables* tables, const uint8_t* key, size_t key_size,
                          const IndexEntry* entry) noexcept nogil:
    cdef const Cover* cover = <const Cover*>entry.cover
    cdef uint8_t second[VECTOR_KEY_SIZE]
    cdef int code = OK
    if cover.flags & COVER_DELETION:
        code = set_remove(&tables.items, SET_DELETIONS, entry.row_id)
    elif cover.kind == ITEM_REVISION:
        revision_vector_key(key, key_size, second)
        code = table_index_delete(&tables.items, INDEX_ID, second, VECTOR_KEY_SIZE)
    if code != OK:
        return code
    if cover.flags & COVER_LARGE:
        return table_delete(&tables.items, entry.row_id)
    return set_remove(&tables.items, SET_ALL, entry.row_id)


cdef int extension_unlink(DocumentTables* tables, const uint8_t* key, size_t key_size,
                          const IndexEntry* entry) noexcept nogil:
    cdef int code = extension_retire(tables, key, key_size, entry)
    return code if code != OK else table_index_delete(&tables.items, INDEX_ID, key, key_size)


# ---- revisions

cdef void revision_name(uint64_t last_modified, const VectorEntry* vector, int count, uint8_t* name) noexcept nogil:
    """Build a revision's name, which sorts by time, then by the sum of the etags, then by a hash of the vector.

    The sum breaks ties correctly, because it is higher in a version that has seen another one."""
    cdef uint64_t total = 0
    cdef int index
    for index in range(count):
        total += vector[index].etag
    store64_be(name, last_modified)
    store64_be(name + 8, total)
    store64_be(name + 16, hash64(vector, <size_t>count * sizeof(VectorEntry), 0))


cdef void revision_vector_key(const uint8_t* key, size_t key_size, uint8_t* target) noexcept nogil:
    """Build a revision's second key from its main key. The etag sum is first, so new revisions are adjacent."""
    cdef const uint8_t* name = key + key_size - REVISION_NAME_SIZE
    target[0] = KEY_OF_VECTOR
    memcpy(target + 1, name + 8, 16)
    memcpy(target + 17, name, 8)
    store64_be(target + 25, hash64(key, key_size - REVISION_NAME_SIZE, 0))


cdef int revision_find(DocumentTables* tables, const VectorEntry* vector, int count, Item* item) noexcept nogil:
    cdef uint8_t name[REVISION_NAME_SIZE]
    cdef ExtensionWalk walk
    cdef int code
    revision_name(0, vector, count, name)
    extension_walk(&walk, tables, ITEM_REVISION, name, 0, NULL, 0)
    walk.prefix[0] = KEY_OF_VECTOR
    memcpy(walk.prefix + 1, name + 8, 16)
    walk.prefix_size = 17
    while True:
        code = extension_next(&walk)
        if code != OK:
            return code
        if vector_compare(walk.item.vector, walk.item.header.vector_count, vector, count) == VECTOR_EQUAL:
            item[0] = walk.item
            return item_expand(tables.items.txn, item)  # An expanded body ends with the Item of the walk.


cdef bint revision_valid(const uint8_t* name, size_t name_size, const uint8_t* body, size_t body_size) noexcept nogil:
    cdef BlittableValue root
    if name_size != REVISION_NAME_SIZE or body_size == 0:
        return name_size == REVISION_NAME_SIZE
    return blittable_validate(body, body_size, NULL) == OK and blittable_root(body, body_size, &root) == OK \
        and root.type == BLITTABLE_OBJECT


EXTENSION_VALID[<int>ITEM_REVISION] = revision_valid


# ---- what metadata says of extensions

cdef bint metadata_get(const uint8_t* body, size_t size, const char* name, BlittableValue* value) noexcept nogil:
    cdef BlittableValue root
    cdef BlittableValue metadata
    return blittable_root(body, size, &root) == OK and blittable_get(&root, "@metadata", 9, &metadata) == OK \
        and blittable_get(&metadata, name, strlen(name), value) == OK


cdef inline bint is_named(const uint8_t* name, size_t size, const char* wanted) noexcept nogil:
    return size == strlen(wanted) and memcmp(name, wanted, size) == 0


cdef int document_relist(Builder* builder, const uint8_t* body, size_t size,
                         const BlittableValue* listed) noexcept nogil:
    cdef BlittableValue root
    cdef BlittableValue value
    cdef const uint8_t* name
    cdef size_t name_size
    cdef uint32_t index
    cdef bint done = False
    if blittable_root(body, size, &root) != OK or root.type != BLITTABLE_OBJECT:
        return E_CORRUPT
    builder_begin(builder, 0)
    builder_object_begin(builder)
    for index in range(blittable_count(&root)):
        blittable_property(&root, index, &name, &name_size, &value)
        if is_named(name, name_size, "@metadata"):
            document_relist_metadata(builder, &value if value.type == BLITTABLE_OBJECT else NULL, listed)
            done = True
        else:
            builder_name(builder, <const char*>name, name_size)
            builder_value(builder, &value)
    if not done:
        document_relist_metadata(builder, NULL, listed)
    builder_object_end(builder)
    return builder_finish(builder, NULL)


cdef void document_relist_metadata(Builder* builder, const BlittableValue* metadata,
                                   const BlittableValue* listed) noexcept nogil:
    cdef BlittableValue value
    cdef const uint8_t* name
    cdef size_t size
    cdef uint32_t index
    builder_name(builder, "@metadata", 9)
    builder_object_begin(builder)
    for index in range(blittable_count(metadata) if metadata != NULL else 0):
        blittable_property(metadata, index, &name, &size, &value)
        if not (builder_is_server_property(name, size) or is_named(name, size, "@counters-snapshot")
                or is_named(name, size, "@timeseries-snapshot")):
            builder_name(builder, <const char*>name, size)
            builder_value(builder, &value)
    for index in range(blittable_count(listed) if listed != NULL else 0):
        blittable_property(listed, index, &name, &size, &value)
        if blittable_count(&value):
            builder_name(builder, <const char*>name, size)
            builder_value(builder, &value)
    builder_object_end(builder)
