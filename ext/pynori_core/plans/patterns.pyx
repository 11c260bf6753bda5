"""Finds the entries that have a term which matches a regular expression.

pynori/queries/match/automata.py compiles the expression into a position automaton of at most 64 positions. Its state
is one word, with a bit for each position that the text so far can have reached, so a term takes time in proportion
to its length. The automaton reads *symbols*: the ASCII characters, three classes for all other characters, and
markers for the beginning and end of the text. It is run over the terms of the field one by one.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport E_BUSY, E_NOT_FOUND, OK, trailing_zeros64
from pynori_core.index cimport (
    TERM_FALSE, TERM_ROOM, Block, IndexTrees, Interval, block_at, interval_field, key_has_field, term_is_cut, term_text,
    trees_step, walk_seek,
)
from pynori_core.trees cimport Cursor, cursor_next

cdef enum:                             # the symbols after those of ASCII
    SYMBOL_OTHER = 128                 # any other unit of UTF-16
    SYMBOL_SPACE = 129
    SYMBOL_LINE_END = 130
    SYMBOL_BEGIN = 131
    SYMBOL_END = 132

cdef struct Automaton:
    uint64_t first                     # positions at which a match may begin
    uint64_t last
    uint64_t following[64]             # by position
    uint64_t taking[133]               # by symbol: the positions that take it


cdef int pattern_add(IndexTrees* trees, const Node* node, EntrySet* out) noexcept nogil:
    cdef uint8_t text[TERM_ROOM]
    cdef Interval interval
    cdef Cursor cursor
    cdef Block block
    cdef int code
    interval_field(&interval)
    interval.low[0] = TERM_FALSE
    code = walk_seek(trees, &cursor, node.field, &interval)
    while code == OK and key_has_field(cursor.key, cursor.key_size, node.field) and cursor.key[2] < interval.high[0]:
        if term_is_cut(cursor.key + 2, cursor.key_size - 10):
            return E_BUSY              # only the document has the whole text
        code = automaton_run(<const Automaton*>node.automaton, text,
                             term_text(cursor.key + 2, cursor.key_size - 10, text))
        if code == OK:
            code = block_at(trees, &cursor, &block) or set_add_block(trees, out, &block)
        if code == OK or code == E_NOT_FOUND:
            code = trees_step(trees) or cursor_next(&cursor)
    return OK if code == E_NOT_FOUND else code


cdef inline int automaton_run(const Automaton* automaton, const uint8_t* text, size_t size) noexcept nogil:
    """OK: it fits. E_NOT_FOUND: it does not. E_BUSY: the text ends within a character."""
    cdef uint64_t state = automaton.first & automaton.taking[<int>SYMBOL_BEGIN]
    cdef uint64_t anywhere = automaton.first & ~state
    cdef uint32_t letter
    cdef size_t place = 0
    cdef size_t length, index
    while place < size and state | anywhere and not state & automaton.last:
        letter = text[place]
        length = 1 if letter < 0x80 else 2 if letter < 0xE0 else 3 if letter < 0xF0 else 4
        if place + length > size:
            return E_BUSY
        if length > 1:
            letter &= 0xFF >> (length + 1)
            for index in range(1, length):
                letter = letter << 6 | text[place + index] & 0x3F
            letter = symbol_of(letter)
        state = automaton_step(automaton, state, anywhere, letter)
        if length == 4 and not state & automaton.last:
            state = automaton_step(automaton, state, anywhere, letter)
        place += length
    state |= automaton_step(automaton, state, anywhere, SYMBOL_END)
    return OK if state & automaton.last else E_NOT_FOUND


cdef inline uint64_t automaton_step(const Automaton* automaton, uint64_t state, uint64_t reached,
                                    uint32_t symbol) noexcept nogil:
    while state:
        reached |= automaton.following[trailing_zeros64(state)]
        state &= state - 1
    return reached & automaton.taking[symbol]


cdef inline uint32_t symbol_of(uint32_t letter) noexcept nogil:
    """Return the symbol for a character outside ASCII."""
    if letter in (0x2028, 0x2029):
        return SYMBOL_LINE_END
    if letter in (0xA0, 0x1680, 0x202F, 0x205F, 0x3000, 0xFEFF) or 0x2000 <= letter <= 0x200A:
        return SYMBOL_SPACE
    return SYMBOL_OTHER
