"""How alike other words are to one word, from 0 (nothing in common) to 1 (equal), by three measures.

Levenshtein counts edits. Jaro-Winkler counts letters that are in place or nearly so, and favours equal beginnings.
NGram (Kondrak's) counts edits of pairs of letters. Two words are compared only when they share a run of letters: short
words single letters and pairs, long ones three letters.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    LIKE_LETTERS_MAX = 128             # a longer word resembles nothing: the cost is the product of two sizes
    ASCII_END = 128

cdef enum Measure:
    MEASURE_LEVENSHTEIN = 0
    MEASURE_JARO_WINKLER = 1
    MEASURE_NGRAM = 2

cdef struct Letters:
    uint32_t codes[LIKE_LETTERS_MAX]
    int count

cdef struct Likeness:
    Letters word
    int measure                        # Measure
    uint64_t places[ASCII_END]         # of each letter: a bit for each of its places among the word's first 64

# False for a word that is empty or too long.
cdef bint likeness_begin(Likeness* likeness, const uint8_t* word, size_t size, int measure) noexcept nogil
# Negative for the word itself, for one that is not compared, and for one that is less alike than `least`.
cdef double likeness_of(const Likeness* likeness, const uint8_t* text, size_t size, double least) noexcept nogil
# The edits that turn the word into a text, whose letters are counted too. Negative if there are more than `edits_max`,
# and for a text that is empty or too long.
cdef int likeness_edits(const Likeness* likeness, const uint8_t* text, size_t size, int edits_max,
                        int* letter_count) noexcept nogil
