"""Compacts a database by copying it into new, densely packed files while the old ones remain in use.

`copy` writes one snapshot: the live rows in etag order, then the index, sets and records in key order. `catch_up` adds
what was written since. That works because every change leaves a live row with a higher etag, provided that the caller
purges no such tombstones meanwhile. Erased extensions leave no row, and are found by comparing the bitmaps of live
rows. A last `catch_up` after writes have stopped makes both databases equal.

Bodies are compressed again by the database's current rule, with new dictionaries. The old ones are left behind.

`finish` closes the new files, and `exchange` swaps the two directories atomically, so a crash leaves either the old or
the new files under the name. The *source* is the old database and the *target* is the new one.
"""

import os

cimport cython

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CLOSED, E_CORRUPT, E_INVALID, E_NOT_FOUND, OK, ErrorDetail, atomic_load32, atomic_store32, error_clear, error_set,
    load64_be, min64, raise_error, store64_be,
)
from pynori_core.documents cimport (
    CONFLICT_VERSIONS_MAX, COVER_LARGE, INDEX_ID, ITEM_CONFLICT, ITEM_KEY_SIZE_MAX, Compression, Cover, DatabaseState,
    Item, ItemHeader, Snapshot, StoredBody, body_compress, compression_begin, compression_rule_write, compression_train,
    conflict_delete, conflict_read, cover_set_offset, departures_purge, extension_link, extension_retire,
    extension_unlink, is_dictionary_key, item_decode, item_key, kind_extends, snapshot_begin, snapshot_end, state_read,
    store_enter_or_raise, store_leave, tables_bind, tables_create, tables_home, tables_listed, tables_set, tag_parse,
)
from pynori_core.storage cimport (
    EnvOptions, Txn, env_abort, env_begin_write, env_close, env_commit, env_confirm, env_create, env_key, env_user_txn,
)
from pynori_core.trees cimport (
    INLINE_SIZE_MAX, PUT_APPEND, PUT_INSERT, PUT_UPSERT, SET_ALL, SET_BITMAP_SIZE, SET_GROUP_ROWS, SET_GROUP_SHIFT,
    Cursor, IndexEntry, RowScan, Tree, Value, cursor_first, cursor_init, cursor_next, cursor_value, scan_next,
    scan_start, set_add, set_contains, set_members, set_next, set_remove, table_append, table_delete, table_find,
    table_index_put, table_row_offset, tree_get, tree_get64, tree_put, tree_reserve,
)
from pynori_core.values cimport (
    Schedule, schedule_begin, schedule_follow_item, schedule_position_read, schedule_position_write,
)

cdef extern from "pynori_disk.h":
    int sync_descriptor "pyn_sync"(int descriptor, bint full) noexcept nogil
    int exchange_names "pyn_exchange"(const char* first, const char* second) noexcept nogil


cdef enum:
    COPY_STEP_ENTRIES = 4096           # departures that one transaction forgets at most
    BITMAP_WORDS = 8                   # of a bitmap of SET_BITMAP_SIZE

cdef struct Copier:
    Env* target
    const DocumentTables* known        # the target's tables
    const uint32_t* canceled
    Snapshot* source
    Txn txn                            # of the target
    DocumentTables tables              # bound to it
    uint64_t user_txn                  # number that the target's transactions carry
    uint64_t step_bytes                # since the last commit
    uint64_t rows
    uint64_t size_bytes
    Compression compression
    Schedule schedule                  # of the target's expiries
    ErrorDetail error


# ---- transactions of the target

cdef int copier_begin(Copier* copier) noexcept nogil:
    cdef int code = env_begin_write(copier.target, &copier.txn)
    if code != OK:
        copier.error = copier.txn.error
        return code
    tables_bind(copier.known, &copier.txn, &copier.tables)
    schedule_begin(&copier.schedule, &copier.txn)
    copier.txn.user_txn_first = copier.user_txn
    # Without a number there is nothing to say: first > last.
    copier.txn.user_txn_last = copier.user_txn if copier.user_txn else 0
    if copier.user_txn == 0:
        copier.txn.user_txn_first = 1
    copier.step_bytes = 0
    return OK


cdef int copier_wrote(Copier* copier, uint64_t size_bytes) noexcept nogil:
    """Count what was written; commit when it is enough for a transaction, and begin the next one."""
    cdef int code
    copier.step_bytes += size_bytes
    copier.size_bytes += size_bytes
    if copier.step_bytes < COPY_STEP_BYTES:
        return OK
    if atomic_load32(copier.canceled):
        error_set(&copier.txn.error, E_CLOSED, b"the compaction was canceled")
        return E_CLOSED
    code = env_commit(&copier.txn, &copier.error)
    return code if code != OK else copier_begin(copier)


cdef int contradiction(Copier* copier, int code) noexcept nogil:
    """Convert E_NOT_FOUND and E_INVALID to E_CORRUPT: during a copy, they mean that the tables are inconsistent."""
    if code == E_NOT_FOUND or code == E_INVALID:
        error_set(&copier.txn.error, E_CORRUPT, b"tables of the database contradict each other")
        return E_CORRUPT
    return code


# ---- rows

cdef inline size_t item_head_size(const Item* item) noexcept nogil:
    return item.name + item.name_size - <const uint8_t*>item.header


cdef StoredBody target_body(Copier* copier, const Item* item) noexcept nogil:
    return body_compress(&copier.compression, item.header.kind, item.header.collection, item.etag, item.body,
                         item.body_size)


cdef void row_fill(uint8_t* place, const Item* item, StoredBody body) noexcept nogil:
    """Write the row of an item with another form of its body."""
    memcpy(place, item.header, item_head_size(item))
    memcpy(place + item_head_size(item), body.data, body.size)
    (<ItemHeader*>place).coding = body.coding


cdef void cover_set_size(Cover* cover, uint64_t row_size) noexcept nogil:
    cover.flags &= ~COVER_LARGE
    if row_size + 8 > INLINE_SIZE_MAX:
        cover.flags |= COVER_LARGE


cdef inline int copy_expiry(Copier* copier, const Item* item) noexcept nogil:
    return OK if kind_extends(item.header.kind) else schedule_follow_item(&copier.schedule, item)


# ---- the copy of one snapshot

cdef int copy_row(Copier* copier, uint64_t etag, const Value* row) noexcept nogil:
    cdef uint8_t key[8]
    cdef Item item
    cdef int code = item_decode(&copier.source.txn, etag, row, &item)
    if code != OK:
        return code
    cdef StoredBody body = target_body(copier, &item)
    cdef size_t size = item_head_size(&item) + body.size
    store64_be(key, etag)
    cdef uint8_t* place = tree_reserve(&copier.tables.items.rows, key, sizeof(key), size, PUT_INSERT | PUT_APPEND)
    if place == NULL:
        return copier.txn.error.code or E_INVALID
    row_fill(place, &item, body)
    return copy_expiry(copier, &item) or compression_train(&copier.compression) or copier_wrote(copier, size)


cdef int copy_rows(Copier* copier) noexcept nogil:
    """Copy the live rows in etag order. Their sets are copied separately, later."""
    cdef RowScan scan
    cdef int code = scan_start(&scan, &copier.source.tables.items, SET_ALL, 0, False)
    while code == OK:
        code = scan_next(&scan)
        if code == E_NOT_FOUND:
            return OK
        if code != OK:
            return code
        code = copy_row(copier, scan.row_id, &scan.row)
        copier.rows += 1
    return code


cdef int copy_index_entry(Copier* copier, Cursor* cursor, Value* value) noexcept nogil:
    """An entry of the index by id, with the place of the row in the new files."""
    cdef uint8_t key[8]
    cdef IndexEntry entry
    cdef Value row
    cdef int code
    if value.size != sizeof(IndexEntry):
        return E_INVALID
    memcpy(&entry, value.data, sizeof(IndexEntry))
    store64_be(key, entry.row_id)
    code = tree_get(&copier.tables.items.rows, key, sizeof(key), &row)
    if code != OK:
        return code
    entry.page = row.page
    cover_set_size(<Cover*>entry.cover, row.size)
    cover_set_offset(<Cover*>entry.cover, table_row_offset(&copier.tables.items, row.page, row.data))
    return tree_put(&copier.tables.items.indexes[INDEX_ID], cursor.key, cursor.key_size, &entry, sizeof(IndexEntry),
                    PUT_INSERT | PUT_APPEND)


cdef int copy_set_entry(Copier* copier, Cursor* cursor, Value* value) noexcept nogil:
    """Copy one bitmap of a set, with its current members only. In SET_ALL, the stored rows become the live ones."""
    cdef uint64_t both[2 * BITMAP_WORDS]
    cdef uint64_t any = 0
    cdef int word, code
    if cursor.key_size != 16 or value.size < SET_BITMAP_SIZE or value.size > sizeof(both):
        return E_INVALID
    code = set_members(&copier.source.tables.items, load64_be(cursor.key), load64_be(cursor.key + 8), value.data, both)
    if code != OK:
        copier.error = copier.source.txn.error
        return code
    for word in range(BITMAP_WORDS):
        any |= both[word]
    if any == 0:
        return OK
    memcpy(both + BITMAP_WORDS, both, SET_BITMAP_SIZE)
    return tree_put(&copier.tables.items.sets, cursor.key, cursor.key_size, both, value.size, PUT_INSERT | PUT_APPEND)


ctypedef int (*CopyEntry)(Copier* copier, Cursor* cursor, Value* value) noexcept nogil


cdef int copy_tree(Copier* copier, Tree* source, CopyEntry copy_entry, bint has_dictionaries=False) noexcept nogil:
    """Copy the entries of a tree. Its dictionaries are not even read, since one of their copies may be damaged."""
    cdef Cursor cursor
    cdef Value value
    cdef int code
    cursor_init(&cursor, source)
    code = cursor_first(&cursor)
    while code == OK:
        if has_dictionaries and is_dictionary_key(cursor.key, cursor.key_size):
            code = cursor_next(&cursor)
            continue
        code = cursor_value(&cursor, &value)
        if code == OK:
            code = contradiction(copier, copy_entry(copier, &cursor, &value))
        if code == OK:
            code = copier_wrote(copier, cursor.key_size + value.size)
        if code == OK:
            code = cursor_next(&cursor)
    return OK if code == E_NOT_FOUND else code


cdef int copy_collection_entry(Copier* copier, Cursor* cursor, Value* value) noexcept nogil:
    return tree_put(&copier.tables.collections, cursor.key, cursor.key_size, value.data, value.size, PUT_UPSERT)


cdef int copy_database_entry(Copier* copier, Cursor* cursor, Value* value) noexcept nogil:
    return tree_put(&copier.tables.database, cursor.key, cursor.key_size, value.data, value.size, PUT_UPSERT)


cdef int copy_records(Copier* copier) noexcept nogil:
    """Copy the trees "collections" and "database". The target's departures and rule go first, as they may be stale."""
    cdef uint32_t gone = COPY_STEP_ENTRIES
    cdef int code = compression_rule_write(&copier.tables, NULL, 0)
    while code == OK and gone == COPY_STEP_ENTRIES:
        code = contradiction(copier, departures_purge(&copier.tables, <uint64_t>-1, COPY_STEP_ENTRIES, &gone))
        if code == OK:
            code = copier_wrote(copier, gone * sizeof(IndexEntry))
    if code == OK:
        code = copy_tree(copier, &copier.source.tables.collections, copy_collection_entry, has_dictionaries=True)
    return code or copy_tree(copier, &copier.source.tables.database, copy_database_entry, has_dictionaries=True)


cdef int copy_schedule_position(Copier* copier) noexcept nogil:
    cdef Schedule source
    cdef uint64_t position
    schedule_begin(&source, &copier.source.txn)
    cdef int code = schedule_position_read(&source, &position)
    return schedule_position_write(&copier.schedule, position) if code == OK and position else code


cdef int copy_all(Copier* copier) noexcept nogil:
    cdef int code = copy_rows(copier) or copy_schedule_position(copier)
    if code == OK:
        code = copy_tree(copier, &copier.source.tables.items.indexes[INDEX_ID], copy_index_entry)
    if code == OK:
        code = copy_tree(copier, &copier.source.tables.items.sets, copy_set_entry)
    return code if code != OK else copy_records(copier)


# ---- what was written since

cdef int follow_versions(Copier* copier, const uint8_t* key, size_t key_size) noexcept nogil:
    """Remove the target's conflict versions of a key that are no longer live in the source, and its list of them.

    The list is copied again later, with the records."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef Value row
    cdef int count = 0
    cdef int index
    cdef int code = conflict_read(&copier.tables, key, key_size, etags, &count)
    if code == E_NOT_FOUND:
        return OK                  # they left with another row under this key
    for index in range(count):
        if code != OK:
            break
        if set_contains(&copier.source.tables.items, SET_ALL, etags[index]) \
                or not set_contains(&copier.tables.items, SET_ALL, etags[index]):
            continue
        code = tree_get64(&copier.tables.items.rows, etags[index], &row)
        if code == OK and row.size + 8 > INLINE_SIZE_MAX:
            code = table_delete(&copier.tables.items, etags[index])
        elif code == OK:
            code = set_remove(&copier.tables.items, SET_ALL, etags[index])
    return conflict_delete(&copier.tables, key, key_size) if code == OK else code


cdef int follow_retire(Copier* copier, const uint8_t* key, size_t key_size, const IndexEntry* entry) noexcept nogil:
    """Remove the row that the target has under a key, because a newer one replaces it."""
    cdef const Cover* cover = <const Cover*>entry.cover
    cdef int code
    if cover.kind == ITEM_CONFLICT:
        return follow_versions(copier, key, key_size)
    if kind_extends(cover.kind):
        return extension_retire(&copier.tables, key, key_size, entry)
    if not set_contains(&copier.tables.items, SET_ALL, entry.row_id):
        return OK                  # it left with another version of a conflict
    if tables_listed(cover.kind):
        code = set_remove(&copier.tables.items, tables_set(0, cover.kind), entry.row_id)
        if code != OK:
            return code
    if cover.flags & COVER_LARGE:
        return table_delete(&copier.tables.items, entry.row_id)
    return set_remove(&copier.tables.items, SET_ALL, entry.row_id)


cdef int follow_row(Copier* copier, uint64_t etag, const Value* row) noexcept nogil:
    """Bring one live row over, in the place of what the target has under its key."""
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    cdef IndexEntry entry, old
    cdef Item item
    cdef size_t key_size
    cdef uint64_t page = 0
    cdef uint32_t offset = 0
    cdef uint8_t* place
    cdef int code = item_decode(&copier.source.txn, etag, row, &item)
    if code != OK:
        copier.error = copier.source.txn.error
        return code
    key_size = item_key(&item, key)
    code = table_find(&copier.source.tables.items, INDEX_ID, key, key_size, &entry)
    if code == OK and entry.row_id != etag and item.header.kind != ITEM_CONFLICT:
        return E_NOT_FOUND
    if code == OK:
        code = table_find(&copier.tables.items, INDEX_ID, key, key_size, &old)
        if code == OK:
            code = follow_retire(copier, key, key_size, &old)
        elif code == E_NOT_FOUND:
            code = OK
    if code != OK:
        return code
    cdef StoredBody body = target_body(copier, &item)
    cdef size_t size = item_head_size(&item) + body.size
    place = table_append(&copier.tables.items, etag, size, &page, &offset)
    if place == NULL:
        return copier.txn.error.code if copier.txn.error.code != OK else E_INVALID
    row_fill(place, &item, body)
    code = copy_expiry(copier, &item)
    if code == OK and entry.row_id == etag:  # else it is a version, and a newer one follows
        entry.page = page
        cover_set_size(<Cover*>entry.cover, size)
        cover_set_offset(<Cover*>entry.cover, offset)
        if kind_extends(item.header.kind):
            return extension_link(&copier.tables, key, key_size, &entry)
        code = table_index_put(&copier.tables.items, INDEX_ID, key, key_size, &entry)
    return code if code != OK else join_sets(copier, &item)


cdef int join_sets(Copier* copier, const Item* item) noexcept nogil:
    cdef int code = set_add(&copier.tables.items, tables_home(item.header.collection, item.header.kind), item.etag)
    if code == OK and tables_listed(item.header.kind):
        code = set_add(&copier.tables.items, tables_set(0, item.header.kind), item.etag)
    return code


cdef int follow_erased(Copier* copier) noexcept nogil:
    """Remove erased extensions from the target. They leave no tombstone, so the bitmaps of live rows are compared."""
    cdef uint64_t here[BITMAP_WORDS]
    cdef uint64_t there[BITMAP_WORDS]
    cdef uint64_t etag = 0
    cdef int bit
    cdef int code = OK
    while code == OK:
        code = set_next(&copier.tables.items, SET_ALL, etag, &etag)
        if code != OK:
            return OK if code == E_NOT_FOUND else code
        etag -= etag % SET_GROUP_ROWS
        code = group_alive(&copier.tables.items.sets, etag, here)
        if code == OK:
            code = group_alive(&copier.source.tables.items.sets, etag, there)
        for bit in range(SET_GROUP_ROWS if code == OK and memcmp(here, there, SET_BITMAP_SIZE) else 0):
            if code == OK and (here[bit >> 6] & ~there[bit >> 6]) >> (bit & 63) & 1:
                code = contradiction(copier, follow_erased_row(copier, etag + bit))
        etag += SET_GROUP_ROWS
    return code


cdef int group_alive(Tree* sets, uint64_t etag, uint64_t* bitmap) noexcept nogil:
    cdef uint8_t key[16]
    cdef Value value
    store64_be(key, SET_ALL)
    store64_be(key + 8, etag >> SET_GROUP_SHIFT)
    cdef int code = tree_get(sets, key, sizeof(key), &value)
    memset(bitmap, 0, SET_BITMAP_SIZE)
    if code == OK:
        memcpy(bitmap, value.data, min64(value.size, SET_BITMAP_SIZE))
    return OK if code == E_NOT_FOUND else code


cdef int follow_erased_row(Copier* copier, uint64_t etag) noexcept nogil:
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    cdef IndexEntry entry
    cdef size_t key_size
    cdef Value row
    cdef Item item
    cdef int code = tree_get64(&copier.tables.items.rows, etag, &row)
    if code == OK:
        code = item_decode(&copier.txn, etag, &row, &item)
    if code != OK or not kind_extends(item.header.kind):
        return code
    key_size = item_key(&item, key)
    code = table_find(&copier.tables.items, INDEX_ID, key, key_size, &entry)
    if code == OK:
        code = extension_unlink(&copier.tables, key, key_size, &entry)
    return code if code != OK else copier_wrote(copier, key_size + sizeof(IndexEntry))


cdef int follow(Copier* copier, uint64_t etag) noexcept nogil:
    """Bring over all live rows behind `etag`, then the records."""
    cdef RowScan scan
    cdef int code = scan_start(&scan, &copier.source.tables.items, SET_ALL, etag + 1, False)
    while code == OK:
        code = scan_next(&scan)
        if code == E_NOT_FOUND:
            code = follow_erased(copier)
            return code if code != OK else copy_records(copier)
        if code == OK:
            code = contradiction(copier, follow_row(copier, scan.row_id, &scan.row))
            copier.rows += 1
        if code == OK:
            code = copier_wrote(copier, scan.row.size)
    return code


cdef int copier_run(Copier* copier, bint first, uint64_t* last_etag) noexcept nogil:
    cdef DatabaseState state
    cdef int code = state_read(&copier.source.tables, &state)
    if code == OK:
        code = copier_begin(copier)
    code = code or compression_begin(&copier.compression, &copier.source.tables, &copier.tables)
    if code == OK:
        code = copy_all(copier) if first else follow(copier, last_etag[0])
    if code == OK:
        code = env_commit(&copier.txn, &copier.error)
    if code != OK:
        if copier.error.code == OK and copier.txn.error.code != OK:
            copier.error = copier.txn.error
        if copier.error.code == OK:
            copier.error = copier.source.txn.error
        error_set(&copier.error, code, b"the compaction failed")
        env_abort(&copier.txn)
        return code
    last_etag[0] = state.last_etag
    return OK


# ---- for Python

@cython.final
@cython.no_gc_clear  # __dealloc__ needs the store, also in a reference cycle
cdef class Compaction:
    """One compaction in progress. All methods but `cancel` block without the GIL, and belong to one thread."""

    def __cinit__(self, DocumentStore store not None, str directory not None, str tag not None, *,
                  str allow_unsafe_filesystem=None):
        cdef bytes path = os.fsencode(directory)
        cdef bytes allowed = allow_unsafe_filesystem.encode() if allow_unsafe_filesystem else b""
        cdef bytes tag_bytes = tag.encode()
        cdef uint32_t tag_number = tag_parse(tag_bytes, <size_t>len(tag_bytes))
        cdef const char* path_text = path
        cdef EnvOptions options
        cdef ErrorDetail error
        cdef Txn txn
        cdef int code
        error_clear(&error)
        memset(&options, 0, sizeof(EnvOptions))
        options.allow_filesystem = <const char*>allowed if allowed else NULL
        store_enter_or_raise(store)
        self.store = store
        options.key = env_key(store.env)
        with nogil:
            code = env_create(path_text, &options, &self.target, &error)
            if code == OK:
                code = env_begin_write(self.target, &txn)
                if code == OK:
                    code = tables_create(&txn, store.tables.database_id, tag_number, &self.tables)
                if code == OK:
                    code = env_commit(&txn, &error)
                else:
                    error = txn.error
                    env_abort(&txn)
        if code != OK:
            self.close()
            error_set(&error, code, b"the new files cannot be created")
            raise_error(&error)

    def __dealloc__(self):
        self.close()

    def copy(self):
        """Copy a current snapshot of the database. Call this once, before `catch_up`."""
        self.run(True)

    def catch_up(self):
        """Copy what was written since the last call, and return the number of rows."""
        cdef uint64_t before = self.rows
        self.run(False)
        return self.rows - before

    cdef int run(self, bint first) except -1:
        cdef Copier copier
        cdef Snapshot snapshot
        cdef ErrorDetail error
        cdef uint64_t last_etag = self.last_etag
        cdef int code
        error_clear(&error)
        if self.target == NULL or self.store is None:
            error_set(&error, E_CLOSED, b"the compaction has ended")
            raise_error(&error)
        memset(&copier, 0, sizeof(Copier))
        copier.target = self.target
        copier.known = &self.tables
        copier.canceled = &self.canceled
        copier.source = &snapshot
        with nogil:
            code = snapshot_begin(self.store, &snapshot)
            if code == OK:
                # Asked for after the snapshot: it may be ahead of it, and never behind.
                copier.user_txn = env_user_txn(self.store.env)
                code = copier_run(&copier, first, &last_etag)
            else:
                copier.error = snapshot.txn.error
            code = env_confirm(self.store.env, &copier.error) or code
            snapshot_end(&snapshot)
        if code != OK:
            raise_error(&copier.error)
        self.last_etag = last_etag
        self.rows += copier.rows
        self.size_bytes += copier.size_bytes
        return 0

    def cancel(self):
        """Make a `copy` or `catch_up` that runs in another thread fail soon."""
        atomic_store32(&self.canceled, 1)

    def finish(self):
        """Close the new files: whole and durable when this returns."""
        cdef Env* target = self.target
        cdef ErrorDetail error
        cdef int code
        error_clear(&error)
        self.target = NULL
        if target == NULL:
            return
        with nogil:
            code = env_close(target, &error)
        if code != OK:
            error_set(&error, code, b"the new files cannot be closed")
            raise_error(&error)

    def close(self):
        """Release the database, and close the new files if `finish` has not. Closing twice is harmless."""
        cdef ErrorDetail error
        error_clear(&error)
        if self.target != NULL:
            with nogil:
                env_close(self.target, &error)
            self.target = NULL
        if self.store is not None:
            store_leave(self.store)
            self.store = None


def exchange(str first not None, str second not None):
    """Swap the names of two directories atomically and durably. Raises: OSError."""
    cdef bytes first_path = os.fsencode(first)
    cdef bytes second_path = os.fsencode(second)
    cdef const char* first_text = first_path
    cdef const char* second_text = second_path
    cdef int handle
    cdef int result
    with nogil:
        result = exchange_names(first_text, second_text)
    if result != 0:
        raise OSError(result, os.strerror(result), first, None, second)
    for parent in {os.path.dirname(os.path.abspath(first)), os.path.dirname(os.path.abspath(second))}:
        handle = os.open(parent, os.O_RDONLY | os.O_DIRECTORY)
        with nogil:
            result = sync_descriptor(handle, True)
        os.close(handle)
        if result != 0:
            raise OSError(result, os.strerror(result), parent)
