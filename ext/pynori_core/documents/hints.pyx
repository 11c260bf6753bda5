"""A cache from the hash of a document id to the location of its row, which saves a descent of the index of ids.

An entry is called a *hint*. The reader verifies it: the row must be alive in its snapshot and have the wanted id. A
stale or torn hint therefore only costs a normal lookup, so hints are never invalidated and lookups take no lock.

Each database has a hash table with four hints to a bucket. When the table is three quarters full, an empty one of four
times the size replaces it, within a limit for the whole process. An idle database returns to its first table. A
replaced table gives up its pages but stays mapped, because a reader may still be using it.

A hint is two words, each read and written atomically. The first has 24 bits of the hash and 40 of the row id. The
second has 7 bits of the hash, 44 of the page and 13 of the offset. A location that does not fit is not cached. A first
word of 0 marks an empty slot, since row ids begin at 1.
"""

from libc.stdint cimport UINT64_MAX
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from pynori_core.base cimport (
    ForkMark, atomic_add64, atomic_load32, atomic_load64, atomic_load_pointer, atomic_store32, atomic_store64,
    atomic_store_pointer, fork_watch, mutex_destroy, mutex_init, mutex_lock, mutex_unlock,
)

cdef extern from "pynori_memory.h":
    void* memory_take "pyn_memory_take"(size_t size, int populate) noexcept nogil
    void memory_give "pyn_memory_give"(void* memory, size_t size) noexcept nogil
    void memory_discard "pyn_memory_discard"(void* memory, size_t size) noexcept nogil

cdef enum:
    PLACES = 4                     # hints of a bucket
    BUCKET_WORDS = 8
    BUCKET_BYTES = 64
    HINT_BYTES = 16
    GROWTH = 4
    ROW_BITS = 40
    PAGE_BITS = 44
    OFFSET_BITS = 13

cdef uint64_t hints_owners = 0         # atomic
cdef uint64_t inherited_owners = 0     # these belong to the parent of a fork, and are in no list
cdef uint64_t grown_bytes = 0          # of the tables in use, without the first of each database; atomic
cdef uint64_t grown_bytes_max = UINT64_MAX     # atomic
cdef Hints* listed_hints = NULL
cdef Mutex listed_mutex                # guards the list; taken before the mutex of a Hints
cdef ForkMark listed_fork_mark


def limit_hints(uint64_t size_bytes=UINT64_MAX):
    """Limit the memory of all databases' hint tables: a table does not grow if the total would exceed this size."""
    atomic_store64(&grown_bytes_max, size_bytes)


def hints_memory():
    """Return the number of bytes that count towards the limit of `limit_hints`."""
    return atomic_load64(&grown_bytes)


def release_quiet_hints():
    """Reset each database that has had no read by id since the last call to its smallest table. Blocks."""
    cdef Hints* hints
    with nogil:
        mutex_lock(&listed_mutex)
        hints = listed_hints
        while hints != NULL:
            if not atomic_load32(&hints.is_used):
                shrink(hints)
            atomic_store32(&hints.is_used, False)
            hints = hints.next
        mutex_unlock(&listed_mutex)


cdef void hints_shrink(Hints* hints) noexcept nogil:
    mutex_lock(&listed_mutex)
    shrink(hints)
    mutex_unlock(&listed_mutex)


cdef void hints_init(Hints* hints) noexcept nogil:
    global listed_hints
    memset(hints, 0, sizeof(Hints))
    mutex_init(&hints.mutex)
    hints.owner = atomic_add64(&hints_owners, 1)
    mutex_lock(&listed_mutex)
    hints.next, hints.link = listed_hints, &listed_hints
    if hints.next != NULL:
        hints.next.link = &hints.next
    listed_hints = hints
    mutex_unlock(&listed_mutex)


cdef void hints_release(Hints* hints) noexcept nogil:
    cdef HintTable* table
    cdef HintTable* newer
    if hints.owner > inherited_owners:
        mutex_lock(&listed_mutex)
        hints.link[0] = hints.next
        if hints.next != NULL:
            hints.next.link = hints.link
        mutex_unlock(&listed_mutex)
        atomic_add64(&grown_bytes, -counted_bytes(hints.table))
    table = first_table(hints)
    while table != NULL:
        newer = table.newer
        memory_give(table.words, table.size_bytes)
        free(table)
        table = newer
    hints.table = NULL
    mutex_destroy(&hints.mutex)


cdef void hints_forget_all(void* argument) noexcept nogil:
    """Reset the list of tables and the memory count in the child of a fork."""
    global listed_hints, inherited_owners
    listed_hints, inherited_owners = NULL, hints_owners
    atomic_store64(&grown_bytes, 0)
    mutex_init(&listed_mutex)


cdef inline uint64_t* bucket_of(HintTable* table, uint64_t hash) noexcept nogil:
    return table.words + (hash & table.bucket_mask) * BUCKET_WORDS


cdef inline uint64_t first_tag(uint64_t hash) noexcept nogil:
    return hash >> ROW_BITS


cdef inline uint64_t second_tag(uint64_t hash) noexcept nogil:
    return (hash >> 33) & 0x7F


cdef bint hints_find(Hints* hints, uint64_t hash, Hint* hint) noexcept nogil:
    cdef HintTable* table = <HintTable*>atomic_load_pointer(<void**>&hints.table)
    cdef uint64_t* bucket
    cdef uint64_t first, second
    cdef int place
    if table == NULL:
        return False
    if not atomic_load32(&hints.is_used):      # storing every time would bounce the cache line between CPUs
        atomic_store32(&hints.is_used, True)
    bucket = bucket_of(table, hash)
    for place in range(PLACES):
        first = atomic_load64(bucket + 2 * place)
        if first == 0:
            return False           # places of a bucket are taken in order
        if first >> ROW_BITS != first_tag(hash):
            continue
        second = atomic_load64(bucket + 2 * place + 1)
        if second >> (PAGE_BITS + OFFSET_BITS) != second_tag(hash):
            return False
        hint.row_id = first & ((<uint64_t>1 << ROW_BITS) - 1)
        hint.page = (second >> OFFSET_BITS) & ((<uint64_t>1 << PAGE_BITS) - 1)
        hint.offset = <uint32_t>(second & ((1 << OFFSET_BITS) - 1))
        return True
    return False


cdef void hints_keep(Hints* hints, uint64_t hash, const Hint* hint) noexcept nogil:
    cdef HintTable* table = <HintTable*>atomic_load_pointer(<void**>&hints.table)
    cdef uint64_t* bucket
    cdef uint64_t first
    cdef int place = 0
    if hint.row_id >> ROW_BITS or hint.page >> PAGE_BITS or hint.offset >> OFFSET_BITS:
        return
    if table == NULL or should_grow(table):
        table = grow(hints, table)
        if table == NULL:
            return
    bucket = bucket_of(table, hash)
    while place < PLACES:
        first = atomic_load64(bucket + 2 * place)
        if first == 0:
            atomic_add64(&table.filled, 1)
            break
        if first >> ROW_BITS == first_tag(hash):
            break
        place += 1
    if place == PLACES:
        place = <int>(hint.row_id & (PLACES - 1))      # evict any hint; its next miss stores it again
    # The second word first: then a reader that finds the new first word finds its own second one.
    atomic_store64(bucket + 2 * place + 1,
                   second_tag(hash) << (PAGE_BITS + OFFSET_BITS) | hint.page << OFFSET_BITS | hint.offset)
    atomic_store64(bucket + 2 * place, first_tag(hash) << ROW_BITS | hint.row_id)


cdef inline uint64_t counted_bytes(const HintTable* table) noexcept nogil:
    return 0 if table == NULL or table.older == NULL else table.size_bytes


cdef inline bint should_grow(HintTable* table) noexcept nogil:
    if atomic_load64(&table.filled) < table.size_bytes // HINT_BYTES * 3 // 4 or table.size_bytes == HINTS_BYTES_MAX:
        return False
    return atomic_load64(&grown_bytes) - counted_bytes(table) + table.size_bytes * GROWTH \
        <= atomic_load64(&grown_bytes_max)


cdef HintTable* first_table(Hints* hints) noexcept nogil:
    cdef HintTable* table = hints.table
    while table != NULL and table.older != NULL:
        table = table.older
    return table


cdef HintTable* table_after(HintTable* full) noexcept nogil:
    """The next larger table, or the first. NULL: no memory."""
    cdef HintTable* made
    if full != NULL and full.newer != NULL:
        return full.newer
    made = <HintTable*>calloc(1, sizeof(HintTable))
    if made == NULL:
        return NULL
    made.older = full
    made.size_bytes = HINTS_BYTES_FIRST if full == NULL else full.size_bytes * GROWTH
    made.bucket_mask = made.size_bytes // BUCKET_BYTES - 1
    made.words = <uint64_t*>memory_take(made.size_bytes, 0)
    if made.words == NULL:
        free(made)
        return NULL
    if full != NULL:
        full.newer = made
    return made


cdef void change_table(Hints* hints, HintTable* table) noexcept nogil:
    """Switch to another table, and discard the pages of the old one. The caller holds the mutex.

    A thread that is still in the old table reads zeros or leaves a hint there, and both are harmless."""
    cdef HintTable* left = hints.table
    if table == NULL or table == left:
        return
    atomic_store_pointer(<void**>&hints.table, table)
    atomic_add64(&grown_bytes, counted_bytes(table) - counted_bytes(left))
    if left != NULL:
        memory_discard(left.words, left.size_bytes)
        atomic_store64(&left.filled, 0)


cdef HintTable* grow(Hints* hints, HintTable* full) noexcept nogil:
    """Replace `full` with the next larger table, unless another thread was first. Return the current table."""
    cdef HintTable* table
    mutex_lock(&hints.mutex)
    if hints.table == full:
        change_table(hints, table_after(full))
    table = hints.table
    mutex_unlock(&hints.mutex)
    return table


cdef void shrink(Hints* hints) noexcept nogil:
    mutex_lock(&hints.mutex)
    change_table(hints, first_table(hints))
    mutex_unlock(&hints.mutex)


mutex_init(&listed_mutex)
fork_watch(&listed_fork_mark, hints_forget_all, NULL)
