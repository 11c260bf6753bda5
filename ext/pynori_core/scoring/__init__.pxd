"""What native query plans use of this module: random columns, and the search for the nearest vectors."""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.index cimport IndexTrees

cdef struct Ranked:
    double key
    uint64_t tag                       # whose key it is; the last to decide between equal keys

cdef struct Layout:
    int bits                           # of one stored number: 32, 8 or 1
    size_t dimensions                  # for bits a multiple of 8
    size_t vector_size
    size_t codes_size
    size_t sketch_size

cdef struct Question:                  # a search for the vectors that are nearest to one
    uint32_t field
    Layout layout
    const uint8_t* centres             # the sketches of the centres of the field's lists
    size_t list_count
    const uint8_t* vector
    size_t count                       # of the terms that are wanted
    double likeness_min
    uint64_t sketches_max              # no further list is begun once so many were compared

# Fill a column with numbers that depend only on the seed and their positions.
cdef void random_fill(double* values, size_t count, uint64_t seed) noexcept nogil
# Fill in a question, which then points into `centres` and `vector`. `space` is a VectorSpace.
cdef int question_init(Question* question, uint32_t field, object space, bytes centres, bytes vector, uint32_t count,
                       double likeness_min, uint64_t sketches_max) except -1
# Search among the ascending ids of `within` (NULL: among all entries). `found` has room for `question.count` items,
# and gets the best first. Their keys are likenesses, negated, and their tags are terms.
cdef int nearest_find(IndexTrees* trees, const Question* question, const uint64_t* within, size_t within_count,
                      Ranked* found, size_t* found_count) noexcept nogil
