"""Reports what the bytes of a data file are used for: each tree, the engine's own structures, and free space.

These three add up to the size of the file. The engine's structures are the used pages outside any tree: headers,
catalog and bitmaps. On request, the live rows are also counted by collection, which reads all of them. The rest of the
tree of rows is dead rows, unused room in leaves, and slots.
"""

from libc.stdint cimport uint16_t

from pynori_core.base cimport OK
from pynori_core.documents cimport (
    DocumentStore, Snapshot, snapshot_begin, snapshot_end, snapshot_exception, store_enter_or_raise,
    store_leave_or_raise,
)
from pynori_core.storage cimport PAGE_SIZE, EnvStatistics, TreeHeader, env_statistics
from pynori_core.trees cimport Tree, tree_header, tree_open_id

cdef enum:
    TREES_MAX = 84                     # places of the first catalog page; a database has six trees


def space(DocumentStore store not None, bint collections=False):
    """Return the dict that __init__.pyi describes as `Space`. With `collections`, every row is read."""
    cdef Snapshot snapshot
    cdef EnvStatistics statistics
    cdef int code
    store_enter_or_raise(store)
    code = snapshot_begin(store, &snapshot)
    try:
        if code != OK:
            raise snapshot_exception(&snapshot, code)
        env_statistics(store.env, &statistics)
        trees = list_trees(&snapshot)
        used = sum(tree["branch_bytes"] + tree["leaf_bytes"] + tree["run_bytes"] for tree in trees)
        return {
            "file_bytes": statistics.file_pages * PAGE_SIZE,
            "free_bytes": statistics.free_pages * PAGE_SIZE,
            "structure_bytes": (statistics.file_pages - statistics.free_pages) * PAGE_SIZE - used,
            "version_bytes": statistics.scratch_bytes,
            "trees": trees,
            "collections": row_counts_of(store, &snapshot, None).collections if collections else [],
        }
    finally:
        snapshot_end(&snapshot)
        store_leave_or_raise(store)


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
