"""Lists the documents of a snapshot, and matches their ids against wildcard patterns.

A walk is an iterator over documents. This file starts one and advances it; listing.pxd declares its state. A walk by
prefix follows the index of ids. Any other follows a set of rows, such as a collection, in etag order. `start` is the
number of documents to skip, and `count` the most to return.
"""

from libc.string cimport memcmp, memcpy

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, E_TOO_LARGE, OK, store64_be
from pynori_core.trees cimport (
    SET_ALL, SET_BITMAP_SIZE, SET_GROUP_ROWS, SET_GROUP_SHIFT, IndexEntry, Table, Value, cursor_init, cursor_next,
    cursor_seek, cursor_value, cursor_value_ahead, scan_next, scan_start, set_previous, set_skip, table_row_ask,
    tree_get,
)

cdef enum:
    STEPS_AHEAD = 6                # how many steps ahead a walk by prefix prefetches rows
    OTHER_ROWS_MAX = 32            # rows of other kinds in a row, after which the bitmaps lead to the next document
    EMPTY_GROUP_MISSES = 64        # a group of rows without a document takes about as long as so many missed ids
    START_MISSES_MAX = 4096        # of starting a walk; its steps then pass over the rest

# ---- patterns

cdef extern from "pynori_wildcard.h":
    bint wildcard "pyn_wildcard"(const uint8_t* pattern, size_t size, const uint8_t* text,
                                 size_t text_size) noexcept nogil


cdef bint pattern_match(const uint8_t* patterns, size_t size, const uint8_t* text, size_t text_size) noexcept nogil:
    """Return whether a text matches one of several wildcard patterns, which are separated by `|`."""
    cdef size_t start = 0
    cdef size_t position
    for position in range(size + 1):
        if position == size or patterns[position] == c'|':
            if wildcard(patterns + start, position - start, text, text_size):
                return True
            start = position + 1
    return False


cdef int pattern_set(Pattern* pattern, const uint8_t* text, size_t size) noexcept nogil:
    if size > ID_SIZE_MAX:
        return E_TOO_LARGE
    pattern.size = identifier_key(text, size, pattern.text)
    return OK


# ---- starting

cdef void walk_init(Walk* walk, Snapshot* snapshot, uint64_t start, uint64_t count) noexcept nogil:
    walk.snapshot = snapshot
    walk.skip = start
    walk.left = count
    walk.is_prefix = False
    walk.documents_only = True
    walk.started = False
    walk.empty = False
    walk.beyond = False
    walk.matches.size = 0
    walk.exclude.size = 0
    walk.misses_left = <uint64_t>-1


cdef int walk_prefix(Walk* walk, Snapshot* snapshot, const uint8_t* prefix, size_t prefix_size,
                     const uint8_t* start_after, size_t start_after_size, uint64_t start,
                     uint64_t count) noexcept nogil:
    walk_init(walk, snapshot, start, count)
    if prefix_size > ID_SIZE_MAX or start_after_size > ID_SIZE_MAX:
        return E_TOO_LARGE
    walk.is_prefix = True
    walk.prefix_size = identifier_key(prefix, prefix_size, walk.prefix)
    walk.key_size = identifier_key(start_after, start_after_size, walk.key)
    walk.beyond = walk.key_size > 0
    if not walk.beyond or key_order(walk.key, walk.key_size, walk.prefix, walk.prefix_size) < 0:
        memcpy(walk.key, walk.prefix, walk.prefix_size)
        walk.key_size = walk.prefix_size
        walk.beyond = False
    cursor_init(&walk.cursor, &snapshot.tables.items.indexes[INDEX_ID])
    return OK


cdef int walk_set(Walk* walk, uint64_t set_id, uint64_t row_id, bint backwards) noexcept nogil:
    """Start a walk over a set at a row id. `walk.skip` rows are skipped at once, by the set's counts."""
    cdef uint64_t found
    cdef int code = OK
    if walk.skip:
        code = set_skip(&walk.snapshot.tables.items, set_id, row_id, walk.skip, backwards, &found)
        walk.skip = 0
        row_id = found
    if code == OK:
        code = scan_start(&walk.scan, &walk.snapshot.tables.items, set_id, row_id, backwards)
    walk.empty = code == E_NOT_FOUND
    return OK if walk.empty else code


cdef int walk_recent(Walk* walk, Snapshot* snapshot, uint64_t start, uint64_t count) noexcept nogil:
    """Start a walk over all documents, the last changed one first."""
    cdef DatabaseState state
    cdef int code
    walk_init(walk, snapshot, start, count)
    code = state_read(&snapshot.tables, &state)
    if code != OK:
        return code
    if rows_counted_all(&state) == state.documents:
        return walk_set(walk, SET_ALL, state.last_etag, True)
    walk.skip = 0
    walk.misses_left = START_MISSES_MAX
    code = scan_back_to_document(walk, state.last_etag, start)
    walk.misses_left = <uint64_t>-1
    walk.empty = code == E_NOT_FOUND
    return OK if walk.empty or code == E_TOO_LARGE else code


cdef int scan_back_to_document(Walk* walk, uint64_t etag, uint64_t skip) noexcept nogil:
    """Start a backward scan of all rows at the newest document up to an etag, after `skip` others. No row is read.

    E_TOO_LARGE means that the walk has no misses left. It can go on from the row that this has reached.
    """
    cdef Table* items = &walk.snapshot.tables.items
    cdef bint has_documents
    cdef uint8_t documents[SET_BITMAP_SIZE]
    cdef uint64_t first
    cdef int position, code
    while True:
        code = set_previous(items, SET_ALL, etag, &etag) or group_documents(items, etag >> SET_GROUP_SHIFT, documents)
        if code != OK:
            return code
        first = etag - etag % SET_GROUP_ROWS
        has_documents = False
        for position in range(<int>(etag - first), -1, -1):
            if not (documents[position >> 3] >> (position & 7)) & 1:
                continue
            if skip == 0:
                return scan_start(&walk.scan, items, SET_ALL, first + position, True)
            skip -= 1
            has_documents = True
        if first == 0:
            return E_NOT_FOUND
        etag = first - 1
        if has_documents:
            continue
        if walk.misses_left < EMPTY_GROUP_MISSES:
            walk.skip += skip
            return scan_start(&walk.scan, items, SET_ALL, etag, True) or E_TOO_LARGE
        walk.misses_left -= EMPTY_GROUP_MISSES


cdef int group_documents(Table* items, uint64_t group, uint8_t* documents) noexcept nogil:
    """Make the bitmap of the documents in a group of rows: the live rows that are in no set of another kind."""
    cdef Value bitmap
    cdef uint8_t kind
    cdef int index
    cdef int code = group_bitmap(items, SET_ALL, group, &bitmap)
    if code != OK:
        return code
    memcpy(documents, bitmap.data, SET_BITMAP_SIZE)
    for kind in range(ITEM_DOCUMENT + 1, ITEM_KINDS):
        code = group_bitmap(items, tables_set(0, kind), group, &bitmap)
        if code == E_NOT_FOUND:
            continue
        if code != OK:
            return code
        for index in range(SET_BITMAP_SIZE):
            documents[index] &= ~bitmap.data[index]
    return OK


cdef int group_bitmap(Table* items, uint64_t set_id, uint64_t group, Value* bitmap) noexcept nogil:
    cdef uint8_t key[16]
    cdef int code
    store64_be(key, set_id)
    store64_be(key + 8, group)
    code = tree_get(&items.sets, key, sizeof(key), bitmap)
    return E_CORRUPT if code == OK and bitmap.size < SET_BITMAP_SIZE else code


cdef int walk_collection(Walk* walk, Snapshot* snapshot, const uint8_t* name, size_t name_size, uint64_t start,
                         uint64_t count, bint descending) noexcept nogil:
    cdef DatabaseState state
    cdef uint32_t number
    cdef int code
    walk_init(walk, snapshot, start, count)
    code = walk_find(walk, name, name_size, &number)
    if code == OK and not walk.empty:
        code = state_read(&snapshot.tables, &state)
    if code != OK or walk.empty:
        return code
    return walk_set(walk, tables_set(number, ITEM_DOCUMENT), state.last_etag if descending else 0, descending)


cdef int walk_collection_since(Walk* walk, Snapshot* snapshot, const uint8_t* name, size_t name_size, uint64_t etag,
                               uint64_t count) noexcept nogil:
    cdef uint32_t number
    cdef int code
    walk_init(walk, snapshot, 0, count)
    code = walk_find(walk, name, name_size, &number)
    if code != OK or walk.empty:
        return code
    return walk_set(walk, tables_set(number, ITEM_DOCUMENT), etag + 1, False)


cdef int walk_find(Walk* walk, const uint8_t* name, size_t name_size, uint32_t* number) noexcept nogil:
    """Look up the number of a collection. If there is no such collection, mark the walk as empty."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef int code = E_NOT_FOUND
    number[0] = 0
    if name_size <= ID_SIZE_MAX:
        code = collection_find(&walk.snapshot.tables, key, identifier_key(name, name_size, key), number)
    walk.empty = code == E_NOT_FOUND
    return OK if walk.empty else code


cdef int walk_items(Walk* walk, Snapshot* snapshot, uint64_t etag, uint64_t count) noexcept nogil:
    """Start a walk over the items after an etag, including tombstones but not extensions."""
    walk_init(walk, snapshot, 0, count)
    walk.documents_only = False
    if etag == <uint64_t>-1:
        walk.empty = True
        return OK
    return walk_set(walk, SET_ALL, etag + 1, False)


# ---- stepping

cdef int walk_next(Walk* walk) noexcept nogil:
    cdef IndexEntry entry
    cdef int code = walk_next_entry(walk, &entry)
    return snapshot_row(walk.snapshot, &entry, &walk.item) if code == OK and walk.is_prefix else code


cdef int walk_next_entry(Walk* walk, IndexEntry* entry) noexcept nogil:
    """As walk_next, but a walk by prefix gives the entry of its document, and does not read the row."""
    cdef int code
    while True:
        if walk.left == 0 or walk.empty:
            return E_NOT_FOUND
        code = step_prefix(walk, entry) if walk.is_prefix else step_set(walk)
        if code != OK:
            walk.empty = code == E_NOT_FOUND
            return code
        if walk.skip == 0:
            walk.left -= 1
            return OK
        walk.skip -= 1


cdef int step_set(Walk* walk) noexcept nogil:
    cdef uint64_t passed = 0
    cdef int code
    while True:
        code = scan_next(&walk.scan)
        if code == OK:
            code = item_decode_head(&walk.snapshot.txn, walk.scan.row_id, &walk.scan.row, &walk.item)
        if code != OK or walk.item.header.kind == ITEM_DOCUMENT:
            return code or item_read_body(&walk.snapshot.txn, &walk.item)
        if not walk.documents_only and not kind_extends(walk.item.header.kind):
            return item_read_body(&walk.snapshot.txn, &walk.item)
        passed += 1
        if passed == OTHER_ROWS_MAX and walk.scan.backwards and walk.scan.set_id == SET_ALL:
            code = scan_back_to_document(walk, walk.scan.row_id, 0)
            if code != OK:
                return code


cdef int step_prefix(Walk* walk, IndexEntry* entry) noexcept nogil:
    cdef Value value
    cdef int code
    while True:
        if walk.started:
            code = cursor_next(&walk.cursor)
        else:
            code = step_prefix_first(walk)
        if code != OK:
            return code
        if walk.cursor.key_size < walk.prefix_size or memcmp(walk.cursor.key, walk.prefix, walk.prefix_size):
            return E_NOT_FOUND
        # The keys from here on are the change vectors of revisions, and not ids.
        if walk.cursor.key[0] >= KEY_OF_VECTOR:
            return E_NOT_FOUND
        code = cursor_value(&walk.cursor, &value)
        if code != OK:
            return code
        memcpy(entry, value.data, sizeof(IndexEntry))
        ask_ahead(walk)
        if (<Cover*>entry.cover).kind == ITEM_DOCUMENT and prefix_wanted(walk):
            return OK
        if not kind_known((<Cover*>entry.cover).kind):
            return entry_refuse(&walk.snapshot.txn, entry)
        if walk.misses_left == 0:
            return E_TOO_LARGE
        walk.misses_left -= 1


cdef inline void ask_ahead(Walk* walk) noexcept nogil:
    """Prefetch the row of an id some steps ahead. Rows are stored in etag order, so each would be a cache miss."""
    cdef Value value
    cdef const IndexEntry* entry
    if walk.skip == 0 and walk.matches.size == 0 and cursor_value_ahead(&walk.cursor, STEPS_AHEAD, &value) == OK:
        entry = <const IndexEntry*>value.data
        table_row_ask(&walk.snapshot.tables.items, entry.page, cover_offset(<const Cover*>entry.cover))


cdef int step_prefix_first(Walk* walk) noexcept nogil:
    cdef int code
    walk.started = True
    # A key cannot be empty, so start at the smallest one, which is a single zero byte.
    if walk.key_size == 0:
        walk.key[0] = 0
        walk.key_size = 1
    code = cursor_seek(&walk.cursor, walk.key, walk.key_size)
    if code == OK and walk.beyond and walk.cursor.key_size == walk.key_size and not memcmp(
            walk.cursor.key, walk.key, walk.key_size):
        code = cursor_next(&walk.cursor)
    return code


cdef bint prefix_wanted(Walk* walk) noexcept nogil:
    cdef const uint8_t* rest = walk.cursor.key + walk.prefix_size
    cdef size_t rest_size = walk.cursor.key_size - walk.prefix_size
    if walk.matches.size and not pattern_match(walk.matches.text, walk.matches.size, rest, rest_size):
        return False
    return not walk.exclude.size or not pattern_match(walk.exclude.text, walk.exclude.size, rest, rest_size)
