"""Counts the live rows and their bytes for each collection and kind, reusing most of a previous count.

A *group* is a range of SET_GROUP_ROWS consecutive etags. Rows never change, and a new row gets an etag above all
others. So once all etags of a group are assigned, the group can only lose rows, and it is unchanged as long as its
number of live rows is the same. A count remembers each such group's *shares*, its contributions to the totals. The next
count reads the bitmaps of live rows, and reads rows only in the groups that have changed.
"""

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from pynori_core.base cimport (
    E_CORRUPT, E_NOT_FOUND, OK, Output, load64, load64_be, output_append, output_init, output_release, popcount64,
)
from pynori_core.documents cimport (
    ITEM_KINDS, KINDS, DatabaseState, DocumentSnapshot, DocumentStore, Item, Snapshot, item_decode_head,
    rows_counted_all, snapshot_exception, snapshot_view, state_read, store_collection_name,
)
from pynori_core.trees cimport (
    SET_ALL, SET_BITMAP_SIZE, SET_GROUP_ROWS, SET_GROUP_SHIFT, Cursor, RowScan, Value, cursor_init, cursor_next,
    cursor_seek, cursor_value, scan_next, scan_start,
)

cdef enum:
    GROUP_SHARES_MAX = 32              # A group with more is read every time, which bounds the memory for each row.

cdef struct Total:
    uint64_t rows
    uint64_t size_bytes

cdef struct Share:                     # the live rows of one collection and kind in one group
    uint64_t group
    uint64_t size_bytes
    uint32_t collection
    uint16_t rows
    uint8_t kind

cdef struct RowCounting:
    Snapshot* snapshot
    DatabaseState state
    Total* totals                      # by collection, then by kind
    Output* shares                     # gets those of this count, by ascending group
    const Share* earlier               # the shares of an earlier count that have not been passed yet
    size_t earlier_count


@cython.final
cdef class RowCounts:
    """The live rows of one snapshot, by collection. It never changes, so any thread may use it."""

    cdef readonly list collections     # `CollectionSpace` in __init__.pyi, for each collection that has rows
    cdef uint64_t last_etag
    cdef uint64_t rows
    cdef Output shares

    def __cinit__(self):
        output_init(&self.shares, 0)

    def __dealloc__(self):
        output_release(&self.shares)

    def describe(self, DocumentSnapshot documents not None):
        """Return whether a snapshot of the same store has exactly the rows that were counted."""
        cdef DatabaseState state
        cdef Snapshot view
        cdef int code
        documents.enter()
        try:
            snapshot_view(&documents.snapshot, &view)
            code = state_read(&view.tables, &state)
            if code != OK:
                raise snapshot_exception(&view, code)
            return state.last_etag == self.last_etag and rows_counted_all(&state) == self.rows
        finally:
            documents.leave()


def count_rows(DocumentSnapshot documents not None, RowCounts earlier=None):
    """Count the rows of a snapshot. All of them are read, unless `earlier` is another count of the same store."""
    cdef Snapshot view
    documents.enter()
    try:
        snapshot_view(&documents.snapshot, &view)
        return row_counts_of(documents.store, &view, earlier)
    finally:
        documents.leave()


cdef RowCounts row_counts_of(DocumentStore store, Snapshot* snapshot, RowCounts earlier):
    cdef RowCounts counts = RowCounts.__new__(RowCounts)
    cdef RowCounting counting
    cdef int code = state_read(&snapshot.tables, &counting.state)
    if code != OK:
        raise snapshot_exception(snapshot, code)
    counts.last_etag = counting.state.last_etag
    counts.rows = rows_counted_all(&counting.state)
    counting.snapshot = snapshot
    counting.shares = &counts.shares
    counting.earlier = NULL if earlier is None else <const Share*>earlier.shares.data
    counting.earlier_count = 0 if earlier is None else earlier.shares.size // sizeof(Share)
    counting.totals = <Total*>calloc((<size_t>counting.state.collections + 1) * ITEM_KINDS, sizeof(Total))
    if counting.totals == NULL:
        raise MemoryError()
    try:
        with nogil:
            code = count_groups(&counting)
        if code != OK:
            raise snapshot_exception(snapshot, code)
        counts.collections = list_totals(store, &counting)
        return counts
    finally:
        free(counting.totals)


cdef list list_totals(DocumentStore store, RowCounting* counting):
    cdef const Total* total
    cdef uint64_t number
    collections = []
    for number in range(<uint64_t>counting.state.collections + 1):
        collection = {}
        for kind in range(1, ITEM_KINDS):
            name = KINDS[kind].name.decode()
            total = &counting.totals[number * ITEM_KINDS + kind]
            collection[f"{name}s"] = total.rows
            collection[f"{name}_bytes"] = total.size_bytes
        if any(collection.values()):
            collections.append({"name": store_collection_name(store, counting.snapshot, number), **collection})
    return collections


cdef int count_groups(RowCounting* counting) noexcept nogil:
    """Count each group that has a bitmap in the set of all rows."""
    cdef uint8_t first_key[16]         # set and group
    cdef uint32_t live_rows, word
    cdef Cursor cursor
    cdef Value bitmap
    cdef int code
    memset(first_key, 0, sizeof(first_key))
    cursor_init(&cursor, &counting.snapshot.tables.items.sets)
    code = cursor_seek(&cursor, first_key, sizeof(first_key))
    while code == OK:
        if cursor.key_size != sizeof(first_key):
            return E_CORRUPT
        if load64_be(cursor.key) != SET_ALL:
            break
        code = cursor_value(&cursor, &bitmap)
        if code != OK:
            return code
        if bitmap.size < SET_BITMAP_SIZE:
            return E_CORRUPT
        live_rows = 0
        for word in range(SET_BITMAP_SIZE // 8):
            live_rows += popcount64(load64(bitmap.data + 8 * word))
        code = count_group(counting, load64_be(cursor.key + 8), live_rows) or cursor_next(&cursor)
    return OK if code == E_NOT_FOUND else code


cdef int count_group(RowCounting* counting, uint64_t group, uint32_t live_rows) noexcept nogil:
    """Add a group to the totals, by its earlier shares if they still hold."""
    cdef Share read_shares[SET_GROUP_ROWS]
    cdef bint is_complete = group < (counting.state.last_etag + 1) >> SET_GROUP_SHIFT
    cdef size_t share_count = earlier_shares(counting, group, live_rows) if is_complete else 0
    cdef const Share* shares = counting.earlier
    cdef Total* total
    cdef size_t index
    cdef int code
    if share_count == 0:
        shares = read_shares
        code = read_group(counting.snapshot, group, live_rows, read_shares, &share_count)
        if code != OK:
            return code
    for index in range(share_count):
        if shares[index].collection > counting.state.collections:
            return E_CORRUPT
        total = &counting.totals[<uint64_t>shares[index].collection * ITEM_KINDS + shares[index].kind]
        total.rows += shares[index].rows
        total.size_bytes += shares[index].size_bytes
    if is_complete and share_count <= GROUP_SHARES_MAX:
        output_append(counting.shares, shares, share_count * sizeof(Share))  # If this fails, it is read next time.
    return OK


cdef size_t earlier_shares(RowCounting* counting, uint64_t group, uint32_t live_rows) noexcept nogil:
    """Move `counting.earlier` to a group, and return how many shares it has there, or 0 if they are outdated."""
    cdef size_t share_count = 0
    cdef uint32_t rows = 0
    while counting.earlier_count and counting.earlier.group < group:
        counting.earlier += 1
        counting.earlier_count -= 1
    while share_count < counting.earlier_count and counting.earlier[share_count].group == group:
        rows += counting.earlier[share_count].rows
        share_count += 1
    return share_count if rows == live_rows else 0


cdef int read_group(Snapshot* snapshot, uint64_t group, uint32_t live_rows, Share* shares,
                    size_t* share_count) noexcept nogil:
    """Read the live rows of a group into `shares`, which has room for one share for each of them."""
    cdef RowScan scan
    cdef Item item
    cdef size_t index
    cdef uint32_t _row
    cdef int code = scan_start(&scan, &snapshot.tables.items, SET_ALL, group << SET_GROUP_SHIFT, False)
    for _row in range(live_rows):
        code = code or scan_next(&scan) or item_decode_head(&snapshot.txn, scan.row_id, &scan.row, &item)
        if code != OK:
            return E_CORRUPT if code == E_NOT_FOUND else code
        index = share_count[0]
        while index and (shares[index - 1].collection != item.header.collection
                         or shares[index - 1].kind != item.header.kind):
            index -= 1
        if index == 0:
            shares[share_count[0]] = Share(group, 0, item.header.collection, 0, item.header.kind)
            share_count[0] += 1
            index = share_count[0]
        shares[index - 1].rows += 1
        shares[index - 1].size_bytes += scan.row.size
    return code
