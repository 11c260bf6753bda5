"""Compares each value index with the documents of its collection, for `pynori check`."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp

from pynori_core.base cimport E_NOT_FOUND, OK, Output, error_clear, output_init, output_release
from pynori_core.documents cimport (
    ITEM_DOCUMENT, DocumentTables, Item, Text, collection_find, item_decode, tables_open, tables_set,
)
from pynori_core.storage cimport Transaction
from pynori_core.trees cimport (
    Cursor, RowScan, Tree, Value, cursor_init, cursor_next, cursor_seek, scan_next, scan_start, tree_get,
)

cdef struct Comparison:
    uint64_t found_count               # of the entries that the documents should have
    uint64_t missing_count             # of those, where the index promises them
    uint64_t stored_count
    Output entries
    Output values


def check_value_indexes(Transaction owner not None):
    cdef Text all_collections = Text(NULL, 0)
    cdef list findings = []
    cdef DocumentTables tables
    cdef RecordWalk walk
    cdef Tree tree
    cdef int code = values_open(owner.txn, &tree) or tables_open(owner.txn, 0, &tables)
    code = code or records_first(&walk, &tree, all_collections)
    while code == OK:
        if walk.record.state != INDEX_DROPPING:
            code = index_check(&tables, &tree, &walk, findings)
        code = code or records_next(&walk, all_collections)
    if code != E_NOT_FOUND:
        findings.append(f"V1: the value indexes cannot be read: {owner.txn.error.text.decode(errors='replace')}")
        error_clear(&owner.txn.error)
    return findings


cdef int index_check(DocumentTables* tables, Tree* tree, const RecordWalk* walk, list findings) except -1:
    """Append what is wrong with one index, and return an error code."""
    cdef Comparison comparison
    cdef int code
    comparison.found_count = 0
    comparison.missing_count = 0
    comparison.stored_count = 0
    output_init(&comparison.entries, 0)
    output_init(&comparison.values, 0)
    with nogil:
        code = documents_compare(&comparison, tables, tree, walk)
        code = code or entries_count(tree, walk.record.number, &comparison.stored_count)
    output_release(&comparison.entries)
    output_release(&comparison.values)
    if code == OK and (comparison.missing_count or comparison.stored_count != comparison.found_count):
        collection = walk.collection_key.data[:walk.collection_key.size].decode(errors="replace")
        findings.append(
            f"V1: value index {walk.record.number} of '{collection}' lacks {comparison.missing_count} entries, and has "
            f"{comparison.stored_count - comparison.found_count} wrong ones. Compact the database to rebuild it.")
    return code


cdef int documents_compare(Comparison* comparison, DocumentTables* tables, Tree* tree,
                           const RecordWalk* walk) noexcept nogil:
    cdef uint32_t collection = 0
    cdef RowScan scan
    cdef Item item
    cdef int code = collection_find(tables, walk.collection_key.data, walk.collection_key.size, &collection)
    code = code or scan_start(&scan, &tables.items, tables_set(collection, ITEM_DOCUMENT), 0, False)
    while code == OK:
        code = scan_next(&scan) or item_decode(tables.items.txn, scan.row_id, &scan.row, &item)
        code = code or item_entries_read(&comparison.entries, walk.record, &item, &comparison.values)
        code = code or entries_compare(comparison, tree,
                                       walk.record.state == INDEX_BUILT or item.etag <= walk.record.position)
    return OK if code == E_NOT_FOUND else code


cdef int entries_compare(Comparison* comparison, Tree* tree, bint are_promised) noexcept nogil:
    """Look up the entries of one document."""
    cdef const Entry* entry
    cdef size_t offset = 0
    cdef Value stored
    cdef int code
    while offset < comparison.entries.size:
        entry = <const Entry*>(comparison.entries.data + offset)
        code = tree_get(tree, entry_key(entry), entry.key_size, &stored)
        if code != OK and code != E_NOT_FOUND:
            return code
        if code == OK and stored.size == sizeof(EntryValue) and not memcmp(stored.data, &entry.value, stored.size):
            comparison.found_count += not is_repeated(&comparison.entries, entry)
        else:
            comparison.missing_count += are_promised
        offset += sizeof(Entry) + entry.key_size
    return OK


cdef bint is_repeated(const Output* entries, const Entry* entry) noexcept nogil:
    """Return whether an earlier entry has the same key, as for a list with an item twice."""
    cdef const Entry* earlier = <const Entry*>entries.data
    while earlier != entry:
        if keys_compare(Text(entry_key(earlier), earlier.key_size), Text(entry_key(entry), entry.key_size)) == 0:
            return True
        earlier = <const Entry*>(entry_key(earlier) + earlier.key_size)
    return False


cdef int entries_count(Tree* tree, uint32_t number, uint64_t* count) noexcept nogil:
    cdef uint8_t prefix[ENTRY_PREFIX_SIZE]
    cdef Cursor cursor
    entry_prefix_write(prefix, number, SECTION_IRREGULAR)
    cursor_init(&cursor, tree)
    cdef int code = cursor_seek(&cursor, prefix, ENTRY_PREFIX_SIZE)
    while stay_within(code, &cursor, prefix, sizeof(uint32_t)) == OK:
        count[0] += cursor.key_size < ENTRY_PREFIX_SIZE or cursor.key[sizeof(uint32_t)] != SECTION_MARKS
        code = cursor_next(&cursor)
    return OK if code == E_NOT_FOUND else code
