"""Finds the entries that have certain terms, by walking a field's terms or by testing entries, whichever costs less.

An Interval says which terms are meant, as bytes that compare with terms and with keys of the terms tree alike. A
TermTest adds what an interval cannot say: a list of terms, or a pattern for the text.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.trees cimport Cursor

cdef enum:
    # TERM_ROOM plus the suffix that sorts a bound after all keys of its term.
    INTERVAL_ROOM = 1080
    PATTERN_SIZE_MAX = 1024            # bytes of a wildcard pattern

cdef struct Interval:                  # terms t with low <= t < high
    uint8_t low[1080]
    size_t low_size
    uint8_t high[1080]
    size_t high_size

cdef enum TextTest:
    TEXT_ANY = 0
    TEXT_SUFFIX = 1                    # A term that is cut passes too: only its document can tell.
    TEXT_CONTAINS = 2
    TEXT_WILDCARD = 3                  # `*` any text, `?` one character
    TEXT_WITHIN = 4                    # of terms that are no strings: the text lies in `other`
    TEXT_CUT = 5                       # the term has only the beginning of its text

cdef enum Reach:                       # what reach_search finds beyond the interval
    REACH_OWN = 0                      # nothing
    REACH_BOTH = 1                     # the terms of `other`
    REACH_ELSE = 2                     # the same, if the field has no term of the interval's kind
    REACH_WRITTEN = 3                  # terms that are no strings, and whose text would pass as a string

cdef struct TermTest:
    uint32_t field
    Interval interval
    const uint8_t* terms               # NULL, or a list: (u32 size, bytes)..., ascending, each once; then no interval
    const uint32_t* offsets            # where each term of the list begins
    size_t term_count
    int text_test                      # TextTest, of the terms within the interval
    const uint8_t* text
    size_t text_size
    bint lower                         # the texts of terms that are no strings are compared in lower case
    int reach                          # Reach
    Interval other

# A test without a list, a pattern and a reach. The caller sets the interval.
cdef void test_begin(TermTest* test, uint32_t field) noexcept nogil

cdef void interval_equal(Interval* interval, const uint8_t* term, size_t size) noexcept nogil
# The terms that begin with a prefix, as term_prefix makes it.
cdef void interval_prefix(Interval* interval, const uint8_t* prefix, size_t size) noexcept nogil
# A bound of size 0 is open: the interval reaches to that end of the other bound's kind of terms.
cdef void interval_range(Interval* interval, const uint8_t* low, size_t low_size, bint include_low,
                         const uint8_t* high, size_t high_size, bint include_high) noexcept nogil
cdef void interval_field(Interval* interval) noexcept nogil              # all terms

# All entries for which the test holds, ascending, into `out`; among `within` if that is given (NULL: of all).
cdef int search_test(IndexTrees* trees, const TermTest* test, const uint64_t* within, size_t within_count,
                     IdList* out) noexcept nogil
# All entries that have the field, FIELD_ALL: all entries.
cdef int search_presence(IndexTrees* trees, uint32_t field, IdList* out) noexcept nogil
# Add the number of entries that the interval's terms have to `count`, stopping once it reaches `limit`. After
# COUNT_STEPS_MAX blocks it gives up and raises `count` to `limit`, unless that is UINT64_MAX.
cdef int search_count(IndexTrees* trees, const TermTest* test, uint64_t limit, uint64_t* count) noexcept nogil

cdef bint text_matches(const TermTest* test, const uint8_t* term, size_t size) noexcept nogil
cdef bint entry_passes(const TermTest* test, const FieldView* field) noexcept nogil

# Move to the first block of ids in the interval. E_NOT_FOUND: the interval has none.
cdef int walk_seek(IndexTrees* trees, Cursor* cursor, uint32_t field, const Interval* interval) noexcept nogil
# Whether the cursor still stands in the interval.
cdef bint walk_inside(const Cursor* cursor, uint32_t field, const Interval* interval) noexcept nogil
# To the last block before the interval's end, for walks backwards.
cdef int walk_seek_last(IndexTrees* trees, Cursor* cursor, uint32_t field, const Interval* interval) noexcept nogil

# Add the entry if its record passes. The cursor is one over `entries`.
cdef int entry_collect(IndexTrees* trees, const TermTest* test, Cursor* cursor, uint64_t id, IdList* out) noexcept nogil
cdef int out_of_memory(IndexTrees* trees) noexcept nogil                 # sets the error, and returns its code
# The only term of a field that begins with a column's prefix. E_NOT_FOUND: there are none or several.
cdef int prefix_term(IndexTrees* trees, uint32_t field, uint64_t prefix, const uint8_t** term,
                     size_t* size) noexcept nogil


cdef inline bint tests_by_column(IndexTrees* trees, const TermTest* test) noexcept nogil:
    """Whether a column says, for most entries, if they pass."""
    return (test.terms == NULL and test.text_test == TEXT_ANY
            and not trees.fields.records[test.field].flags & (FIELD_TEXT | FIELD_SEVERAL))
