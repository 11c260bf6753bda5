"""Fingers: gets and puts that begin at the place of the last one, for keys that mostly ascend.

A key in the same leaf costs two comparisons in place of a descent; any other key costs a descent. A finger belongs to
a write transaction. Other puts and deletes of the tree, and savepoints, may come in between; `tree_pack` may not.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.storage cimport BranchEntry, TreeHeader

cdef struct Finger:
    Tree* tree
    Path path                      # holds while Txn.stamp is `stamp`; depth 0: nowhere
    uint64_t stamp
    uint32_t near                  # position in the leaf of the last key, or of the entry before its place
    # These hold as long as the path does.
    uint8_t* own                   # the transaction's copy of the leaf, once the finger has changed it; else NULL
    TreeHeader* header             # writable, with `own`
    uint32_t savepoint             # its number when they were taken: behind the next one they are only kept copies
    const BranchEntry* bound       # the separator that ends the leaf; NULL: it is the last one
    bint knows_bound

cdef void finger_init(Finger* finger, Tree* tree) noexcept nogil
# As tree_get. With E_NOT_FOUND `value` is the *key* before the wanted one, if that lies in the same leaf; else NULL.
cdef int finger_get(Finger* finger, const void* key, size_t key_size, Value* value) noexcept nogil
# As tree_reserve and tree_put with PUT_UPSERT. An inline value whose size stays keeps its bytes until they are written.
cdef uint8_t* finger_reserve(Finger* finger, const void* key, size_t key_size, uint64_t value_size) noexcept nogil
cdef int finger_put(Finger* finger, const void* key, size_t key_size, const void* value,
                    uint64_t value_size) noexcept nogil
# As tree_update.
cdef uint8_t* finger_update(Finger* finger, const void* key, size_t key_size, uint64_t* value_size) noexcept nogil
cdef int finger_delete(Finger* finger, const void* key, size_t key_size) noexcept nogil        # E_NOT_FOUND
# As cursor_seek_before, for a cursor over the same tree.
cdef int finger_seek_before(Finger* finger, Cursor* cursor, const void* key, size_t key_size) noexcept nogil
