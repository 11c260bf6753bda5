"""Full text: entries by how well they match tokens (BM25), and entries where tokens stand together.

A block knows the least length of its entries for each frequency, which bounds their scores. Once the places are full, a
block or an entry whose bound does not beat the worst of them is not scored. Results are those of scoring every entry.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    TOKENS_MAX = 1024                  # of one ranking

cdef struct QueryToken:
    const uint8_t* term                # as term_string makes it
    size_t size
    double boost
    uint32_t position                  # in a phrase

# The best `limit` entries behind `skip`, best first, with malloc'd scores; entries with equal scores by id. It ranks
# ascending `ids`, or with NULL all entries that have a token. `total`: how many these are. The caller releases `out`
# and the scores whatever the code.
cdef int rank_entries(IndexTrees* trees, uint32_t field, const QueryToken* tokens, size_t token_count,
                      const uint64_t* ids, size_t count, uint64_t skip, uint64_t limit, IdList* out, double** scores,
                      uint64_t* total) noexcept nogil

# The scores of ascending ids into `out`, which is added to. `average`: how many tokens an entry has that is neither
# long nor short; 0: the field's own average.
cdef int rank_scores(IndexTrees* trees, uint32_t field, const QueryToken* tokens, size_t token_count, double average,
                     const uint64_t* ids, size_t count, double* out) noexcept nogil

# Of ascending `within` (NULL: of all), the entries where the tokens' places, each less its own position, lie within
# `slop` of one another.
cdef int rank_phrase(IndexTrees* trees, uint32_t field, const QueryToken* tokens, size_t token_count, uint32_t slop,
                     const uint64_t* within, size_t count, IdList* out) noexcept nogil
