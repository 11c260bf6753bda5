"""Streams: the entries of one token in ascending order, with its frequency and positions in each.

A stream decodes only what it is asked for. Its cursor stands one block ahead, so a block that ends before the wanted
entry is passed over unread. Frequencies are decoded for the first entry of a block that needs one, and positions entry
by entry. A failure ends the stream and stays in `code`. Streams read snapshots only: they keep pointers into pages.
"""

from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp

from pynori_core.base cimport E_NOT_FOUND, OK, load64_be, unlikely
from pynori_core.trees cimport Cursor, Value, cursor_init, cursor_next, cursor_seek, cursor_value

cdef enum:
    PHRASE_TOKENS_MAX = 64
    STREAM_STRIDE = 8                  # ids that a search within a block compares at once

cdef struct Stream:
    IndexTrees* trees
    int code
    uint64_t entries                   # that have the token
    uint64_t block_total
    uint64_t blocks_left               # from the cursor on
    uint64_t next_first                # first id of the block at the cursor; UINT64_MAX: there is none
    Cursor start                       # at the first block
    Cursor cursor
    Block block                        # the current one
    uint32_t count                     # of `ids`
    uint32_t place                     # of the current entry in `ids`
    const uint8_t* positions           # of the entry at `positions_place`; NULL: `frequencies` are not decoded yet
    uint32_t positions_place
    uint64_t ids[520]                  # BLOCK_IDS_MAX, and STREAM_STRIDE times UINT64_MAX behind the last one
    uint32_t frequencies[512]

cdef struct PhraseToken:               # a token that occurs twice in a phrase may have one stream
    Stream* stream
    uint32_t position                  # in the phrase

cdef struct Positions:                 # of one token in one entry
    const uint8_t* here
    const uint8_t* end
    uint32_t left
    int64_t value                      # the current position less the token's own in the phrase


cdef int stream_open(Stream* stream, IndexTrees* trees, uint32_t field, const uint8_t* term,
                     size_t term_bytes) noexcept nogil:
    """Count the token's entries, and stand before the first one."""
    cdef uint8_t key[TERM_KEY_MAX]
    cdef size_t size = term_key(key, field, term, term_bytes, 0)
    cdef Cursor* cursor = &stream.cursor
    cdef Value value
    cdef int code
    stream.trees = trees
    stream.entries = stream.block_total = 0
    cursor_init(cursor, &trees.terms)
    code = cursor_seek(cursor, key, size)
    stream.start = cursor[0]
    while code == OK and cursor.key_size == size and memcmp(cursor.key, key, size - 8) == 0:
        code = trees_step(trees) or cursor_value(cursor, &value)
        if code == OK:
            stream.entries += block_count(value.data, value.size)
            stream.block_total += 1
            code = cursor_next(cursor)
    stream.code = OK if code == E_NOT_FOUND else code
    stream_rewind(stream)
    return stream.code


cdef void stream_rewind(Stream* stream) noexcept nogil:
    stream.cursor = stream.start
    stream.blocks_left = stream.block_total
    stream.count = stream.place = 0
    stream_look_ahead(stream)


cdef inline void stream_look_ahead(Stream* stream) noexcept nogil:
    if stream.blocks_left and stream.code == OK:
        stream.next_first = load64_be(stream.cursor.key + stream.cursor.key_size - 8)
    else:
        stream.next_first = UINT64_MAX


cdef bint stream_next_block(Stream* stream) noexcept nogil:
    """Open the next block without decoding it. False at the end."""
    stream.count = stream.place = 0
    if stream.next_first == UINT64_MAX:
        return False
    stream.trees.steps |= STEPS_UNTIMED // 16 - 1      # a block is the work of many steps
    stream.code = block_at(stream.trees, &stream.cursor, &stream.block)
    stream.blocks_left -= 1
    if stream.code == OK and stream.blocks_left:
        stream.code = cursor_next(&stream.cursor)
    stream_look_ahead(stream)
    return stream.code == OK


cdef bint stream_decode(Stream* stream) noexcept nogil:
    """Decode the ids of the block that was just opened."""
    cdef const Block* block = &stream.block
    cdef uint32_t index
    if (block.count > BLOCK_IDS_MAX or block.payload == NULL or block_decode(block, stream.ids) != OK
            or stream.ids[block.count - 1] >= min(stream.next_first, stream.trees.state.next_entry)):
        return stream_broken(stream)
    for index in range(STREAM_STRIDE):
        stream.ids[block.count + index] = UINT64_MAX
    stream.count = block.count
    stream.positions = NULL
    return True


cdef bint stream_broken(Stream* stream) noexcept nogil:
    stream.code = trees_corrupt(stream.trees, b"X6 violated: a block of ids is broken, the first is",
                                stream.block.first)
    stream.next_first = UINT64_MAX
    return False


cdef inline uint64_t stream_seek(Stream* stream, uint64_t id) noexcept nogil:
    """Go to the first entry from `id` on and return it; UINT64_MAX when there is none. A stream never goes back."""
    cdef const uint64_t* here
    if unlikely(stream.count == 0 or stream.ids[stream.count - 1] < id) and not stream_seek_block(stream, id):
        return UINT64_MAX
    here = stream.ids + stream.place
    while here[STREAM_STRIDE - 1] < id:
        here += STREAM_STRIDE
    # Without branches, since no processor predicts them here.
    here += 4 * <size_t>(here[3] < id)
    here += <size_t>(here[0] < id) + <size_t>(here[1] < id) + <size_t>(here[2] < id)
    stream.place = <uint32_t>(here - <const uint64_t*>stream.ids)
    return here[0]


cdef bint stream_seek_block(Stream* stream, uint64_t id) noexcept nogil:
    while stream_next_block(stream):
        if stream.next_first > id and stream_decode(stream) and stream.ids[stream.count - 1] >= id:
            return True
    return False


cdef inline uint32_t stream_frequency(Stream* stream, uint32_t place) noexcept nogil:
    if unlikely(stream.positions == NULL):
        stream_decode_frequencies(stream)
    return stream.frequencies[place]


cdef void stream_decode_frequencies(Stream* stream) noexcept nogil:
    cdef const Block* block = &stream.block
    cdef uint32_t index
    stream.positions = block.payload
    stream.positions_place = 0
    if block_frequencies(block, stream.frequencies) == OK:
        stream.positions += varints_size(block.payload, block.payload + block.payload_size, block.count)
        return
    stream_broken(stream)
    for index in range(block.count):
        stream.frequencies[index] = 1


cdef uint64_t streams_meet(Stream** streams, size_t count, uint64_t id) noexcept nogil:
    """Bring all to the first entry from `id` on that they share; UINT64_MAX when there is none."""
    cdef uint64_t found
    cdef size_t index = 0
    while index < count:
        id = found = stream_seek(streams[0], id)
        index = 1
        while index < count and id != UINT64_MAX:
            found = stream_seek(streams[index], id)
            if found != id:
                break
            index += 1
        id = found
        if id == UINT64_MAX:
            break
    return id


cdef void streams_insert(Stream** streams, size_t count, Stream* stream) noexcept nogil:
    """Add one to `count` streams that stand with the rarest first, as `streams_meet` likes them."""
    while count and streams[count - 1].entries > stream.entries:
        streams[count] = streams[count - 1]
        count -= 1
    streams[count] = stream


# ---- phrases

cdef bint phrase_holds(const PhraseToken* tokens, size_t count, uint32_t slop) noexcept nogil:
    """Whether some choice of positions, each less its token's own, lies within slop. The streams are at one entry."""
    cdef Positions each[PHRASE_TOKENS_MAX]
    cdef int64_t high
    cdef size_t lowest, index
    for index in range(count):
        if not positions_open(&each[index], &tokens[index]):
            return False
    while True:
        lowest = 0
        high = each[0].value
        for index in range(1, count):
            if each[index].value < each[lowest].value:
                lowest = index
            high = max(high, each[index].value)
        if high - each[lowest].value <= slop:
            return True
        if not positions_next(&each[lowest]):
            return False


cdef inline bint positions_open(Positions* positions, const PhraseToken* token) noexcept nogil:
    cdef Stream* stream = token.stream
    cdef uint32_t passed = 0
    cdef uint32_t index
    cdef size_t size
    positions.left = min(stream_frequency(stream, stream.place), <uint32_t>POSITIONS_MAX)
    positions.end = stream.block.payload + stream.block.payload_size
    for index in range(stream.positions_place, stream.place):
        passed += min(stream.frequencies[index], <uint32_t>POSITIONS_MAX)
    size = varints_size(stream.positions, positions.end, passed)
    if size >= <size_t>(positions.end - stream.positions):
        return stream_broken(stream)
    stream.positions += size
    stream.positions_place = stream.place
    positions.here = stream.positions
    positions.value = -<int64_t>token.position
    return positions_next(positions)


cdef inline bint positions_next(Positions* positions) noexcept nogil:
    cdef uint64_t distance = 0
    if positions.left == 0 or not varint_read(&positions.here, positions.end, &distance):
        return False
    positions.left -= 1
    positions.value += <uint32_t>distance
    return True


cdef void phrase_entries(const PhraseToken* tokens, size_t count, uint32_t slop, const uint64_t* within,
                         size_t within_count, IdList* out) noexcept nogil:
    """Add the entries that have the phrase, among `within` unless that is NULL. It rewinds the streams in the end."""
    cdef Stream* streams[PHRASE_TOKENS_MAX]
    cdef uint64_t id = 0
    cdef size_t place = 0
    cdef size_t index
    for index in range(count):
        streams_insert(streams, index, tokens[index].stream)
    while True:
        if within != NULL:
            while place < within_count and within[place] < id:
                place += 1
            if place == within_count:
                break
            id = within[place]
        id = streams_meet(streams, count, id)
        if id == UINT64_MAX:
            break
        if within == NULL or id == within[place]:
            if count == 1 or phrase_holds(tokens, count, slop):
                ids_add(out, id)
            id += 1
    for index in range(count):
        stream_rewind(streams[index])
