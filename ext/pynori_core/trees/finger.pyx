"""Fingers, which speed up gets, puts and deletes whose keys mostly ascend.

A *finger* remembers the path to the leaf of its last key, and the position there (`near`). The next key is first
looked for in that leaf from that position on. Only if it belongs elsewhere does the finger descend from the root.

The path is valid as long as the transaction's `stamp` is unchanged, which means that no page was allocated or freed
and nothing was rolled back. The finger also caches the writable copy of its leaf (`own`) until the next savepoint.
`finger.pxd` describes the functions.
"""

from libc.string cimport memcpy

from pynori_core.base cimport E_INVALID, E_NOT_FOUND, OK, unlikely
from pynori_core.storage cimport LEAF_RUN, TREE_INTEGER, Env, LeafEntry, PageHeader, txn_modify, txn_modify_range


cdef void finger_init(Finger* finger, Tree* tree) noexcept nogil:
    finger.tree = tree
    finger.path.depth = 0
    finger.stamp = 0


cdef int finger_get(Finger* finger, const void* key, size_t key_size, Value* value) noexcept nogil:
    cdef const LeafEntry* before = NULL
    cdef const uint8_t* leaf = NULL
    cdef int code = finger_move(finger, <const uint8_t*>key, key_size, &leaf)
    if code == OK:
        return tree_value(finger.tree, leaf, finger.near, value)
    if code == E_NOT_FOUND and finger.path.slots[finger.path.depth - 1] > 0:
        before = leaf_entry(leaf, finger.near)
    value.data = leaf_key(before) if before != NULL else NULL
    value.size = before.key_size if before != NULL else 0
    return code


cdef uint8_t* finger_reserve(Finger* finger, const void* key, size_t key_size, uint64_t value_size) noexcept nogil:
    cdef Tree* tree = finger.tree
    cdef const uint8_t* leaf = NULL
    cdef const LeafEntry* old = NULL
    cdef uint8_t* place
    cdef uint32_t start
    cdef int code = finger_move(finger, <const uint8_t*>key, key_size, &leaf)
    if code == OK:
        old = leaf_entry(leaf, finger.near)
    if key_size + value_size > INLINE_SIZE_MAX or (code != E_NOT_FOUND and (old == NULL or old.flags & LEAF_RUN)):
        return tree_reserve(tree, key, key_size, value_size, PUT_UPSERT)
    if old != NULL and old.value_size == value_size:
        start = <uint32_t>(leaf_value(old) - leaf)
        place = txn_modify_range(tree.txn, finger.path.pages[finger.path.depth - 1], start, start + old.value_size)
        return place + start if place != NULL else NULL
    if finger.own == NULL:
        finger.savepoint = savepoint_number(tree)
        finger.header = header_modify(tree)
        finger.own = txn_modify(tree.txn, finger.path.pages[finger.path.depth - 1])
    if unlikely(tree.txn.error.code != OK):
        return NULL
    if old == NULL:
        finger.header.entries += 1
    elif unlikely(not page_remove(finger.own, finger.near)):
        tree_corrupt(tree, finger.path.pages[finger.path.depth - 1], "entries overlap")
        return NULL
    place = finger_insert(finger, key, key_size, <uint32_t>value_size)
    return place + LEAF_KEY_OFFSET + key_size if place != NULL else NULL


cdef inline uint8_t* finger_insert(Finger* finger, const void* key, size_t key_size,
                                   uint32_t value_size) noexcept nogil:
    """As leaf_put, without looking up the leaf while its gap has room."""
    cdef uint32_t size = leaf_entry_size(key_size, value_size)
    cdef uint8_t* leaf = finger.own
    cdef uint8_t* place
    finger.near = finger.path.slots[finger.path.depth - 1]
    if unlikely(page_gap(leaf) < size + SLOT_SIZE):
        return leaf_put(finger.tree, &finger.path, leaf, key, key_size, value_size)
    run_note(leaf, finger.near, (<PageHeader*>leaf).insert_run + 1 if run_goes_on(leaf, finger.near) else 1)
    place = page_insert(leaf, finger.near, size)
    leaf_entry_fill(place, size, key, key_size, value_size)
    return place


cdef uint8_t* finger_update(Finger* finger, const void* key, size_t key_size, uint64_t* value_size) noexcept nogil:
    cdef const uint8_t* leaf = NULL
    if finger_move(finger, <const uint8_t*>key, key_size, &leaf) != OK:
        return NULL
    return entry_update(finger.tree, &finger.path, leaf, value_size)


cdef int finger_put(Finger* finger, const void* key, size_t key_size, const void* value,
                    uint64_t value_size) noexcept nogil:
    cdef uint8_t* place = finger_reserve(finger, key, key_size, value_size)
    if unlikely(place == NULL):
        return finger.tree.txn.error.code or E_INVALID
    if value_size:
        memcpy(place, value, value_size)
    return OK


cdef int finger_delete(Finger* finger, const void* key, size_t key_size) noexcept nogil:
    cdef const uint8_t* leaf = NULL
    cdef int code = finger_move(finger, <const uint8_t*>key, key_size, &leaf)
    if code != OK:
        return code
    finger.near -= finger.near > 0
    finger.tree.last_page = finger.path.pages[finger.path.depth - 1]   # the page that leaf_delete changes
    return leaf_delete(finger.tree, &finger.path, leaf) or pages_merge(finger.tree, &finger.path, finger.path.depth - 1)


cdef int finger_seek_before(Finger* finger, Cursor* cursor, const void* key, size_t key_size) noexcept nogil:
    cdef int code = finger_move(finger, <const uint8_t*>key, key_size, &cursor.leaf)
    cursor.path = finger.path
    if code == E_NOT_FOUND:
        return cursor_previous(cursor)
    return code or cursor_load(cursor)


cdef int finger_move(Finger* finger, const uint8_t* key, size_t key_size, const uint8_t** leaf) noexcept nogil:
    """Lead the path to the key, or with E_NOT_FOUND to where it belongs."""
    cdef Tree* tree = finger.tree
    cdef Path* path = &finger.path
    cdef bint found = False
    cdef int position = -1
    cdef int code
    if unlikely(not key_valid(tree, key_size)):
        return E_INVALID
    if path.depth and finger.stamp == tree.txn.stamp:
        if finger.own != NULL and finger.savepoint != savepoint_number(tree):
            finger.own = NULL
        leaf[0] = finger.own
        if leaf[0] == NULL:
            leaf[0] = tree_page(tree, path.pages[path.depth - 1], 0)
        if leaf[0] != NULL:
            position = finger_search(finger, leaf[0], key, key_size, &found)
    if position < 0:
        code = tree_descend(tree, key, key_size, path, leaf, &found)
        if code != OK:
            path.depth = 0
            return code
        finger.stamp = tree.txn.stamp
        finger.own = NULL
        finger.knows_bound = False
        position = path.slots[path.depth - 1]
    path.slots[path.depth - 1] = position
    finger.near = position if found or position == 0 else position - 1
    return OK if found else E_NOT_FOUND


cdef inline uint32_t savepoint_number(const Tree* tree) noexcept nogil:
    return (<const Env*>tree.txn.env).writer.savepoint


cdef inline int finger_search(Finger* finger, const uint8_t* leaf, const uint8_t* key, size_t key_size,
                              bint* found) noexcept nogil:
    """The position of the first entry >= key, if the key belongs to this leaf from `near` on; else negative."""
    cdef uint32_t count = page_count(leaf)
    cdef uint32_t position = finger.near
    cdef const LeafEntry* entry
    cdef int order
    while position < count and position < finger.near + 3:
        entry = leaf_entry(leaf, position)
        if unlikely(entry == NULL):
            return -1
        order = compare_keys(leaf_key(entry), entry.key_size, key, key_size)
        if order >= 0:
            found[0] = order == 0
            return <int>position if order == 0 or position > finger.near else -1
        position += 1
    if position == finger.near or not before_next_leaf(finger, key, key_size):
        return -1
    if position == count:
        return <int>count
    return leaf_search(leaf, finger.tree.flags & TREE_INTEGER, key, key_size, found)


cdef inline bint before_next_leaf(Finger* finger, const uint8_t* key, size_t key_size) noexcept nogil:
    """Whether the key lies below the separator that ends the finger's leaf."""
    if not finger.knows_bound:
        finger.knows_bound = bound_find(finger)
    return finger.knows_bound and (
        finger.bound == NULL or compare_keys(branch_key(finger.bound), finger.bound.key_size, key, key_size) > 0)


cdef bint bound_find(Finger* finger) noexcept nogil:
    """Find the separator that ends the leaf. Return False if a branch is damaged, which the descent will report."""
    cdef const Path* path = &finger.path
    cdef const uint8_t* page
    cdef int level
    finger.bound = NULL
    for level in range(path.depth - 2, -1, -1):
        page = tree_page(finger.tree, path.pages[level], path.depth - 1 - level)
        if unlikely(page == NULL):
            return False
        if path.slots[level] < page_count(page):
            finger.bound = branch_entry(page, path.slots[level])
            return finger.bound != NULL
    return True
