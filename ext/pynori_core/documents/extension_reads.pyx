"""Extensions for Python: the work behind the methods of a DocumentSnapshot, each over a view that is entered."""

from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport E_NOT_FOUND, OK
from pynori_core.trees cimport RowScan, scan_next, scan_start


cdef int extensions_begin(ExtensionWalk* walk, Snapshot* view, uint8_t kind, str id, bytes prefix) except -1:
    """Nothing is found under what is too long for an id: it is taken as the empty one."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Text text = text_of(id)
    cdef size_t size = identifier_key(text.data, text.size, key) if text.size <= ID_SIZE_MAX and "\0" not in id else 0
    extension_walk(walk, &view.tables, extension_kind(kind), key, size, <const uint8_t*>prefix, <size_t>len(prefix))
    return 0


cdef bint extensions_found(Snapshot* view, int code) except -1:
    if code != OK and code != E_NOT_FOUND:
        raise snapshot_exception(view, code)
    return code == OK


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
    """One seek for each id: a 1 in the place of the zero behind its key lies behind all its names."""
    cdef ExtensionWalk walk
    cdef list found = []
    while <uint64_t>len(found) < count:
        extensions_begin(&walk, view, kind, after, b"")
        memcpy(walk.key, walk.prefix, walk.prefix_size)
        walk.key_size = walk.prefix_size
        walk.key[walk.key_size - 1] = 1
        walk.sought = True
        walk.is_foreign = False
        walk.prefix_size = 2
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
        extensions_found(view, item_decode(&view.txn, scan.row_id, &scan.row, &item))
        found.append(stream_item(store, view, &item, form))
    return found
