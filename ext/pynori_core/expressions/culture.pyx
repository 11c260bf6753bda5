"""Order strings as the invariant culture of .NET does: by their letters, then by accents, then lower case first.

This is the root order of Unicode for punctuation, digits, and Latin, Greek and Cyrillic letters. Other symbols come
before the digits and other letters after these, each by its code.

`culture_key` turns a string into a sort key that can be compared bytewise. The key has three *levels*, one after the
other: the *rank* of each base letter, then the accents, then the case of each letter.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t
from libc.string cimport strchr

from unicodedata import normalize

from pynori_core.encoding cimport FIELD_STRING

cdef enum:
    ACCENTED_END = 0x2000
    RANK_SYMBOLS = 64              # behind those of PUNCTUATION
    RANK_DIGITS = RANK_SYMBOLS + 0x110000
    RANK_LETTERS = RANK_DIGITS + 10

cdef const char* PUNCTUATION = b"\t\n\v\f\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$"
cdef uint16_t BASES[ACCENTED_END]      # of a lower-case letter with an accent; else 0
cdef uint16_t SECONDS[0x200]           # of a ligature its second letter
cdef uint8_t ACCENTS[ACCENTED_END]     # the rank of its accent; also of an accent that stands alone


cdef int fill_accents() except -1:
    cdef str ranked = "\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0338\u0327\u0328\u0304"
    cdef int c
    for c in range(0x300, 0x370):
        ACCENTS[c] = ranked.find(chr(c)) + 1 or 32
    for c in (*range(0xE0, 0x250), *range(0x390, 0x439), *range(0x43A, 0x500), *range(0x1E00, 0x1F00)):
        parts = normalize("NFD", chr(c))
        if len(parts) > 1:
            BASES[c], ACCENTS[c] = ord(parts[0]), ACCENTS[ord(parts[1])]
    for parts in "øo łl đd ðd ħh ıi ßss æae œoe".split():
        c = ord(parts[0])
        BASES[c], SECONDS[c], ACCENTS[c] = ord(parts[1]), ord(parts[2:] or "\0"), ACCENTS[0x338]
    return 0


fill_accents()


cdef int culture_key(Work* work, const FieldValue* value, bint ignores_case, FieldValue* out) noexcept nogil:
    """A string whose bytes have this order. Any other value, also a character, is its own key."""
    cdef Writing made = writing_open(work)
    cdef size_t at
    cdef int level
    if value.kind != FIELD_STRING or is_character(value):
        out[0] = value[0]
        return OK
    made.code = count_steps(work, value.size // 4)
    for level in range(2 if ignores_case else 3):
        write_byte(&made, c' ')                # below all weights
        at = 0
        while at < value.size:
            write_weights(&made, next_character(value.text, value.size, &at), level)
    return writing_close(&made, out)


cdef void write_weights(Writing* out, unsigned int given, int level) noexcept nogil:
    cdef unsigned int c = lower_character(given)
    cdef unsigned int listed = c if c < ACCENTED_END else 0
    cdef unsigned int base = BASES[listed] or c
    cdef unsigned int second = SECONDS[c] if c < 0x200 else 0
    cdef uint8_t accent = ACCENTS[listed]
    cdef uint32_t rank = 0 if accent and base == c else rank_of(base)
    if level == 0:
        write_rank(out, rank)
        write_rank(out, rank_of(second))
    elif rank and level == 2:
        write_byte(out, c'0' + (given != c))
    elif level == 1:
        if rank:
            write_byte(out, c'0')
        if accent:
            write_byte(out, c'0' + accent)


cdef uint32_t rank_of(unsigned int c) noexcept nogil:
    """Return the character's rank on the first level, or 0 if the order ignores it."""
    cdef const char* found = strchr(PUNCTUATION, <int>c) if 0 < c < 0x80 else NULL
    if found != NULL:
        return <uint32_t>(found - PUNCTUATION) + 1
    if c < 0x20 or 0x7F <= c < 0xA0 or c == 0xAD:
        return 0
    if c'0' <= c <= c'9':
        return RANK_DIGITS + (c - c'0')
    return (RANK_LETTERS if is_alphabetic(c) else RANK_SYMBOLS) + c


cdef void write_rank(Writing* out, uint32_t rank) noexcept nogil:
    cdef int shift
    for shift in range(18 if rank else -1, -1, -6):
        write_byte(out, <uint8_t>(c'0' + (rank >> shift & 63)))
