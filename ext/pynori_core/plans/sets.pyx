"""Sets of entries while a plan runs: a list of ids, or one bit for each id once that is cheaper.

An `EntrySet` starts as a list, and turns into a bitmap when it outgrows `listed_max`. Ids may be added in any order.
`set_finish` must then be called before the set is read; it sorts a list, and sets `count`. Running out of memory
while adding sets `list.failed`, which `set_finish` reports.
"""

from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy

from pynori_core.base cimport OK, load64, trailing_zeros64, unlikely
from pynori_core.index cimport (
    BLOCK_BITS, BLOCK_RUN, BLOCK_RUN_MAX, ID_SPAN_BITS_MAX, Block, IdList, IndexTrees, block_decode, block_ids, ids_add,
    ids_find, ids_finish, ids_init, ids_intersect, ids_minus, ids_release, ids_reserve, out_of_memory, trees_corrupt,
)

cdef enum:
    WORDS_OF_AN_ID = 16                # a pass over so many words costs as much as sorting and merging one id
    LISTED_MIN = 32                    # so many ids always stay a list

cdef struct EntrySet:
    IdList list                        # while `words` is NULL
    uint64_t* words                    # calloc'd: bit n stands for id n
    size_t low                         # the words before `low` and from `high` on are 0
    size_t high
    uint64_t count                     # once it is finished
    uint64_t end                       # all ids are below it
    size_t listed_max


cdef void set_init(EntrySet* found, const IndexTrees* trees) noexcept nogil:
    ids_init(&found.list)
    found.words = NULL
    found.count = 0
    found.end = trees.state.next_entry
    found.listed_max = found.end // 64 // WORDS_OF_AN_ID + LISTED_MIN if found.end < ID_SPAN_BITS_MAX else UINT64_MAX


cdef void set_clear(EntrySet* found) noexcept nogil:
    """Empty the set, and release its memory."""
    ids_release(&found.list)
    free(found.words)
    found.words = NULL
    found.count = 0


cdef void set_move(EntrySet* target, EntrySet* source) noexcept nogil:
    set_clear(target)
    target[0] = source[0]
    ids_init(&source.list)
    source.words = NULL
    source.count = 0


# ---- adding

cdef bint set_to_bits(EntrySet* found) noexcept nogil:
    """Convert the set to a bitmap. Return False if memory runs out."""
    cdef size_t index
    if found.words != NULL:
        return True
    found.high, found.low = 0, found.end // 64 + 1
    found.words = NULL if found.list.failed else <uint64_t*>calloc(found.low + 1, 8)
    if found.words == NULL:
        found.list.failed = True
        return False
    for index in range(found.list.count):
        bit_add(found, found.list.ids[index])
    ids_release(&found.list)
    return True


cdef inline void bit_add(EntrySet* found, uint64_t id) noexcept nogil:
    if id < found.end:                 # only a damaged index has others
        found.words[id >> 6] |= <uint64_t>1 << (id & 63)
        found.low, found.high = min(found.low, id >> 6), max(found.high, (id >> 6) + 1)


cdef inline void set_add(EntrySet* found, uint64_t id) noexcept nogil:
    if found.words != NULL or (unlikely(found.list.count >= found.listed_max) and set_to_bits(found)):
        bit_add(found, id)
    else:
        ids_add(&found.list, id)


cdef int set_add_block(IndexTrees* trees, EntrySet* found, const Block* block) noexcept nogil:
    cdef uint64_t ids[BLOCK_RUN_MAX]
    cdef uint64_t word
    cdef size_t index
    cdef int code = OK
    if found.words == NULL and found.list.count + block.count <= found.listed_max:
        code = block_ids(block, &found.list)
    elif not set_to_bits(found):
        return out_of_memory(trees)
    elif block.encoding == BLOCK_RUN:
        for index in range(0, block.count, 64):
            word = UINT64_MAX >> (64 - min(block.count - index, <size_t>64))
            word_add(found, block.first + index, word)
    elif block.encoding == BLOCK_BITS:
        for index in range(0, block.ids_size, 8):
            word_add(found, block.first + index * 8, load64(block.ids + index))
    else:
        code = block_decode(block, ids)
        for index in range(block.count if code == OK else 0):
            bit_add(found, ids[index])
    if code == OK or found.list.failed:
        return OK                      # set_finish reports that failure
    return trees_corrupt(trees, b"X6 violated: a block of ids is broken, the first is", block.first)


cdef inline void word_add(EntrySet* found, uint64_t first, uint64_t word) noexcept nogil:
    """Add the ids from `first` on whose bits are set."""
    if first < found.end:
        found.words[first >> 6] |= word << (first & 63)
        found.words[(first >> 6) + 1] |= word >> 1 >> (63 - (first & 63))
        found.low, found.high = min(found.low, first >> 6), max(found.high, (first >> 6) + 2)


cdef void set_add_all(EntrySet* found, const EntrySet* other) noexcept nogil:
    cdef size_t index
    if other.words == NULL:
        for index in range(other.list.count):
            set_add(found, other.list.ids[index])
    elif set_to_bits(found):
        for index in range(other.low, other.high):
            found.words[index] |= other.words[index]
        found.low, found.high = min(found.low, other.low), max(found.high, other.high)


cdef inline uint64_t bits_count(uint64_t word) noexcept nogil:
    """Count the set bits. The compiler's builtin would be a library call unless the build targets a processor."""
    word -= (word >> 1) & 0x5555555555555555ULL
    word = (word & 0x3333333333333333ULL) + ((word >> 2) & 0x3333333333333333ULL)
    return (((word + (word >> 4)) & 0x0F0F0F0F0F0F0F0FULL) * 0x0101010101010101ULL) >> 56


cdef int set_finish(IndexTrees* trees, EntrySet* found) noexcept nogil:
    cdef uint64_t count = 0
    cdef size_t index
    if found.words == NULL:
        if ids_finish(&found.list) != OK:
            return out_of_memory(trees)
        found.count = found.list.count
        return OK
    while found.low < found.high and found.words[found.low] == 0:
        found.low += 1
    while found.low < found.high and found.words[found.high - 1] == 0:
        found.high -= 1
    for index in range(found.low, found.high):
        count += bits_count(found.words[index])
    found.count = count
    return OK


# ---- reading

cdef inline uint64_t set_first(const EntrySet* found) noexcept nogil:
    """Return a lower bound of the ids in a set that is not empty."""
    return found.low * 64 if found.words != NULL else found.list.ids[0]


cdef inline uint64_t set_last(const EntrySet* found) noexcept nogil:
    """Return an upper bound of the ids in a set that is not empty."""
    return found.high * 64 - 1 if found.words != NULL else found.list.ids[found.count - 1]


cdef inline bint set_has(const EntrySet* found, uint64_t id) noexcept nogil:
    cdef size_t place
    if found.words != NULL:
        return id < found.end and (found.words[id >> 6] >> (id & 63)) & 1
    place = ids_find(found.list.ids, found.count, id)
    return place < found.count and found.list.ids[place] == id


cdef int set_slice(IndexTrees* trees, const EntrySet* found, uint64_t skip, uint64_t limit, IdList* out) noexcept nogil:
    """Copy at most `limit` ids, after the first `skip`, into the empty list `out` in ascending order."""
    cdef uint64_t count = min(limit, found.count - min(skip, found.count))
    cdef size_t index = found.low
    cdef size_t taken = 0
    cdef uint64_t word
    if count == 0:
        return OK
    if not ids_reserve(out, count + 1):
        return out_of_memory(trees)
    out.count = count
    if found.words == NULL:
        memcpy(out.ids, found.list.ids + skip, count * 8)
        return OK
    while skip >= 64:
        skip -= bits_count(found.words[index])
        index += 1
    while taken < count:
        word = found.words[index]
        while word and taken < count:
            out.ids[taken] = index * 64 + <uint64_t>trailing_zeros64(word)
            taken += skip == 0
            skip -= skip != 0
            word &= word - 1
        index += 1
    return OK


cdef int set_to_list(IndexTrees* trees, EntrySet* found) noexcept nogil:
    cdef int code = OK
    if found.words != NULL:
        code = set_slice(trees, found, 0, UINT64_MAX, &found.list)
        free(found.words)
        found.words = NULL
    return code


cdef int set_keep(IndexTrees* trees, EntrySet* found, const EntrySet* other, bint inside) noexcept nogil:
    """Keep the ids that are inside the other set, or those outside it."""
    cdef uint64_t turn = 0 if inside else UINT64_MAX
    cdef size_t index
    cdef uint64_t id
    cdef IdList kept
    ids_init(&kept)
    if found.words != NULL and other.words != NULL:
        for index in range(found.low, found.high):
            found.words[index] &= other.words[index] ^ turn
    elif found.words != NULL and not inside:
        for index in range(other.count):
            id = min(other.list.ids[index], found.end)
            found.words[id >> 6] &= ~(<uint64_t>1 << (id & 63))
    elif not ids_reserve(&kept, (other.count if found.words != NULL else found.count) + 1):
        return out_of_memory(trees)
    else:
        if found.words != NULL:
            kept.count = list_filter(&other.list, found, 0, kept.ids)
        elif other.words != NULL:
            kept.count = list_filter(&found.list, other, turn, kept.ids)
        elif inside:
            kept.count = ids_intersect(found.list.ids, found.count, other.list.ids, other.count, kept.ids)
        else:
            kept.count = ids_minus(found.list.ids, found.count, other.list.ids, other.count, kept.ids)
        set_clear(found)
        found.list = kept
    return set_finish(trees, found)


cdef size_t list_filter(const IdList* ids, const EntrySet* bits, uint64_t turn, uint64_t* out) noexcept nogil:
    cdef size_t count = 0
    cdef size_t index
    for index in range(ids.count):
        out[count] = ids.ids[index]    # stays only when it passes
        count += ((bits.words[min(out[count], bits.end) >> 6] ^ turn) >> (out[count] & 63)) & 1
    return count
