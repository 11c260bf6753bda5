"""Writes the history of a document, and searches all revisions by their flags, without a Python object for each row.

A search has two stages. `flagged_revisions` lists the etags of the revisions that have a flag, and
`select_revisions` reads one page of such a list as *heads*, which are items without their JSON. `write_revisions`
then writes those. A list of etags is a bytes object with eight bytes for each, in descending order.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memchr, memset

from pynori_core.base cimport E_CONFLICT, E_NOT_FOUND, error_clear, let_others_run, load64, load64_be, store64_be
from pynori_core.documents cimport (
    FORM_FULL, FORM_METADATA, FORM_NONE, ID_KEY_SIZE_MAX, ID_SIZE_MAX, ITEM_REVISION, REVISION_NAME_SIZE,
    DocumentSnapshot, ExtensionWalk, Item, ItemForm, Snapshot, StreamItem, extension_next, extension_seek,
    extension_walk, identifier_key, item_decode, item_decode_head, item_write, snapshot_exception, snapshot_find,
    snapshot_view, store_keep_output, store_take_output, stream_item, tables_set,
)
from pynori_core.trees cimport SET_ALL, RowScan, scan_next, scan_start, set_contains, tree_get64
from pynori_core.trees cimport Value as StoredValue


def write_history(DocumentSnapshot documents not None, str id not None, uint64_t before_ticks, uint64_t start,
                  uint64_t count, bint metadata_only, size_t count_max, size_t size_bytes_max):
    """Write a page of a document's revisions, newest first, with commas between them. Later ones are left out.

    Returns None if the page has more than `count_max` revisions, or if they have more than `size_bytes_max` as stored.
    """
    cdef bytes id_text = id.encode()
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef uint8_t first_name[REVISION_NAME_SIZE]
    cdef size_t written = 0
    cdef size_t size_bytes = 0
    cdef Output* output = NULL
    cdef ExtensionWalk walk
    cdef Snapshot view
    cdef int code = OK
    if len(id_text) > ID_SIZE_MAX or memchr(<const char*>id_text, 0, len(id_text)) != NULL:
        return b""
    memset(first_name, 0xFF, REVISION_NAME_SIZE)
    store64_be(first_name, before_ticks)
    documents.enter()
    try:
        output = store_take_output(documents.store)
        snapshot_view(&documents.snapshot, &view)
        extension_walk(&walk, &view.tables, ITEM_REVISION, key, identifier_key(id_text, len(id_text), key), key, 0)
        walk.backwards = True
        extension_seek(&walk, first_name, REVISION_NAME_SIZE)
        while code == OK and written < count:
            walk.keys_only = start > 0
            code = extension_next(&walk)
            if code != OK:
                break
            if start:
                start -= 1
                continue
            written += 1
            size_bytes += walk.item.body_size
            if written > count_max or size_bytes > size_bytes_max:
                return None
            list_separate(output)
            code = item_write(&view.tables, &walk.item, FORM_METADATA if metadata_only else FORM_FULL, output, NULL,
                              NULL)
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
        return output_bytes(output)
    finally:
        if output != NULL:
            store_keep_output(documents.store, output)
        documents.leave()


def write_revisions(DocumentSnapshot documents not None, list heads not None, bint metadata_only):
    """Write the revisions of some heads from this snapshot, with commas between them. None is written as null."""
    cdef ItemForm form = FORM_METADATA if metadata_only else FORM_FULL
    cdef Output* output = NULL
    cdef StreamItem head
    cdef StoredValue row
    cdef Snapshot view
    cdef Item item
    cdef int code
    documents.enter()
    try:
        output = store_take_output(documents.store)
        snapshot_view(&documents.snapshot, &view)
        for head in heads:
            list_separate(output)
            if head is None:
                word_write(output, "null")
                continue
            code = (tree_get64(&view.tables.items.rows, head.etag, &row)
                    or item_decode(&view.txn, head.etag, &row, &item)
                    or item_write(&view.tables, &item, form, output, NULL, NULL))
            if code != OK:
                raise snapshot_exception(&view, code)
        return output_bytes(output)
    finally:
        if output != NULL:
            store_keep_output(documents.store, output)
        documents.leave()


def flagged_revisions(DocumentSnapshot documents not None, uint32_t flag, uint64_t after, uint64_t until,
                      uint64_t steps_max):
    """List the revisions with a flag whose etags are above `after` and at most `until`, newest first.

    It reads at most `steps_max` revisions. Returns their etags, and the etag above which the list is complete.
    """
    cdef uint64_t reached = until
    cdef Snapshot view
    cdef Output etags
    cdef int code
    documents.enter()
    output_init(&etags, 0)
    try:
        snapshot_view(&documents.snapshot, &view)
        with nogil:
            code = revisions_scan(&view, flag, after, &reached, steps_max, &etags) or etags.failure
        if code != OK:
            raise snapshot_exception(&view, code)
        return output_bytes(&etags), reached
    finally:
        output_release(&etags)
        documents.leave()


cdef int revisions_scan(Snapshot* snapshot, uint32_t flag, uint64_t after, uint64_t* reached, uint64_t steps_left,
                        Output* etags) noexcept nogil:
    cdef RowScan scan
    cdef Item item
    cdef int code = scan_start(&scan, &snapshot.tables.items, tables_set(0, ITEM_REVISION), reached[0], True)
    while code == OK:
        code = scan_next(&scan)
        if code != OK or scan.row_id <= after:
            break
        if steps_left == 0:
            reached[0] = scan.row_id
            return OK
        steps_left -= 1
        code = item_decode_head(&snapshot.txn, scan.row_id, &scan.row, &item)
        if code == OK and item.header.flags & flag and item.body_size:
            output_append(etags, &item.etag, sizeof(uint64_t))
    reached[0] = after
    return OK if code == E_NOT_FOUND else code


def select_revisions(DocumentSnapshot documents not None, bytes etags not None, bint in_bin, uint64_t since_ticks,
                     uint64_t start, uint64_t count):
    """Return a page of those listed revisions that still exist and are not older than `since_ticks`, as heads.

    in_bin: only those count that are the last revision of a document that is gone.
    """
    cdef const uint8_t* listed = etags
    cdef size_t listed_count = <size_t>len(etags) // sizeof(uint64_t)
    cdef size_t index = 0
    cdef list heads = []
    cdef Snapshot view
    cdef Output items
    cdef Item item
    cdef int code = OK
    documents.enter()
    output_init(&items, 0)
    try:
        snapshot_view(&documents.snapshot, &view)
        with nogil:
            while code == OK and index < listed_count and items.size // sizeof(Item) < count:
                code = revision_select(&view, load64(listed + index * sizeof(uint64_t)), in_bin, since_ticks, &item)
                index += 1
                if code == E_NOT_FOUND:
                    code = OK
                elif code == OK and start:
                    start -= 1
                elif code == OK:
                    output_append(&items, &item, sizeof(Item))
                    code = items.failure
        if code != OK:
            raise snapshot_exception(&view, code)
        for index in range(items.size // sizeof(Item)):
            let_others_run(index)
            heads.append(stream_item(documents.store, &view, <const Item*>items.data + index, FORM_NONE))
        return heads
    finally:
        output_release(&items)
        documents.leave()


cdef int revision_select(Snapshot* snapshot, uint64_t etag, bint in_bin, uint64_t since_ticks,
                         Item* item) noexcept nogil:
    """Read the revision with an etag. Return E_NOT_FOUND if it is gone or not wanted."""
    cdef StoredValue row
    cdef int code
    if not set_contains(&snapshot.tables.items, SET_ALL, etag):
        return snapshot.txn.error.code or E_NOT_FOUND
    code = tree_get64(&snapshot.tables.items.rows, etag, &row) or item_decode_head(&snapshot.txn, etag, &row, item)
    if code != OK:
        return code
    if item.header.kind != ITEM_REVISION or item.name_size != REVISION_NAME_SIZE or item.header.id_size > ID_SIZE_MAX:
        return E_NOT_FOUND
    if load64_be(item.name) < since_ticks:
        return E_NOT_FOUND
    return revision_ends_history(snapshot, item) if in_bin else OK


cdef int revision_ends_history(Snapshot* snapshot, const Item* revision) noexcept nogil:
    """Return E_NOT_FOUND if the revision has a later one, or if its document exists."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t key_size = identifier_key(revision.id, revision.header.id_size, key)
    cdef ExtensionWalk walk
    cdef Item document
    cdef int code
    extension_walk(&walk, &snapshot.tables, ITEM_REVISION, key, key_size, key, 0)
    walk.backwards = True
    walk.keys_only = True
    code = extension_next(&walk)
    if code != OK:
        return code
    if walk.item.etag != revision.etag:
        return E_NOT_FOUND
    code = snapshot_find(snapshot, key, key_size, &document)
    if code == E_NOT_FOUND or code == E_CONFLICT:
        error_clear(&snapshot.txn.error)
        return OK
    return code or E_NOT_FOUND
