"""The best entries for the text of one `search()`, in one call that needs no interpreter.

It reads words, phrases and beginnings (`abc*`) as pynori/queries/match/fulltext.py does, and gives the same entries,
order, scores and total. It declines any other text. The caller makes sure that no map boosts the field.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

# As rank_entries. `analyzer`: one of the engine's. `every`: each piece of the text must be there. E_BUSY: declined.
cdef int best_search(IndexTrees* trees, uint32_t field, uint32_t analyzer, const uint8_t* text, size_t size, bint every,
                     uint64_t skip, uint64_t limit, IdList* out, double** scores, uint64_t* total) noexcept nogil
