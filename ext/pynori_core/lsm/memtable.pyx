"""The memory table, which holds recent writes: a B+tree over records in an arena, behind a Bloom filter.

A *record* is one version of a key. The key's slot in a leaf points to the newest record, which links to the older
ones, so a snapshot can find the version as of its position. A node also holds the *head* of each key: eight bytes,
taken after the prefix that all keys between the node's bounds share. So a search seldom touches a record.

One writer changes the tree, under `mutex`. Readers take the mutex for each step until the table is *frozen*, that
is, closed to writes and waiting for its flush. Deleted ranges are kept apart; see ranges.pyx.
"""

from libc.stdint cimport SIZE_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memmove

from pynori_core.base cimport (
    Arena, Mutex, arena_init, arena_release, arena_take, atomic_load32, atomic_load64, atomic_store64, hash64,
    mutex_destroy, mutex_init, mutex_lock, mutex_unlock,
)

cdef extern from *:
    void prefetch "__builtin_prefetch"(const void* address) noexcept nogil

cdef enum:
    NODE_SLOTS = 32
    PREFETCHED_RECORDS = 6         # ahead of a pass
    BYTES_PER_FILTER_WORD = 512    # of a full memory table: 16 bits for an entry of 128 bytes

cdef struct Record:                # its entry follows
    Record* older
    uint64_t position

cdef struct Node:
    uint32_t count
    uint32_t skip                  # bytes that the keys between its bounds share
    uint64_t heads[NODE_SLOTS]
    Record* records[NODE_SLOTS]    # of a branch: the lowest key of child i + 1
    Node* previous                 # of a leaf
    Node* next

cdef struct Branch:
    Node node
    Node* children[NODE_SLOTS + 1]

cdef struct Memtable:
    uint32_t references
    uint32_t frozen                # atomic
    Mutex mutex
    Arena arena
    Node* root
    int height                     # 0: the root is a leaf
    uint64_t keys                  # counts new keys and splits; a Place is valid while this is unchanged
    Boundary* ranges               # the writer's; readers have the root of their snapshot until it is frozen
    uint64_t* filter               # atomic words
    uint64_t filter_words
    uint64_t position              # of its last entry
    uint64_t charged_bytes         # to the budget
    uint64_t begun_ms              # at its first entry
    uint64_t journal_begun         # Journal.bytes_written then
    Memtable* next                 # in the trash

cdef struct Place:                 # in the leaves
    Node* leaf
    int index
    uint64_t keys                  # Memtable.keys when it was found


cdef inline const uint8_t* record_entry(const Record* record) noexcept nogil:
    return <const uint8_t*>(record + 1)


cdef inline Key record_key(const Record* record) noexcept nogil:
    return NO_KEY if record == NULL else entry_key(record_entry(record))


cdef inline uint64_t key_hash(Key key) noexcept nogil:
    return hash64(key.data, key.size, 0)


cdef Node* node_new(Memtable* table, bint branch) noexcept nogil:
    cdef Node* node = <Node*>arena_take(&table.arena, sizeof(Branch) if branch else sizeof(Node), 8)
    if node != NULL:
        node.count = node.skip = 0
        node.previous = node.next = NULL
    return node


cdef Memtable* memtable_new(uint64_t full_bytes) noexcept nogil:
    cdef Memtable* table = <Memtable*>calloc(1, sizeof(Memtable))
    if table == NULL:
        return NULL
    mutex_init(&table.mutex)
    arena_init(&table.arena, SIZE_MAX)
    table.filter_words = full_bytes // BYTES_PER_FILTER_WORD + 1
    table.filter = <uint64_t*>calloc(table.filter_words, 8)
    table.root = node_new(table, False)
    if table.filter == NULL or table.root == NULL:
        memtable_free(table)
        return NULL
    return table


cdef void memtable_free(Memtable* table) noexcept nogil:
    mutex_destroy(&table.mutex)
    arena_release(&table.arena)
    free(table.filter)
    free(table)


cdef inline uint64_t* filter_word(const Memtable* table, uint64_t hash) noexcept nogil:
    return table.filter + ((hash >> 32) * table.filter_words >> 32)


cdef inline uint64_t filter_bits(uint64_t hash) noexcept nogil:
    cdef uint64_t one = 1
    return one << (hash & 63) | one << (hash >> 6 & 63) | one << (hash >> 12 & 63) | one << (hash >> 18 & 63)


cdef inline uint32_t node_search(const Node* node, Key key, bint* found) noexcept nogil:
    """The number of keys below `key`."""
    cdef uint64_t head = key_head(key, node.skip)
    cdef uint32_t low = 0
    cdef uint32_t high, middle
    cdef int order
    for middle in range(node.count):
        low += node.heads[middle] < head
    high = low
    while high < node.count and node.heads[high] == head:
        high += 1
    found[0] = False
    while low < high:
        middle = (low + high) // 2
        order = key_compare(record_key(node.records[middle]), key)
        if order == 0:
            found[0] = True
            return middle
        if order < 0:
            low = middle + 1
        else:
            high = middle
    return low


cdef inline void node_prefetch(const Node* node) noexcept nogil:
    cdef size_t line
    for line in range(sizeof(Node) // 64 + 1):
        prefetch(<const uint8_t*>node + line * 64)


cdef Place memtable_search(const Memtable* table, Key key, bint* found) noexcept nogil:
    """The place of the first key that is not below `key`; it may be behind the last one of its leaf."""
    cdef Node* node = table.root
    cdef uint32_t index
    for _level in range(table.height):
        index = node_search(node, key, found)
        node = (<Branch*>node).children[index + found[0]]
        node_prefetch(node)
    return Place(node, node_search(node, key, found), table.keys)


# Writing.

cdef inline void node_insert(Node* node, uint32_t index, Record* record) noexcept nogil:
    memmove(node.heads + index + 1, node.heads + index, (node.count - index) * 8)
    memmove(node.records + index + 1, node.records + index, (node.count - index) * sizeof(Record*))
    node.heads[index] = key_head(record_key(record), node.skip)
    node.records[index] = record
    node.count += 1


cdef void node_narrow(Node* node, const Record* low, const Record* high) noexcept nogil:
    """Recompute the shared prefix and the heads after the node's bounds have narrowed. NULL means unbounded."""
    cdef uint32_t skip = <uint32_t>key_shared(record_key(low), record_key(high))
    cdef uint32_t i
    if skip == node.skip:
        return
    node.skip = skip
    for i in range(node.count):
        prefetch(record_entry(node.records[i]))
    for i in range(node.count):
        node.heads[i] = key_head(record_key(node.records[i]), skip)


cdef bint node_split(Memtable* table, Branch* parent, uint32_t index, bint branch, const Record* low,
                     const Record* high) noexcept nogil:
    """Halves the full child `index`, whose bounds are `low` and `high`. False: no memory."""
    cdef Node* left = parent.children[index]
    cdef Node* right = node_new(table, branch)
    cdef Record* separator = left.records[NODE_SLOTS // 2]
    cdef uint32_t first = NODE_SLOTS // 2 + branch
    if right == NULL:
        return False
    left.count, right.count, right.skip = NODE_SLOTS // 2, NODE_SLOTS - first, left.skip
    memcpy(right.heads, left.heads + first, right.count * 8)
    memcpy(right.records, left.records + first, right.count * sizeof(Record*))
    if branch:
        memcpy((<Branch*>right).children, (<Branch*>left).children + first, (right.count + 1) * sizeof(Node*))
    else:
        right.previous, right.next = left, left.next
        if left.next != NULL:
            left.next.previous = right
        left.next = right
    node_narrow(left, low, separator)
    node_narrow(right, separator, high)
    memmove(parent.children + index + 2, parent.children + index + 1, (parent.node.count - index) * sizeof(Node*))
    parent.children[index + 1] = right
    node_insert(&parent.node, index, separator)
    return True


cdef bint memtable_link(Memtable* table, Record* record, Key key) noexcept nogil:
    """Insert the record, splitting full nodes on the way down so that a parent always has room. False: no memory."""
    cdef Node* node = table.root
    cdef Node* child
    cdef Record* low = NULL
    cdef Record* high = NULL
    cdef uint32_t index
    cdef bint found = False
    cdef int level
    if node.count == NODE_SLOTS:
        node = node_new(table, True)
        if node == NULL:
            return False
        (<Branch*>node).children[0] = table.root
        table.root = node
        table.height += 1
    level = table.height
    while level > 0:
        index = node_search(node, key, &found)
        index += found
        child = (<Branch*>node).children[index]
        node_prefetch(child)
        low = node.records[index - 1] if index > 0 else low
        if child.count == NODE_SLOTS:
            table.keys += 1        # places move
            if not node_split(table, <Branch*>node, index, level > 1, low,
                              node.records[index] if index < node.count else high):
                return False
            continue
        high = node.records[index] if index < node.count else high
        node = child
        level -= 1
    index = node_search(node, key, &found)
    if found:
        record.older = node.records[index]
        node.records[index] = record
    else:
        node_insert(node, index, record)
        table.keys += 1
    return True


cdef bint memtable_add(Memtable* table, const Entry* entry, uint64_t position) noexcept nogil:
    """Add a copy of the entry. The caller holds the table's mutex. Return False if memory runs out."""
    cdef Record* record = <Record*>arena_take(&table.arena, sizeof(Record) + entry.whole.size, 8)
    cdef uint64_t hash = key_hash(entry.key)
    cdef uint64_t* word = filter_word(table, hash)
    cdef Boundary* ranges
    cdef Entry kept
    if record == NULL:
        return False
    prefetch(word)
    record.older, record.position = NULL, position
    memcpy(record + 1, entry.whole.data, entry.whole.size)
    table.position = position
    if entry.kind != ENTRY_RANGE:
        if not memtable_link(table, record, entry.key):
            return False
        atomic_store64(word, word[0] | filter_bits(hash))
    elif key_compare(entry.key, entry.value) < 0:
        entry_read(record_entry(record), &kept)
        ranges = treap_delete(&table.arena, table.ranges, Interval(kept.key, kept.value), position)
        if ranges == NULL:
            return False
        table.ranges = ranges
    return True


# Reading. A record lives as long as its table.

cdef inline bint memtable_lock(Memtable* table) noexcept nogil:
    if atomic_load32(&table.frozen):
        return False
    mutex_lock(&table.mutex)
    return True


cdef inline const Record* record_at(const Record* record, uint64_t position) noexcept nogil:
    while record != NULL and record.position > position:
        record = record.older
    return record


cdef const Record* memtable_get(Memtable* table, Key key, uint64_t hash, uint64_t position) noexcept nogil:
    cdef Record* record
    cdef bint found = False
    cdef bint locked
    cdef Place place
    if ~atomic_load64(filter_word(table, hash)) & filter_bits(hash):
        return NULL
    locked = memtable_lock(table)
    place = memtable_search(table, key, &found)
    record = place.leaf.records[place.index] if found else NULL
    if locked:
        mutex_unlock(&table.mutex)
    return record_at(record, position)


cdef inline void place_prefetch(const Place* place, int direction) noexcept nogil:
    """Prefetch records ahead of a scan. They lie in the order of their writing, so each would be a cache miss."""
    cdef Node* leaf = place.leaf
    cdef int index = place.index + PREFETCHED_RECORDS * direction
    if place.index == 0 and leaf.next != NULL:
        node_prefetch(leaf.next)
    if index >= <int>leaf.count and leaf.next != NULL:
        index -= leaf.count
        leaf = leaf.next
    if 0 <= index < <int>leaf.count:
        prefetch(leaf.records[index])
        prefetch(<const uint8_t*>leaf.records[index] + 64)
        prefetch(<const uint8_t*>leaf.records[index] + 128)


cdef const Record* memtable_move(Memtable* table, Place* place, Key key, bint seeks, int direction,
                                 uint64_t position) noexcept nogil:
    """The next record as of `position`, or NULL. With `seeks`, the first at or above `key`, or backwards the last
    below it. Otherwise `key` is the one at `place`."""
    cdef const Record* record = NULL
    cdef bint locked = memtable_lock(table)
    cdef bint found = False
    if seeks or place.keys != table.keys:
        place[0] = memtable_search(table, key, &found)
        place.index -= seeks and direction > 0
    while record == NULL and place.leaf != NULL:
        place.index += direction
        if 0 <= place.index < <int>place.leaf.count:
            record = record_at(place.leaf.records[place.index], position)
            place_prefetch(place, direction)
        else:
            place.leaf = place.leaf.next if direction > 0 else place.leaf.previous
            place.index = -1 if direction > 0 or place.leaf == NULL else <int>place.leaf.count
    if locked:
        mutex_unlock(&table.mutex)
    return record
