"""How one key of an order compares two terms."""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t

cdef enum Collation:                   # flags; none: as the terms lie in the tree
    BY_TEXT = 1                        # every value by its text
    BY_DIGITS = 2                      # the same, but runs of digits as numbers: item9 before item10
    BY_ID = 4                          # not a field: the id of the entry's document, in lower case
    NULLS_HIGH = 8                     # null and no value stand above all values
    ONLY_NUMBERS = 16                  # what is neither a number nor a span counts as no value
    UNACCENTED = 32                    # strings by their letters without accents; other values as they lie in the tree

# Below, at or above 0. NULL: no value. With BY_ID both are ids.
cdef int collate(int collation, const uint8_t* left, size_t left_size, const uint8_t* right,
                 size_t right_size) noexcept nogil
