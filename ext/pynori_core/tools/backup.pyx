"""Reads the contents of a database for a backup, and restores them into a new database.

A backup holds *rows* (documents, tombstones and extensions), *bitmaps* that say which etags are live, and *records*,
the entries of the trees "collections" and "database". Rows never change, so rows from many snapshots can be combined:
the bitmaps of the last snapshot select those to restore. A restore rebuilds the index of ids and the sets from the
rows, using the Copier of compact.pyx.

Rows are read out uncompressed, and dictionaries are left out. A restore compresses them again if it has already been
given the records, which hold the rule.

pynori/backup/FORMAT.md describes the bytes. All functions block, and those that handle rows release the GIL.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, E_TOO_LARGE, E_VERSION, OK, error_set, max64, raise_error
from pynori_core.documents cimport (
    CODING_PLAIN, COVER_DELETION, COVER_SPELLING, DATABASE_ID_SIZE, ITEM_KEY_SIZE_MAX, TABLES_FORMAT,
    VECTOR_ENTRIES_MAX, VECTOR_TEXT_MAX, Cover, DatabaseState, DocumentSnapshot, Item, ItemHeader, Snapshot, StoredBody,
    VectorEntry, compression_begin, compression_train, cover_flags, identifier_spelling, is_dictionary_key,
    item_body_valid, item_vector, known_write, rows_counted_all, snapshot_exception, snapshot_view, state_write,
    tables_vector, upgrade_state, vector_format, vector_parse,
)
from pynori_core.storage cimport env_flush, env_seal
from pynori_core.trees cimport cursor_seek

cdef enum:
    BLOCK_ETAGS = 32768                # that one bitmap covers
    BLOCK_SIZE = 4096                  # of that bitmap
    BLOCK_WORDS = 512

cdef packed struct RowHead:            # before each row
    uint64_t etag
    uint32_t size

ETAGS_PER_BITMAP = BLOCK_ETAGS


# ---- from a snapshot

cdef int view_enter(DocumentSnapshot snapshot, Snapshot* view) except -1:
    snapshot.enter()
    snapshot_view(&snapshot.snapshot, view)
    return 0


cdef int view_leave(DocumentSnapshot snapshot, Snapshot* view, int code) except -1:
    """Leave the snapshot, and raise for an error code. E_NOT_FOUND only marks the end of a scan."""
    try:
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(view, code)
    finally:
        snapshot.leave()
    return 0


def backup_rows(DocumentSnapshot snapshot not None, uint64_t after, bytearray buffer not None):
    """Fill a buffer with the live rows after an etag, stopping at the end of the range of one bitmap.

    Returns (their size, their count, the last etag, the latest modification time). If the count is 0, the size is what
    the next row needs, or 0 if there are no more rows.
    """
    cdef uint8_t* target = <uint8_t*><char*>buffer
    cdef uint64_t room = <uint64_t>len(buffer)
    cdef uint64_t size = 0, count = 0, ticks = 0
    cdef Snapshot view
    cdef RowHead head
    cdef RowScan scan
    cdef Item item
    cdef int code
    view_enter(snapshot, &view)
    with nogil:
        code = scan_start(&scan, &view.tables.items, SET_ALL, after + 1, False)
        while code == OK:
            code = scan_next(&scan)
            if code == OK:
                code = item_decode(&view.txn, scan.row_id, &scan.row, &item)
            if code != OK or (count and scan.row_id // BLOCK_ETAGS != after // BLOCK_ETAGS):
                break
            head.size = <uint32_t>(item_head_size(&item) + item.body_size)
            if size + sizeof(RowHead) + head.size > room:
                size = size if count else sizeof(RowHead) + head.size
                break
            head.etag = after = scan.row_id
            memcpy(target + size, &head, sizeof(RowHead))
            row_fill(target + size + sizeof(RowHead), &item, StoredBody(item.body, item.body_size, CODING_PLAIN))
            size += sizeof(RowHead) + head.size
            count += 1
            ticks = max64(ticks, item.header.last_modified)
    view_leave(snapshot, &view, code)
    return size, count, after, ticks


def backup_standing(DocumentSnapshot snapshot not None, uint64_t etag):
    """The change vector of the database, and the time of the last live row up to an etag (0: there is none)."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef char text[VECTOR_TEXT_MAX]
    cdef uint64_t ticks = 0
    cdef Snapshot view
    cdef RowScan scan
    cdef Item item
    view_enter(snapshot, &view)
    cdef int count = tables_vector(&view.tables, vector)
    cdef int code = -count if count < 0 else scan_start(&scan, &view.tables.items, SET_ALL, etag, True)
    if code == OK:
        code = scan_next(&scan)
    if code == OK:
        code = item_decode(&view.txn, scan.row_id, &scan.row, &item)
    if code == OK:
        ticks = item.header.last_modified
    view_leave(snapshot, &view, code)
    return text[:vector_format(vector, max(count, 0), text)].decode("ascii"), ticks


def backup_bitmap(DocumentSnapshot snapshot not None, uint64_t number):
    """Return (number, bytes) of the first non-empty bitmap of live rows at or after `number`, or None."""
    cdef uint64_t words[BLOCK_WORDS]
    cdef uint64_t etag = 0, group
    cdef Snapshot view
    cdef int code
    view_enter(snapshot, &view)
    with nogil:
        code = set_next(&view.tables.items, SET_ALL, number * BLOCK_ETAGS, &etag)
        number = etag // BLOCK_ETAGS
        for group in range(BLOCK_SIZE // SET_BITMAP_SIZE):
            if code == OK:
                code = group_alive(&view.tables.items.sets, number * BLOCK_ETAGS + group * SET_GROUP_ROWS,
                                   words + group * BITMAP_WORDS)
    view_leave(snapshot, &view, code)
    return (number, (<char*>words)[:BLOCK_SIZE]) if code == OK else None


def backup_records(DocumentSnapshot snapshot not None, bint of_collections, bytes start not None, Py_ssize_t count):
    """Up to `count` keys and values of the tree `collections` or `database`, from a key on."""
    cdef list found = []
    cdef Snapshot view
    cdef Cursor cursor
    cdef Value value
    view_enter(snapshot, &view)
    cursor_init(&cursor, &view.tables.collections if of_collections else &view.tables.database)
    cdef int code = cursor_seek(&cursor, <const char*>start, <size_t>len(start))
    try:
        while code == OK and len(found) < count:
            if not is_dictionary_key(cursor.key, cursor.key_size):
                code = cursor_value(&cursor, &value)
                if code == OK:
                    found.append((cursor.key[:cursor.key_size], value.data[:value.size]))
            code = code or cursor_next(&cursor)
    finally:
        view_leave(snapshot, &view, code)
    return found


# ---- into a new store, which has no writer yet

cdef int restore_begin(DocumentStore store, Copier* copier) except -1:
    cdef int code
    memset(copier, 0, sizeof(Copier))
    store_enter_or_raise(store)
    copier.target = store.env
    copier.known = &store.tables
    with nogil:
        code = copier_begin(copier)
    if code != OK:
        store_leave(store)
        raise_error(&copier.error)
    code = compression_begin(&copier.compression, &copier.tables, &copier.tables)
    return 0 if code == OK else restore_end(store, copier, code, False)


cdef int restore_end(DocumentStore store, Copier* copier, int code, bint waits) except -1:
    """Commit the transaction, or abort it and raise if `code` is an error.

    Unless it `waits`, the next transaction is built while this one is written. If that fails, all later ones do."""
    with nogil:
        code = env_seal(&copier.txn, NULL, NULL) if code == OK else contradiction(copier, code)
        if code != OK:
            copier.error = copier.txn.error
            env_abort(&copier.txn)
        elif waits:
            code = env_flush(copier.target, &copier.error)
    store_leave(store)
    if code != OK:
        error_set(&copier.error, code, b"the rows and records of the backup are inconsistent")
        raise_error(&copier.error)
    return 0


cdef int restore_row(Copier* copier, const Item* item) noexcept nogil:
    """Append a row and index it. Its change vector is stored explicitly, because the new database has another id."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    cdef ItemHeader header = item.header[0]
    cdef IndexEntry entry
    cdef Cover* cover = <Cover*>entry.cover
    cdef uint64_t page = 0, spelling = 0
    cdef uint32_t offset = 0
    cdef size_t key_size = item_key(item, key) if item_body_valid(item) else 0
    cdef StoredBody body = target_body(copier, item)
    cdef size_t names_size = header.id_size + item.name_size
    cdef size_t rest_size = names_size + body.size
    header.coding = body.coding
    header.vector_count = item_vector(&copier.tables, item, vector)
    cdef size_t head_size = sizeof(ItemHeader) + header.vector_count * sizeof(VectorEntry)
    cdef uint8_t* place = table_append(&copier.tables.items, item.etag, head_size + rest_size, &page, &offset)
    if place == NULL or key_size == 0:
        return copier.txn.error.code if copier.txn.error.code != OK else E_CORRUPT
    memcpy(place, &header, sizeof(ItemHeader))
    memcpy(place + sizeof(ItemHeader), vector, head_size - sizeof(ItemHeader))
    memcpy(place + head_size, item.id, names_size)
    memcpy(place + head_size + names_size, body.data, body.size)
    copier.txn.user_txn_last = header.user_txn  # these numbers grow with the etags
    copier.rows += 1
    memset(&entry, 0, sizeof(IndexEntry))
    entry.row_id = item.etag
    entry.page = page
    cover.kind = header.kind
    cover.collection = header.collection
    cover.flags = cover_flags(header.flags)
    cover_set_size(cover, head_size + rest_size)
    cover_set_offset(cover, offset)
    if kind_extends(header.kind):
        cover.flags |= 0 if item.body_size else COVER_DELETION
        return extension_link(&copier.tables, key, key_size, &entry)
    if identifier_spelling(item.id, header.id_size, key, key_size, &spelling):
        cover.spelling = spelling
        cover.flags |= COVER_SPELLING
    cdef int code = table_index_put(&copier.tables.items, INDEX_ID, key, key_size, &entry) or copy_expiry(copier, item)
    return code if code != OK else join_sets(copier, item)


cdef int restore_piece(Copier* copier, const uint8_t* rows, size_t size, const uint8_t* alive) noexcept nogil:
    cdef const uint8_t* end = rows + size
    cdef const RowHead* head
    cdef Value row
    cdef Item item
    cdef int code = OK
    memset(&row, 0, sizeof(Value))
    while code == OK and rows < end:
        head = <const RowHead*>rows
        if <size_t>(end - rows) < sizeof(RowHead) or <size_t>(end - rows) - sizeof(RowHead) < head.size:
            return E_CORRUPT
        row.data = rows + sizeof(RowHead)
        row.size = head.size
        rows = row.data + row.size
        if alive[head.etag % BLOCK_ETAGS // 8] >> (head.etag % 8) & 1:
            code = item_decode(&copier.txn, head.etag, &row, &item)
            if code == OK:
                code = restore_row(copier, &item) or compression_train(&copier.compression)
    return code


def restore_rows(DocumentStore store not None, bytes source_id not None, list pieces not None):
    """Append in one transaction those rows of each (rows, bitmap) that the bitmap names. Returns their count."""
    cdef Copier copier
    cdef bytes rows, alive
    cdef const uint8_t* data
    cdef const uint8_t* bits
    cdef size_t size
    cdef int code = OK if len(source_id) == DATABASE_ID_SIZE else E_CORRUPT
    restore_begin(store, &copier)
    try:
        if code == OK:
            memcpy(copier.tables.database_id, <const char*>source_id, DATABASE_ID_SIZE)  # for item_vector
        for rows, alive in pieces:
            data, size, bits = rows, <size_t>len(rows), alive
            if len(alive) != BLOCK_SIZE:
                code = E_CORRUPT
            if code == OK:
                with nogil:
                    code = restore_piece(&copier, data, size, bits)
    finally:
        restore_end(store, &copier, code, False)
    return copier.rows


def restore_records(DocumentStore store not None, bint of_collections, list records not None):
    """Put what `backup_records` gave."""
    cdef Copier copier
    cdef bytes key, value
    cdef int code = OK
    restore_begin(store, &copier)
    try:
        for key, value in records:
            if code == OK:
                code = tree_put(&copier.tables.collections if of_collections else &copier.tables.database,
                                <const char*>key, <size_t>len(key), <const char*>value, <size_t>len(value), PUT_UPSERT)
    finally:
        restore_end(store, &copier, code, True)


def restore_state(DocumentStore store not None, bytes change_vector not None, uint64_t rows):
    """Finish a restore, checking that `rows` is the recorded count. The store keeps its id and adopts the vector."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef DatabaseState state
    cdef Copier copier
    cdef int count = vector_parse(change_vector, <size_t>len(change_vector), vector, VECTOR_ENTRIES_MAX - 1)
    restore_begin(store, &copier)
    cdef int code = state_read(&copier.tables, &state) if count >= 0 else E_TOO_LARGE
    if code == OK and state.format > TABLES_FORMAT:
        code = E_VERSION
        error_set(&copier.txn.error, code, b"the tables have format %u, which this build does not know", state.format)
    elif code == OK and rows_counted_all(&state) != rows:
        code = E_CORRUPT
        error_set(&copier.txn.error, code, b"the chain has %llu of %llu rows", <unsigned long long>rows,
                  <unsigned long long>rows_counted_all(&state))
    if code == OK:
        upgrade_state(&state)
        memcpy(state.database_id, store.tables.database_id, DATABASE_ID_SIZE)
        code = state_write(&copier.tables, &state)
    if code == OK and count:
        code = known_write(&copier.tables, vector, count)
    restore_end(store, &copier, code, True)
