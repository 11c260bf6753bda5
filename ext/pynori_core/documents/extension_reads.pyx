"""Implements the methods of DocumentSnapshot that list extensions.

An *extension* is a row that is stored beside a document, such as a revision, a counter or an attachment
(extensions.pyx). A *view* is one call's private copy of a snapshot (snapshot.pyx). The caller must have entered the
snapshot, so that it stays open while these functions run.
"""

from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport E_NOT_FOUND, OK
from pynori_core.trees cimport RowScan, scan_next, scan_start


cdef int extensions_begin(ExtensionWalk* walk, Snapshot* view, uint8_t kind, str id, bytes prefix) except -1:
    """Start a walk over an id's extensions. An overlong id, or one with a zero byte, is treated as the empty id."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Text text = text_of(id)
    cdef size_t size = identifier_key(text.data, text.size, key) if text.size <= ID_SIZE_MAX and "\0" not in id else 0
    extension_walk(walk, &view.tables, extension_kind(kind), key, size, <const uint8_t*>prefix, <size_t>len(prefix))
    return 0


# Return True for OK and False for E_NOT_FOUND. Raise an exception for any other code.
cdef bint extensions_found(Snapshot* view, int code) except -1:
    if code != OK and code != E_NOT_FOUND:
        raise snapshot_exception(view, code)
    return code == OK


# Skip `start` extensions without reading their rows, then return up to `count`, ending at the name `last`.
cdef list extensions_list(DocumentStore store, Snapshot* view, ExtensionWalk* walk, bytes last, uint64_t start,
                          uint64_t count, ItemForm form):
    cdef list found = []
    cdef int order
    while <uint64_t>len(found) < count:
        walk.keys_only = start > 0
        if not extensions_found(view, extension_next(walk)):
            break
        if last is not None:
            order = key_order(walk.item.name, walk.item.name_size, <const uint8_t*>last, <size_t>len(last))
            if order < 0 if walk.backwards else order > 0:
                break
        if start:
            start -= 1
        else:
            found.append(stream_item(store, view, &walk.item, form))
    return found


cdef list extensions_owners(Snapshot* view, uint8_t kind, str after, uint64_t count):
    """Return up to `count` ids after `after` that have extensions of this kind.

    Each id costs one seek: replacing the zero byte after its key with 1 skips all the names of its extensions."""
    cdef ExtensionWalk walk
    cdef list found = []
    while <uint64_t>len(found) < count:
        extensions_begin(&walk, view, kind, after, b"")
        memcpy(walk.key, walk.prefix, walk.prefix_size)
        walk.key_size = walk.prefix_size
        walk.key[walk.key_size - 1] = 1
        walk.sought = True
        walk.is_foreign = False
        walk.prefix_size = 2  # match only KEY_OF_EXTENSION and the kind, so that any id is found
        if not extensions_found(view, extension_next(&walk)):
            break
        after = decode(walk.item.id, walk.item.header.id_size)
        found.append(after)
    return found


cdef list extensions_by_etag(DocumentStore store, Snapshot* view, uint64_t set_id, uint64_t first, uint64_t count,
                             bint backwards, ItemForm form):
    cdef RowScan scan
    cdef Item item
    cdef list found = []
    cdef bint more = extensions_found(view, scan_start(&scan, &view.tables.items, set_id, first, backwards))
    while more and <uint64_t>len(found) < count and extensions_found(view, scan_next(&scan)):
        extensions_found(view, item_decode_head(&view.txn, scan.row_id, &scan.row, &item))
        if form != FORM_NONE:
            extensions_found(view, item_read_body(&view.txn, &item))
        found.append(stream_item(store, view, &item, form))
    return found
