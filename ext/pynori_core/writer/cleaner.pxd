"""When dead rows are cleaned, and how eagerly: the writer asks after each of its transactions, and when it is idle.

A row that was replaced or deleted stays where it is until its group of rows is packed. Packing moves the group's living
rows, and these moves are the whole cost. So cleaning waits until many rows are dead:

- Beside writes it begins at two dead rows for three documents; rows that were deleted do not count. Each step deletes
  a few rows more than the writes make, and takes only groups in which most rows are dead. When a pass over all groups
  ends above the threshold, the next pass takes groups with fewer dead rows too. Random updates kill rows in all groups
  alike, and each pass goes on where the last one stopped: so a group's turn comes when two of three of its rows are
  dead, while of all rows it is two of five.
- In idle time it begins at one dead row for four documents: one pass over all groups that are worth it.
"""

from libc.stdint cimport uint64_t

from pynori_core.documents cimport DatabaseState
from pynori_core.trees cimport Table

cdef enum:
    CLEAN_DEAD_MIN = 1024              # dead rows below which cleaning is not worth a look
    CLEAN_IDLE_ROWS = 4096             # dead rows that one step of idle time deletes
    CLEAN_ROWS_PER_COMMAND = 2         # deleted beside the writing: more than it makes, so that a pass gains on it
    CLEAN_ROWS_PER_EXCESS = 16         # ... and more, when as many rows as there are documents are above the threshold
    CLEAN_ROWS_MIN = 256               # for which a step beside the writing is made

cdef struct CleanPass:
    uint64_t position                  # the group to look at next
    uint64_t freed                     # pages, since the pass began
    uint64_t rest_dead                 # a whole pass found nothing to clean when so many rows were dead
    int bar                            # of table_clean

cdef struct Cleaner:
    uint64_t documents                 # as of the last transaction
    uint64_t tombstones
    uint64_t dead                      # rows that are stored and not alive; atomic
    uint64_t deleted                   # of them, those that nothing replaced; tombstones, when the database was opened
    bint counted
    uint64_t due                       # dead rows to delete beside the writing, saved up for a step
    uint64_t pages_freed               # since opening; atomic
    CleanPass pressing
    CleanPass idle
    bint idle_pass                     # a pass in idle time was begun and goes on to its end

cdef void cleaner_init(Cleaner* cleaner) noexcept nogil
# How many rows are dead, as of the transaction of `items`.
cdef void cleaner_count(Cleaner* cleaner, Table* items, const DatabaseState* state) noexcept nogil
# Clean in step with `commands` of the transaction of `items`, if too many rows are dead.
cdef int cleaner_press(Cleaner* cleaner, Table* items, const DatabaseState* state, uint64_t commands) noexcept nogil
cdef bint cleaner_wants_idle(Cleaner* cleaner) noexcept nogil
cdef int cleaner_idle(Cleaner* cleaner, Table* items) noexcept nogil   # a step
