"""Brings the tables of an earlier format to the present one, in one transaction.

An id is indexed by its key, which is its lower-cased form. Formats 1 to 3 lowered U+0130, the capital I with a dot, to
a plain "i", so two different ids could share a key. From format 4 on, the letter stays unchanged. A *dotted* text is
one that contains it.

`old_keys_find` scans the index of ids for affected keys. `old_keys_move` then rewrites their index entries, conflict
lists and departures. A collection with a dotted name keeps its old key and gets the new one too, since its documents
may state both.
"""

from libc.string cimport memchr, memcmp, memcpy

from pynori_core.base cimport (
    E_INVALID, E_NOT_FOUND, E_VERSION, OK, Output, error_clear, error_set, load16, output_append, output_init,
    output_release,
)
from pynori_core.storage cimport Txn, env_abort, env_begin_read, env_begin_write, env_commit, env_end_read
from pynori_core.trees cimport (
    Cursor, IndexEntry, Value, cursor_first, cursor_init, cursor_next, cursor_value, table_find, table_index_delete,
    table_index_put, table_row,
)

cdef enum:
    TABLES_FORMAT_DOTTED = 4           # from here on U+0130 keeps its own key
    TABLES_FORMAT_EXTENDED = 5         # Formats 5 to 7 were given to databases that now have `is_extended`.


cdef int upgrade_tables(Env* env, DocumentTables* tables, ErrorDetail* error) noexcept nogil:
    cdef Output old_keys
    cdef bint has_old_keys = False
    cdef int code = OK
    if tables.format == TABLES_FORMAT:
        return OK
    output_init(&old_keys, 0)
    if tables.format < TABLES_FORMAT_DOTTED:
        code = upgrade_survey(env, tables, &old_keys, &has_old_keys, error)
    if code == OK and not env.read_only:
        code = upgrade_commit(env, tables, &old_keys if has_old_keys else NULL, error)
    elif code == OK and has_old_keys:
        code = E_VERSION
        error_set(error, code, b"the database must be upgraded before it can be read. Run pynori upgrade on it.")
    output_release(&old_keys)
    return code


cdef int upgrade_survey(Env* env, const DocumentTables* opened, Output* old_keys, bint* has_old_keys,
                        ErrorDetail* error) noexcept nogil:
    """Collect the keys that have to move, and tell whether there is anything dotted."""
    cdef DocumentTables tables
    cdef Txn txn
    cdef int code = env_begin_read(env, &txn)
    if code == OK:
        tables_bind(opened, &txn, &tables)
        code = old_keys_find(&tables, old_keys)
        has_old_keys[0] = code == OK and (old_keys.size != 0 or has_dotted_names(&tables))
        error[0] = txn.error
        env_end_read(&txn)
    return code


cdef int upgrade_commit(Env* env, DocumentTables* opened, const Output* old_keys, ErrorDetail* error) noexcept nogil:
    """Move the old keys unless they are NULL, and store the state in the present format."""
    cdef DocumentTables tables
    cdef DatabaseState state
    cdef Txn txn
    cdef int code = env_begin_write(env, &txn)
    if code != OK:
        error[0] = txn.error
        return code
    tables_bind(opened, &txn, &tables)
    code = state_read(&tables, &state)
    if code == OK and old_keys != NULL:
        code = old_keys_move(&tables, old_keys, state.collections)
    if code == OK:
        upgrade_state(&state)
        code = state_write(&tables, &state)
    if code != OK:
        error[0] = txn.error
        env_abort(&txn)
        return code
    code = env_commit(&txn, error)
    if code == OK:
        opened.format = TABLES_FORMAT
    return code


cdef void upgrade_state(DatabaseState* state) noexcept nogil:
    if state.format < TABLES_FORMAT:
        state.is_extended = state.format >= TABLES_FORMAT_EXTENDED
        state.format = TABLES_FORMAT


# ---- dotted ids

cdef bint is_dotted(const uint8_t* text, size_t size) noexcept nogil:
    """Whether a text has the letter U+0130, which is C4 B0."""
    cdef const uint8_t* at = text
    cdef const uint8_t* end = text + size
    while end - at > 1:
        at = <const uint8_t*>memchr(at, 0xC4, <size_t>(end - at - 1))
        if at == NULL:
            return False
        if at[1] == 0xB0:
            return True
        at += 1
    return False


cdef size_t without_dots(uint8_t* key, size_t size) noexcept nogil:
    """Convert a key to the old format in place, and return its new size."""
    cdef size_t index = 0
    cdef size_t written = 0
    while index < size:
        if key[index] == 0xC4 and index + 1 < size and key[index + 1] == 0xB0:
            key[written] = c'i'
            index += 2
        else:
            key[written] = key[index]
            index += 1
        written += 1
    return written


cdef size_t tables_key(const DocumentTables* tables, const uint8_t* id, size_t size, uint8_t* key) noexcept nogil:
    cdef size_t key_size = identifier_key(id, size, key)
    return key_size if tables.format >= TABLES_FORMAT_DOTTED else without_dots(key, key_size)


cdef bint old_keys_equal(const uint8_t* left, size_t left_size, const uint8_t* right,
                         size_t right_size) noexcept nogil:
    cdef uint8_t left_key[ID_KEY_SIZE_MAX]
    cdef uint8_t right_key[ID_KEY_SIZE_MAX]
    memcpy(left_key, left, left_size)
    memcpy(right_key, right, right_size)
    left_size = without_dots(left_key, left_size)
    return left_size == without_dots(right_key, right_size) and memcmp(left_key, right_key, left_size) == 0


cdef bint entry_item(DocumentTables* tables, const IndexEntry* entry, Item* item) noexcept nogil:
    """Read the row of an index entry into `item`. Return whether it is readable and its id is dotted."""
    cdef Value row
    if table_row(&tables.items, entry.row_id, entry.page, 0, &row) == OK \
            and item_decode(tables.items.txn, entry.row_id, &row, item) == OK:
        return is_dotted(item.id, item.header.id_size)
    error_clear(&tables.items.txn.error)
    return False


cdef int old_keys_find(DocumentTables* tables, Output* found) noexcept nogil:
    """Append the old keys that have to move, each behind its size (uint16_t). What cannot be read stays as it is."""
    cdef Cursor cursor
    cdef Value value
    cdef IndexEntry entry
    cdef Item item
    cdef uint16_t size
    cdef int code
    cursor_init(&cursor, &tables.items.indexes[INDEX_ID])
    code = cursor_first(&cursor)
    while code == OK:
        code = cursor_value(&cursor, &value)
        if code != OK:
            break
        memcpy(&entry, value.data, sizeof(IndexEntry))
        # An id that the entry spells differs from its key in ASCII capitals only.
        if not (<Cover*>entry.cover).flags & COVER_SPELLING and memchr(cursor.key, c'i', cursor.key_size) != NULL \
                and entry_item(tables, &entry, &item):
            size = <uint16_t>cursor.key_size
            output_append(found, &size, sizeof(size))
            output_append(found, cursor.key, size)
        code = cursor_next(&cursor)
    return found.failure if code == E_NOT_FOUND else code


cdef bint has_dotted_names(DocumentTables* tables) noexcept nogil:
    """Return whether any collection name or departure id is dotted. Read errors count as no match."""
    cdef DatabaseState state
    cdef CollectionRecord record
    cdef Departure departure
    cdef const uint8_t* name = NULL
    cdef size_t size = 0
    cdef uint32_t number = 1
    cdef int code = state_read(tables, &state)
    while code == OK and number <= state.collections:
        code = collection_read(tables, number, &record, &name, &size)
        if code == OK and is_dotted(name, size):
            return True
        number += 1
    code = departure_next(tables, 0, 0, True, &departure)
    while code == OK and not is_dotted(departure.id, departure.id_size):
        code = departure_next(tables, departure.collection, departure.etag + 1, True, &departure)
    error_clear(&tables.items.txn.error)
    return code == OK


cdef int old_keys_move(DocumentTables* tables, const Output* found, uint32_t collections) noexcept nogil:
    cdef size_t at = 0
    cdef size_t size
    cdef int code = OK
    while code == OK and at < found.size:
        size = load16(found.data + at)
        code = move_entry(tables, found.data + at + sizeof(uint16_t), size)
        at += sizeof(uint16_t) + size
    if code == OK:
        code = move_departures(tables)
    return add_names(tables, collections) if code == OK else code


cdef int move_entry(DocumentTables* tables, const uint8_t* old, size_t old_size) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef IndexEntry entry
    cdef Item item
    cdef size_t size
    cdef int count = 0
    cdef int code = table_find(&tables.items, INDEX_ID, old, old_size, &entry)
    if code != OK or not entry_item(tables, &entry, &item):
        return code if code != OK else E_INVALID
    size = identifier_key(item.id, item.header.id_size, key)
    code = table_index_delete(&tables.items, INDEX_ID, old, old_size)
    if code == OK:
        code = table_index_put(&tables.items, INDEX_ID, key, size, &entry)
    if code == OK and (<Cover*>entry.cover).kind == ITEM_CONFLICT:
        code = conflict_read(tables, old, old_size, etags, &count)
        if code == OK:
            code = conflict_delete(tables, old, old_size)
        if code == OK:
            code = conflict_write(tables, key, size, etags, count)
    return code


cdef int move_departures(DocumentTables* tables) noexcept nogil:
    """Give the departures of dotted ids their new keys.

    A departure is dropped if its id and its row differ in this letter, because its key no longer leads to a row.
    """
    cdef uint8_t id[ID_SIZE_MAX]
    cdef uint8_t old[ID_KEY_SIZE_MAX]
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Departure departure
    cdef IndexEntry entry
    cdef size_t size
    cdef int found
    cdef int code = departure_next(tables, 0, 0, True, &departure)
    while code == OK:
        memcpy(id, departure.id, departure.id_size)
        departure.id = id
        size = identifier_key(id, departure.id_size, key)
        found = table_find(&tables.items, INDEX_ID, key, size, &entry)
        if found == E_NOT_FOUND or is_dotted(id, departure.id_size):
            memcpy(old, key, size)
            code = departure_forget(tables, &departure, old, without_dots(old, size))
            if code == OK and found == OK:
                code = departure_add(tables, departure.collection, key, size, id, departure.id_size, departure.etag)
            if code != OK:
                return code
        code = departure_next(tables, departure.collection, departure.etag + 1, True, &departure)
    return OK if code == E_NOT_FOUND else code


cdef int add_names(DocumentTables* tables, uint32_t collections) noexcept nogil:
    """Register each collection with a dotted name under its new key, in addition to the old one."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef CollectionRecord record
    cdef const uint8_t* name
    cdef size_t size = 0
    cdef uint32_t number
    cdef int code
    for number in range(1, collections + 1):
        code = collection_read(tables, number, &record, &name, &size)
        if code == OK and is_dotted(name, size):
            code = collection_name(tables, key, identifier_key(name, size, key), number)
        if code != OK:
            return code
    return OK
