"""Where the row of an id was last found: a table in memory that saves reads the way down the tree of ids.

A hint is right or harmless. It names a row and its place; who uses it asks the snapshot whether that row is alive, and
the row whether it is of the wanted id: of one id at most one row is alive in a snapshot, so a row that passes both is
the answer, and one that does not sends the reader down the tree. So nothing invalidates hints, writers do not know of
them, and two halves of different hints, as threads may leave them, do no harm.

Readers fill the table, four hints to a cache line. It grows with what is read, up to HINTS_BYTES_MAX and within a limit
for the whole process, and shrinks again when nobody reads.
"""

from libc.stdint cimport uint32_t, uint64_t

from pynori_core.base cimport Mutex

cdef enum:
    HINTS_BYTES_FIRST = 65536
    HINTS_BYTES_MAX = 67108864         # of one table

cdef struct Hint:
    uint64_t row_id
    uint64_t page                      # leaf that held the row
    uint32_t offset                    # where its entry began in it; 0: not known

cdef struct HintTable:
    HintTable* older                   # the next smaller one
    HintTable* newer                   # one that was left has no memory, but stays mapped for the readers in it
    uint64_t size_bytes
    uint64_t bucket_mask
    uint64_t filled                    # places taken; atomic
    uint64_t* words                    # buckets of four hints of two words each

cdef struct Hints:
    HintTable* table                   # atomic; NULL until the first hint
    Mutex mutex                        # who changes the table
    uint64_t owner                     # tells this opening of a database from all others of the process
    uint32_t is_used                   # since the last call of release_quiet_hints; atomic
    Hints* next                        # in the list of the process
    Hints** link                       # what points to it there

cdef void hints_init(Hints* hints) noexcept nogil
cdef void hints_release(Hints* hints) noexcept nogil
# False: nothing is known under this hash of a key.
cdef bint hints_find(Hints* hints, uint64_t hash, Hint* hint) noexcept nogil
cdef void hints_keep(Hints* hints, uint64_t hash, const Hint* hint) noexcept nogil
