"""The entries that a document has in an index, and how they are added to the tree and removed from it.

A document has one entry, or one for each item of a list. If any of its values is irregular, it has a single entry in a
section that every find reads. Under a unique rule, a value with several entries also has a *mark*, so that duplicates
are listed without reading the whole index, and a document with a converted value (`rules.pyx`) has an entry in both
sections.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t
from libc.string cimport memcpy

from pynori_core.base cimport E_NOT_FOUND, OK, Output, output_append, output_byte, output_clear, store32_be
from pynori_core.conditions cimport root_of
from pynori_core.documents cimport INDEX_ID, ITEM_ARCHIVED, ITEM_DOCUMENT, DocumentTables, Item, Text, item_decode
from pynori_core.encoding cimport BlittableValue
from pynori_core.trees cimport (
    KEY_SIZE_MAX, PUT_UPSERT, Cursor, IndexEntry, Tree, Value, cursor_init, cursor_next, cursor_seek, cursor_value,
    table_find, table_row, tree_corrupt, tree_delete, tree_put,
)


cdef void entry_prefix_write(uint8_t* prefix, uint32_t number, Section section) noexcept nogil:
    store32_be(prefix, number)
    prefix[sizeof(uint32_t)] = section


cdef void entry_prefix_append(Output* output, uint32_t number, Section section) noexcept nogil:
    cdef uint8_t prefix[ENTRY_PREFIX_SIZE]
    entry_prefix_write(prefix, number, section)
    output_append(output, prefix, ENTRY_PREFIX_SIZE)


cdef int entries_read(Output* entries, const IndexRecord* index, IndexedVersion version, Text id_key,
                      Output* values) noexcept nogil:
    cdef BlittableValue document = root_of(version.body.data, version.body.size)
    cdef Text columns = columns_of(index)
    cdef const Column* column = <const Column*>columns.data
    cdef size_t offsets[RULE_COLUMNS_MAX]
    cdef ColumnValues read
    cdef int value_flags = IS_CONDITIONAL if version.flags & ITEM_ARCHIVED else 0
    cdef int column_count = 0
    cdef int list_position = 0
    cdef size_t entry_count = 1
    output_clear(entries)
    output_clear(values)
    while is_column_of(column, columns):
        if index.rule_id:
            read = rule_column_read(values, column, &document)
        else:
            read = column_read(values, column, &document, version.id, FORM_ENTRY, LISTS_AND_SCALARS)
        if read.count == 0:                # The other columns must still lead to a document with an empty list.
            value_begin(values)
            output_byte(values, TAG_NULL)
            value_end(values, &read, read.start)
        value_flags |= read.flags
        if read.count > 1 and entry_count > 1:  # Two lists would need an entry for each pair of items.
            value_flags |= IS_IRREGULAR
        elif read.count > 1:
            list_position = column_count
            entry_count = read.count
        offsets[column_count] = read.start
        column_count += 1
        column = column_after(column)
    if value_flags & IS_IRREGULAR or values.failure != OK:
        entry_append(entries, index, NULL, NULL, id_key, IS_IRREGULAR)
        return entries.failure or values.failure
    for _ in range(entry_count):
        entry_append(entries, index, values, offsets, id_key, value_flags)
        if entry_count > 1:
            offsets[list_position] = value_after(values, offsets[list_position])
    if value_flags & IS_CONVERTED:
        entry_append(entries, index, NULL, NULL, id_key, IS_IRREGULAR)
    return entries.failure


cdef void entry_append(Output* entries, const IndexRecord* index, const Output* values, const size_t* offsets,
                       Text id_key, int flags) noexcept nogil:
    """Append an Entry with the value at each of the offsets. Without values, it is the irregular one."""
    cdef Entry entry = Entry(0, EntryValue(<uint16_t>id_key.size, <uint8_t>flags))
    cdef Text columns = columns_of(index)
    cdef const Column* column = <const Column*>columns.data
    cdef size_t start = entries.size
    output_append(entries, &entry, sizeof(Entry))
    entry_prefix_append(entries, index.number, SECTION_IRREGULAR if values == NULL else SECTION_REGULAR)
    while values != NULL and is_column_of(column, columns):
        key_append(entries, value_key_at(values, offsets[0]), column.is_descending)
        offsets += 1
        column = column_after(column)
    id_append(entries, id_key)
    if entries.failure == OK:
        (<Entry*>(entries.data + start)).key_size = <uint16_t>(entries.size - start - sizeof(Entry))


# ---- the tree

cdef inline bint may_be_duplicate(const IndexRecord* index, EntryValue value) noexcept nogil:
    return index.rule_id != 0 and not value.flags & (LACKS_SCALAR | IS_IRREGULAR)


cdef int mark_update(Tree* tree, Text value_key, bint is_added, bint* is_shared) noexcept nogil:
    """Give a value its mark if it has several entries, and take it away if it has one. An entry has just changed."""
    cdef uint8_t mark[KEY_SIZE_MAX]
    cdef Cursor cursor
    cdef int count = 0
    cursor_init(&cursor, tree)
    cdef int code = cursor_seek(&cursor, value_key.data, value_key.size)
    while stay_within(code, &cursor, value_key.data, value_key.size) == OK and count < 2:
        count += 1
        code = cursor_next(&cursor)
    if code != OK and code != E_NOT_FOUND:
        return code
    is_shared[0] |= count > 1
    if count != (2 if is_added else 1):
        return OK
    memcpy(mark, value_key.data, value_key.size)
    mark[sizeof(uint32_t)] = SECTION_MARKS
    if is_added:
        return tree_put(tree, mark, value_key.size, <const char*>b"", 0, PUT_UPSERT)
    code = tree_delete(tree, mark, value_key.size)
    return OK if code == E_NOT_FOUND else code


cdef int entry_add(Tree* tree, const IndexRecord* index, Text key, EntryValue value, bint* is_shared) noexcept nogil:
    cdef int code = tree_put(tree, key.data, key.size, &value, sizeof(EntryValue), PUT_UPSERT)
    if code != OK or not may_be_duplicate(index, value):
        return code
    return mark_update(tree, Text(key.data, value_key_size(key.size, value.id_size)), True, is_shared)


cdef int entry_remove(Tree* tree, const IndexRecord* index, Text key, EntryValue value) noexcept nogil:
    """An entry may be missing, because its index is being built or a list has an item twice."""
    cdef bint is_shared = False
    cdef int code = tree_delete(tree, key.data, key.size)
    if code != OK or not may_be_duplicate(index, value):
        return OK if code == E_NOT_FOUND else code
    return mark_update(tree, Text(key.data, value_key_size(key.size, value.id_size)), False, &is_shared)


cdef int entry_value_read(Cursor* cursor, EntryValue* value, Text* id_key) noexcept nogil:
    cdef Value stored
    cdef int code = cursor_value(cursor, &stored)
    if code != OK:
        return code
    if stored.size == sizeof(EntryValue):
        memcpy(value, stored.data, sizeof(EntryValue))
    if stored.size != sizeof(EntryValue) or ENTRY_PREFIX_SIZE + sizeof(uint16_t) + value.id_size > cursor.key_size:
        return tree_corrupt(cursor.tree, stored.page, b"a malformed entry of a value index")
    id_key[0] = Text(cursor.key + cursor.key_size - value.id_size, value.id_size)
    return OK


cdef int entry_document(DocumentTables* tables, Cursor* cursor, Item* item) noexcept nogil:
    cdef EntryValue value
    cdef IndexEntry place
    cdef Text id_key
    cdef Value row
    cdef int code = entry_value_read(cursor, &value, &id_key)
    code = code or table_find(&tables.items, INDEX_ID, id_key.data, id_key.size, &place)
    code = code or table_row(&tables.items, place.row_id, place.page, 0, &row)
    code = code or item_decode(tables.items.txn, place.row_id, &row, item)
    if code == E_NOT_FOUND or (code == OK and item.header.kind != ITEM_DOCUMENT):
        return stray_entry_refuse(cursor)
    return code


cdef int stray_entry_refuse(Cursor* cursor) noexcept nogil:
    return tree_corrupt(cursor.tree, cursor.tree.last_page,
                        b"an entry of a value index has no document. Compact the database to rebuild its indexes.")
