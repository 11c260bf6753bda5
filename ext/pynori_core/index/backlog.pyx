"""Reorders the documents that an index has yet to process, so that indexing them changes pages in sequence.

The *backlog* is the documents after a given etag. In etag order, their updates would be scattered all over the index.
`order_backlog` therefore puts the documents that the index already has first, sorted by their position in it. New
documents follow in etag order. The caller passes the resulting etags to `IndexWriter.feed`.
"""

from libc.stdlib cimport calloc, free, malloc

from pynori_core.base cimport (
    E_NOT_FOUND, E_NO_MEMORY, OK, Output, copied_bytes, load16, output_append, output_init, output_release,
    output_reserve,
)
from pynori_core.documents cimport ID_KEY_SIZE_MAX, ITEM_DOCUMENT, identifier_key, item_decode_head
from pynori_core.trees cimport Finger, RowScan, Tree, Value, finger_get, finger_init, scan_next, scan_start, tree_open

cdef enum:
    LISTED_BYTES = 64                  # for each document beside its key: its etag twice, and two SortItems

cdef struct Backlog:
    Output etags                       # ascending
    Output keys                        # each behind its size in two bytes
    size_t count
    Output ordered                     # etags
    size_t known_count


def order_backlog(IndexWriter writer not None, DocumentSnapshot documents not None, str collection,
                  uint64_t since_etag, size_t bytes_max):
    """Order as much of the backlog as can be listed in `bytes_max` bytes.

    Returns (the etags in their new order, how many leading ones the index already has, the highest etag)."""
    cdef Snapshot view
    cdef Backlog backlog
    cdef uint64_t set_id = 0
    cdef bint found = True
    cdef int code
    writer.merge()
    backlog.count = backlog.known_count = 0
    output_init(&backlog.etags, 0)
    output_init(&backlog.keys, 0)
    output_init(&backlog.ordered, 0)
    documents.enter()
    try:
        snapshot_view(&documents.snapshot, &view)
        code = feed_set(&view, collection, ITEM_DOCUMENT, &set_id, &found)
        if code == OK and found:
            with nogil:
                code = backlog_list(&backlog, &view, set_id, since_etag, bytes_max)
                code = code or backlog_order(&backlog, &writer.trees)
        if code == E_NO_MEMORY:
            raise MemoryError
        if code != OK and view.txn.error.code != OK:
            raise snapshot_exception(&view, code)
        writer.checked(code)
        last_etag = (<const uint64_t*>backlog.etags.data)[backlog.count - 1] if backlog.count else since_etag
        etags = copied_bytes(backlog.ordered.data, backlog.ordered.size) if backlog.count else b""
        return memoryview(etags).cast("Q"), backlog.known_count, last_etag
    finally:
        output_release(&backlog.etags)
        output_release(&backlog.keys)
        output_release(&backlog.ordered)
        documents.leave()


cdef int backlog_list(Backlog* backlog, Snapshot* view, uint64_t set_id, uint64_t since,
                      size_t bytes_max) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef uint16_t size
    cdef RowScan scan
    cdef Item item
    cdef int code = scan_start(&scan, &view.tables.items, set_id, since + 1, False)
    while code == OK and backlog.keys.size + backlog.count * LISTED_BYTES < bytes_max:
        code = scan_next(&scan) or item_decode_head(&view.txn, scan.row_id, &scan.row, &item)
        if code == OK and item.header.kind == ITEM_DOCUMENT:
            size = <uint16_t>identifier_key(item.id, item.header.id_size, key)
            output_append(&backlog.etags, &item.etag, sizeof(uint64_t))
            output_append(&backlog.keys, &size, sizeof(size))
            output_append(&backlog.keys, key, size)
            backlog.count += 1
            code = backlog.etags.failure or backlog.keys.failure
    return OK if code == E_NOT_FOUND else code


cdef int backlog_order(Backlog* backlog, IndexTrees* trees) noexcept nogil:
    """Fill `backlog.ordered`: known documents by position in the index, then new ones in etag order.

    New documents keep their order because it determines their entry ids."""
    cdef SortItem* items = <SortItem*>malloc(backlog.count * sizeof(SortItem) + 1)
    cdef uint64_t* etags = <uint64_t*>backlog.etags.data
    cdef const uint8_t* key = backlog.keys.data
    cdef uint8_t* is_known = <uint8_t*>calloc(backlog.count + 1, 1)
    cdef size_t index
    cdef int code = E_NO_MEMORY
    if items != NULL and is_known != NULL and output_reserve(&backlog.ordered, backlog.etags.size + 1):
        for index in range(backlog.count):
            items[index] = SortItem(0, key + 2, load16(key), <uint32_t>index)
            key += 2 + load16(key)
        code = sort_bytes(items, backlog.count, 0) or places_find(backlog, trees, items)
        code = code or sort_bytes(items, backlog.known_count, 8)
    if code == OK:
        for index in range(backlog.known_count):
            is_known[items[index].index] = True
            output_append(&backlog.ordered, &etags[items[index].index], sizeof(uint64_t))
        for index in range(backlog.count):
            if not is_known[index]:
                output_append(&backlog.ordered, &etags[index], sizeof(uint64_t))
    free(items)
    free(is_known)
    return code


cdef int places_find(Backlog* backlog, IndexTrees* trees, SortItem* items) noexcept nogil:
    """Reduce `items`, which are sorted by key, to the documents in the index, and set each `cache` to its position.

    The position is the first entry id. In a map-reduce index, entries belong to groups, so it is the rank of the key.
    """
    cdef const uint8_t* here
    cdef uint64_t place
    cdef size_t index
    cdef Finger finger
    cdef Value value
    cdef Tree rows
    cdef int code = tree_open(trees.txn, "reduce_counted", 14, &rows)
    cdef bint has_rows
    if code == E_NOT_FOUND:
        code = tree_open(trees.txn, "reduce_documents", 16, &rows)
    has_rows = code == OK
    finger_init(&finger, &rows if has_rows else &trees.documents)
    for index in range(backlog.count):
        if code != OK and code != E_NOT_FOUND:
            break
        code = finger_get(&finger, items[index].data, items[index].size, &value)
        if code == OK:
            here, place = value.data, index
            if not has_rows:
                varint_read(&here, here + value.size, &place)      # damage is reported later, by the feed
            items[backlog.known_count] = SortItem(place, NULL, 0, items[index].index)
            backlog.known_count += 1
    return OK if code == E_NOT_FOUND else code
