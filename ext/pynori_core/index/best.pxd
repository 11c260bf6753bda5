"""The best entries for the text of one `search()`, in one call that needs no interpreter.

It reads words, phrases and beginnings (`abc*`) as pynori/queries/match/fulltext.py does, and gives the same entries,
order, scores and total. It declines any other text. The caller makes sure that no map boosts the field.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport Output

cdef struct Piece:                     # a word, a phrase or a beginning
    size_t first                       # of its tokens
    size_t count                       # 0: it is a beginning
    const uint8_t* prefix              # as term_prefix makes it
    size_t prefix_size

cdef struct Search:
    uint32_t analyzer
    Piece pieces[36]                   # BEST_TOKENS_MAX + BEST_PREFIXES_MAX
    size_t piece_count
    size_t prefix_count
    QueryToken distinct[32]            # the boost of each is the number of pieces that have it
    size_t distinct_count
    uint32_t positions[32]             # of the tokens of all pieces
    size_t distinct_of[32]             # for each of these tokens
    size_t token_count
    bint spells_value                  # some piece may be a number or a truth
    uint8_t terms[4096]                # BEST_TERMS_SIZE
    size_t terms_size
    Output scratch

# Cut a text into pieces for a field. E_BUSY: declined.
cdef int search_read(IndexTrees* trees, uint32_t field, uint32_t analyzer, const uint8_t* text, size_t size,
                     Search* search) noexcept nogil
# What a beginning adds to the score of each of so many entries that it finds.
cdef double prefix_score(const IndexTrees* trees, uint64_t count) noexcept nogil
# As rank_entries. `every`: each piece of the text must be there.
cdef int best_search(IndexTrees* trees, uint32_t field, const Search* search, bint every, uint64_t skip, uint64_t limit,
                     IdList* out, double** scores, uint64_t* total) noexcept nogil
