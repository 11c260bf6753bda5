"""What the bytes of a data file are used for: each tree, the engine's own pages, free space; by collection on request.

Trees, own pages and free space add up to the data file. Pages in use that no tree has are headers, catalog and
bitmaps. Bytes by collection are those of live rows, counted by a walk over all of them; what is left of the rows' tree
is dead rows, room in leaves, and slots.
"""

from libc.stdint cimport uint16_t, uint64_t
from libc.stdlib cimport calloc, free

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, OK
from pynori_core.documents cimport (
    ITEM_KINDS, KINDS, DatabaseState, DocumentStore, Item, Snapshot, item_decode, snapshot_begin, snapshot_end,
    snapshot_exception, state_read, store_collection_name, store_enter_or_raise, store_leave_or_raise,
)
from pynori_core.storage cimport PAGE_SIZE, EnvStatistics, TreeHeader, env_statistics
from pynori_core.trees cimport SET_ALL, RowScan, Tree, scan_next, scan_start, tree_header, tree_open_id

cdef enum:
    TREES_MAX = 84                     # places of the first catalog page; a database has five trees

cdef struct Total:
    uint64_t rows
    uint64_t size_bytes


def space(DocumentStore store not None, bint collections=False):
    """A dict, `Space` in __init__.pyi. With `collections` every row is looked at."""
    cdef Snapshot snapshot
    cdef EnvStatistics statistics
    cdef object found = None
    cdef object exception = None
    cdef int code
    store_enter_or_raise(store)
    try:
        code = snapshot_begin(store, &snapshot)
        if code == OK:
            env_statistics(store.env, &statistics)
            trees = list_trees(&snapshot)
            used = sum(tree["branch_bytes"] + tree["leaf_bytes"] + tree["run_bytes"] for tree in trees)
            found = {
                "file_bytes": statistics.file_pages * PAGE_SIZE,
                "free_bytes": statistics.free_pages * PAGE_SIZE,
                "structure_bytes": (statistics.file_pages - statistics.free_pages) * PAGE_SIZE - used,
                "version_bytes": statistics.scratch_bytes,
                "trees": trees,
                "collections": list_collections(store, &snapshot, &code) if collections else [],
            }
        if code != OK:
            exception = snapshot_exception(&snapshot, code)
        snapshot_end(&snapshot)
    finally:
        store_leave_or_raise(store)
    if exception is not None:
        raise exception
    return found


cdef list list_trees(Snapshot* snapshot):
    cdef Tree tree
    cdef const TreeHeader* header
    cdef uint16_t id
    found = []
    for id in range(TREES_MAX):
        if tree_open_id(&snapshot.txn, id, &tree) != OK:
            continue
        header = tree_header(&tree)
        if header != NULL:
            found.append({
                "name": header.name[:header.name_size].decode("utf-8", "replace"), "entries": header.entries,
                "branch_bytes": header.branch_pages * PAGE_SIZE, "leaf_bytes": header.leaf_pages * PAGE_SIZE,
                "run_bytes": header.run_pages * PAGE_SIZE,
            })
    return found


cdef list list_collections(DocumentStore store, Snapshot* snapshot, int* code):
    cdef DatabaseState state
    cdef Total* totals
    cdef const Total* total
    cdef uint64_t number
    code[0] = state_read(&snapshot.tables, &state)
    if code[0] != OK:
        return []
    totals = <Total*>calloc((<size_t>state.collections + 1) * ITEM_KINDS, sizeof(Total))
    if totals == NULL:
        raise MemoryError()
    try:
        with nogil:
            code[0] = add_up_rows(snapshot, state.collections, totals)
        found = []
        for number in range(<uint64_t>state.collections + 1):
            collection = {}
            for kind in range(1, ITEM_KINDS):
                name, total = KINDS[kind].name.decode(), &totals[number * ITEM_KINDS + kind]
                collection[f"{name}s"], collection[f"{name}_bytes"] = total.rows, total.size_bytes
            if any(collection.values()):
                found.append({"name": store_collection_name(store, snapshot, number), **collection})
        return found
    finally:
        free(totals)


cdef int add_up_rows(Snapshot* snapshot, uint64_t collections, Total* totals) noexcept nogil:
    """totals: by collection, then by kind."""
    cdef RowScan scan
    cdef Item item
    cdef Total* total
    cdef int code = scan_start(&scan, &snapshot.tables.items, SET_ALL, 0, False)
    while code == OK:
        code = scan_next(&scan)
        if code == OK:
            code = item_decode(&snapshot.txn, scan.row_id, &scan.row, &item)
        if code == OK and item.header.collection > collections:
            code = E_CORRUPT
        if code == OK:
            total = &totals[<uint64_t>item.header.collection * ITEM_KINDS + item.header.kind]
            total.rows += 1
            total.size_bytes += scan.row.size
    return OK if code == E_NOT_FOUND else code
