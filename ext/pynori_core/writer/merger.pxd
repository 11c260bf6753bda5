"""The merger: one writer per database, which puts whatever is waiting into one transaction and one sync.

User transactions wait in a bounded queue. The writer, a thread that is started when it is needed and ends when idle,
takes all that wait, executes them into one write transaction (each under its own number, a failing one alone undone),
and commits. It seals a large transaction, and one of many commands behind which more waits, so that the next one is
executed while this one is written. Any other it commits in its own thread.

Nobody is answered before durability. Nothing from the hand-over to the completion takes the GIL. A completed one goes
to its Sink, a lock-free list with a descriptor that an event loop watches and that is written to once per commit; or it
wakes the thread that waits for it.

Dead rows are cleaned by the writer in bounded steps, as `cleaner` wants: in idle time, or on top of the work at hand.

`merger_execute` is the synchronous face: when the writer is idle, the caller's own thread writes a small batch.
"""

from libc.stdint cimport uint64_t

from pynori_core.documents cimport DocumentTables
from pynori_core.storage cimport Env

cdef enum:
    MERGE_COMMANDS_MAX = 8192          # of one merged transaction; a larger batch goes alone
    MERGE_BYTES_MAX = 16777216
    QUEUE_BYTES_MAX = 268435456        # commands waiting; more are refused with E_BUSY
    QUEUE_WAIT_MS_MAX = 30000          # when the oldest has waited longer, more are refused with E_BUSY
    WRITER_IDLE_MS = 2000              # the writer's thread ends after that much idleness
    CLEAN_IDLE_AFTER_MS = 20           # without a commit, until cleaning begins

cdef struct MergerCounters:            # since opening
    uint64_t transactions              # user transactions that were handed over
    uint64_t failed                    # of them
    uint64_t commands                  # executed, of those that were committed
    uint64_t commits                   # merged transactions
    uint64_t commits_inline            # of them, without the journal's thread
    uint64_t queue_count               # waiting now
    uint64_t queue_bytes
    uint64_t queue_count_max
    uint64_t refused                   # by a full queue
    uint64_t rollbacks                 # failed batches of several commands
    uint64_t repeated                  # merged transactions that were executed again without the one that broke them
    uint64_t pages_cleaned             # freed by cleaning dead rows
    uint64_t rows_dead                 # not cleaned yet
    uint64_t threads_started

cdef struct Merger                     # private: merger.pyx

cdef Merger* merger_create(Env* env, const DocumentTables* tables) noexcept nogil      # NULL: no memory
# Hand over: OK; or E_BUSY, E_CLOSED, E_NO_MEMORY, and then it is still the caller's.
cdef int merger_submit(Merger* merger, UserTxn* user) noexcept nogil
# Hand over and wait; the outcome is in user.failure. Refused as by merger_submit.
cdef int merger_execute(Merger* merger, UserTxn* user) noexcept nogil
# Refuse what comes, finish what waits, end the thread; then nothing of it touches the environment.
cdef void merger_close(Merger* merger) noexcept nogil
cdef void merger_destroy(Merger* merger) noexcept nogil                # after merger_close
cdef void merger_counters(Merger* merger, MergerCounters* counters) noexcept nogil
