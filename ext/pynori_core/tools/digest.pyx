"""Computes hashes of a database's replicated rows, so that its instances can be compared.

Only live rows that are replicated count, and deletions do not. Each row has two hashes. The hash of its key assigns it
to one of DIGEST_RANGES *ranges*. The hash of its content covers its key, change vector and body. `digest_rows` either
sums the content hashes of each range, or lists the individual rows of selected ranges.

Etags, times, flags, content versions and the lists of extensions in a document's metadata are left out of the hashes.
All functions block.
"""

from libc.stdint cimport uint8_t, uint64_t

from pynori_core.base cimport (
    E_NOT_FOUND, E_NO_MEMORY, OK, Output, hash64, load64, output_append, output_init, output_release, store64,
)
from pynori_core.documents cimport (
    DATABASE_ID_SIZE, ITEM_CONFLICT, ITEM_FLAGS_LISTS, ITEM_FROM_INDEX, ITEM_KEY_SIZE_MAX, ITEM_REVISION, TRAVELS_NEVER,
    VECTOR_ENTRIES_MAX, VECTOR_TEXT_MAX, DatabaseState, DocumentSnapshot, DocumentTables, Item, Snapshot, VectorEntry,
    builder_borrow, builder_return, content_vector, content_vector_count, document_relist, item_decode, item_key,
    item_vector, kind_extends, kind_traits, state_read, vector_format,
)
from pynori_core.encoding cimport Builder
from pynori_core.trees cimport SET_ALL, RowScan, scan_next, scan_start

cdef enum:
    RANGE_BITS = 14
    RANGE_SIZE = 16                    # the sum of the hashes of its rows, and their number: u64 each
    DIGEST_STEP_ROWS = 65536           # of one call, so that no snapshot is held for long
    DIGEST_STEP_BYTES = 67108864
    DIGEST_ENTRIES_SIZE_MAX = 1572864  # a DigestEntry for each row of a step

cdef packed struct DigestEntry:
    uint64_t key
    uint64_t content
    uint64_t etag

DIGEST_RANGES = 1 << RANGE_BITS


cdef inline bint digest_counts(const Item* item, bint has_output) noexcept nogil:
    if item.header.flags & ITEM_FROM_INDEX and not has_output:
        return False
    return kind_traits(item.header.kind).travels != TRAVELS_NEVER \
        and (item.body_size != 0 or item.header.kind == ITEM_CONFLICT)


cdef inline uint64_t digest_key(const Item* item) noexcept nogil:
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    return hash64(key, item_key(item, key), 0)


cdef int digest_unlist(Item* item, Builder* builder) noexcept nogil:
    """Point a document's body at a copy in the builder, from whose metadata the lists of extensions are removed."""
    if item.body_size == 0 or kind_extends(item.header.kind):
        return OK
    cdef int code = document_relist(builder, item.body, item.body_size, NULL)
    item.body = builder.data
    item.body_size = builder.size
    return code


cdef uint64_t digest_content(const DocumentTables* tables, const Item* item, uint64_t key) noexcept nogil:
    """Return the content hash. For a revision that is the hash of its key, which covers its time and change vector."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef int index
    if item.header.kind == ITEM_REVISION:
        return key
    for index in range(item_vector(tables, item, vector)):
        key += hash64(vector[index].id, DATABASE_ID_SIZE, vector[index].etag)
    return hash64(item.body, item.body_size, key)


cdef int digest_step(Snapshot* view, uint64_t* after, uint8_t* sums, const uint8_t* wanted, Builder* builder,
                     Output* entries, bint has_output) noexcept nogil:
    """Hash a bounded number of rows, and advance `after`. Return E_NOT_FOUND when there are no more rows."""
    cdef uint64_t rows = 0, size = 0, place
    cdef DigestEntry entry
    cdef RowScan scan
    cdef Item item
    cdef int code = scan_start(&scan, &view.tables.items, SET_ALL, after[0] + 1, False)
    while code == OK and rows < DIGEST_STEP_ROWS and size < DIGEST_STEP_BYTES:
        code = scan_next(&scan) or item_decode(&view.txn, scan.row_id, &scan.row, &item)
        if code != OK:
            break
        after[0] = entry.etag = item.etag
        rows += 1
        size += max(scan.row.size, item.body_size)
        if not digest_counts(&item, has_output):
            continue
        entry.key = digest_key(&item)
        place = entry.key >> (64 - RANGE_BITS)
        if wanted != NULL and not wanted[place]:
            continue
        if item.header.flags & ITEM_FLAGS_LISTS:
            code = digest_unlist(&item, builder)
            if code != OK:
                break
        entry.content = digest_content(&view.tables, &item, entry.key)
        if wanted != NULL:
            output_append(entries, &entry, sizeof(DigestEntry))
            code = entries.failure
        else:
            place *= RANGE_SIZE
            store64(sums + place, load64(sums + place) + entry.content)
            store64(sums + place + 8, load64(sums + place + 8) + 1)
    return code


def digest_rows(DocumentSnapshot snapshot not None, uint64_t after, bytearray sums, bytes wanted,
                bint has_output=False):
    """Read some rows behind an etag. Returns where to go on (0: at the end), and entries.

    Either each row is added to `sums`, two u64 for each range. Or `wanted` has a byte for each range, and each row of a
    range whose byte is not 0 gives an entry: hash of the key, hash of the content, etag (u64 each).
    The output documents of indexes count only with `has_output`.
    """
    cdef uint8_t* sums_data = NULL
    cdef const uint8_t* wanted_data = NULL
    cdef Builder* builder
    cdef Output entries
    cdef Snapshot view
    cdef int code = E_NO_MEMORY
    if wanted is not None and len(wanted) == DIGEST_RANGES:
        wanted_data = <const uint8_t*><const char*>wanted
    elif wanted is None and sums is not None and len(sums) == DIGEST_RANGES * RANGE_SIZE:
        sums_data = <uint8_t*><char*>sums
    else:
        raise ValueError("sums or wanted must have a value for each range")
    view_enter(snapshot, &view)
    output_init(&entries, DIGEST_ENTRIES_SIZE_MAX)
    try:
        with nogil:
            builder = builder_borrow()
            if builder != NULL:
                code = digest_step(&view, &after, sums_data, wanted_data, builder, &entries, has_output)
                builder_return(builder)
        view_leave(snapshot, &view, code)
        return after if code == OK else 0, entries.data[:entries.size] if entries.size else b""
    finally:
        output_release(&entries)


cdef int digest_find(Snapshot* view, uint64_t etag, RowScan* scan, Item* item) noexcept nogil:
    """Read the live row with this etag. Return E_NOT_FOUND if it is not alive."""
    cdef int code = scan_start(scan, &view.tables.items, SET_ALL, etag, False) or scan_next(scan)
    if code == OK and scan.row_id != etag:
        return E_NOT_FOUND
    return code or item_decode(&view.txn, etag, &scan.row, item)


def digest_row(DocumentSnapshot snapshot not None, uint64_t etag):
    """The hash of a live row's content, its time in ticks, and its body as it travels; None: the row is not alive."""
    cdef Builder* builder = NULL
    cdef Snapshot view
    cdef RowScan scan
    cdef Item item
    view_enter(snapshot, &view)
    cdef int code = digest_find(&view, etag, &scan, &item)
    try:
        if code == OK:
            builder = builder_borrow()
            code = E_NO_MEMORY if builder == NULL else digest_unlist(&item, builder)
            if code == OK:
                return (digest_content(&view.tables, &item, digest_key(&item)), item.header.last_modified,
                        item.body[:item.body_size])
    finally:
        if builder != NULL:
            builder_return(builder)
        view_leave(snapshot, &view, code)


def content_change_vector(DocumentSnapshot snapshot not None, uint64_t etag):
    """Return the change vector that a live document's content was written with, or "" if that is the row's own."""
    cdef char text[VECTOR_TEXT_MAX]
    cdef size_t size = 0
    cdef Snapshot view
    cdef RowScan scan
    cdef Item item
    view_enter(snapshot, &view)
    cdef int code = digest_find(&view, etag, &scan, &item)
    if code == OK and item.name_size and not kind_extends(item.header.kind):
        size = vector_format(content_vector(item.name), content_vector_count(item.name_size), text)
    view_leave(snapshot, &view, code)
    return text[:size].decode("ascii")


def purged_etag(DocumentSnapshot snapshot not None):
    """The etag of the last deletion that was dropped; 0: none ever was."""
    cdef DatabaseState state
    cdef Snapshot view
    view_enter(snapshot, &view)
    view_leave(snapshot, &view, state_read(&view.tables, &state))
    return state.purged_etag
