"""The structs that the parts share: run files, runs, views and the Lsm.

Locks, in the order in which they are taken: `manifest_mutex` or `sync_mutex`, `write_mutex`, `mutex`. The mutexes of a
memory table, a file and the cache are taken last. Only the first two and that of a file are held while the disk works,
so an event loop takes none of these.

`Lsm` is the state of all stores of one environment. A `View` lists the memory tables and runs of one moment, a `Run`
lists its files, and a snapshot is a view together with a position. writes.pyx explains the *pieces* of the log and
the *pressure*, and views.pyx the *trash*.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from pynori_core.base cimport (
    E_CLOSED, OK, Condition, ErrorDetail, Mutex, Output, Thread, atomic_add64, atomic_load64, condition_broadcast,
    error_set, mutex_lock, mutex_unlock,
)
from pynori_core.storage cimport DiskFile, Env, budget_charge

cdef extern from *:
    """
    #include <time.h>
    static uint64_t pyn_now_us(void) {
        struct timespec now;
        clock_gettime(CLOCK_MONOTONIC, &now);
        return (uint64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
    }
    static const uint32_t PYN_DURATION_BOUNDS[] = {1, 5, 10, 25, 50, 100, 250, 500, 1000, 5000, 30000, 300000};
    """
    uint64_t now_us "pyn_now_us"() noexcept nogil
    const uint32_t DURATION_BOUNDS "PYN_DURATION_BOUNDS"[12]     # in ms

cdef enum:
    RUNS_MAX = 512                 # above the highest `runs_stall`, for merges in progress and those that were cut off
    COMPACTION_THREADS_MAX = 32
    EXPIRY_SAMPLES = 8
    DURATION_BUCKETS = 13

cdef enum Work:                    # the first three are the levels of the metrics
    WORK_FLUSH = 0
    WORK_MERGE = 1
    WORK_FULL_MERGE = 2            # one that takes in the oldest run
    WORK_SYNC = 3
    WORK_KINDS = 4

cdef packed struct ExpirySample:
    uint32_t store
    uint64_t expires               # 0: unused

cdef packed struct FileRecord:     # in the manifest, followed by the first and the last key
    uint64_t number
    uint64_t size_bytes
    uint64_t index_offset
    uint64_t plain_bytes           # of its entries
    uint64_t expiring_bytes        # of those that expire
    uint32_t entries
    uint32_t deletions
    uint32_t blocks
    uint32_t filter_lines
    ExpirySample samples[EXPIRY_SAMPLES]

cdef struct Block:                 # verified; its bytes follow
    uint32_t references
    uint32_t size
    uint32_t plain_size            # 0, unless it is compressed, as it can be only in the cache
    uint32_t count                 # of entries
    bint used                      # since the cache's hand has passed. This and the rest: under the cache's mutex
    uint64_t read_at               # the cache's count of reads then
    Block** slot                   # where its file has it
    Block* previous
    Block* next

cdef struct FileIndex:             # in memory from the first use of a file on
    DiskFile* handle
    uint8_t* stored                # the index block, which the next four point into
    const uint64_t* filter
    const uint32_t* offsets        # of the blocks, and of their end
    const uint32_t* key_offsets
    const uint8_t* keys            # for each block, a key above all before it and not above its first
    size_t skip                    # bytes that all keys of the file share
    uint64_t* heads                # of `keys`
    Block** cached                 # atomic
    uint64_t memory_bytes

cdef struct RunFile:
    uint32_t references
    FileRecord record
    Key first
    Key last
    Mutex mutex                    # for loading the index
    FileIndex* index               # atomic
    uint64_t expired_bytes         # estimated; atomic
    bint listed                    # in the manifest. A file that is not is removed with its last reference
    uint64_t stamp                 # of the last change of the manifest that kept it
    RunFile* next                  # in the trash

cdef struct Run:                   # never changed but for its flags; a step of a merge makes new ones
    uint32_t references
    uint64_t number
    Key floor                      # it says nothing about keys below this
    Ranges* ranges                 # deleted in older runs
    RunFile** files                # in key order, without overlap
    size_t count
    uint64_t size_bytes            # of its files
    uint64_t garbage_bytes         # estimated: what it hides in older runs, and its own deletions
    bint merging                   # these three under Lsm.mutex
    bint growing                   # the output of a merge in progress
    bint damaged                   # a merge could not read it

cdef struct View:
    uint32_t references
    Memtable* active
    Memtable* frozen               # or NULL
    size_t count
    Run* runs[RUNS_MAX]            # newest first

cdef struct LsmSnapshot:
    Lsm* lsm
    View* view
    uint64_t position
    Boundary* ranges               # of the active memory table

cdef struct Durations:
    uint64_t counts[DURATION_BUCKETS]
    uint64_t sum_us

cdef struct Lsm:
    Env* env
    LsmOptions options
    LsmCounters counters           # atomic
    uint64_t next_number           # of files and runs; atomic
    uint32_t pressure              # atomic
    uint32_t closing               # atomic
    uint32_t keeps_files           # the manifest on disk is not known, so no file is removed; atomic

    Mutex mutex                    # guards this group; who changes what others wait for broadcasts `changed`
    Condition changed
    LsmSnapshot present
    uint64_t flushed               # position up to which runs hold everything
    uint64_t flush_wanted          # a position
    uint64_t compactions_wanted    # lsm_flush has asked for so many full merges,
    uint64_t compactions_done      # and the last one began when it had asked for so many
    bint is_rewriting              # one of those full merges has begun, and is not counted as done yet
    uint64_t retries_wanted        # failed work tries again at once when this changes
    uint64_t ingests               # about to put a run on top, and so below the output of a flush that has begun
    const View* idle_at            # the last view in which no merge could be started
    uint64_t failure_count
    ErrorDetail failures[WORK_KINDS]   # each until the same kind of work succeeds
    ErrorDetail last_failure
    ErrorDetail damage             # the first that a merge has met
    Durations durations[WORK_SYNC][2]
    uint64_t paced_until_us        # compaction has used its rate up to this time
    Memtable* trashed_memtables
    RunFile* trashed_files
    Condition sync_work
    bint sync_wanted
    uint64_t clock_position        # of the last batch that has set a clock
    bint estimate_is_stale         # a clock or a file is newer than the estimate of what has expired
    bint estimate_wanted           # the next tick after that

    Mutex write_mutex              # guards this group, and the choice of the active memory table
    Memtable* active
    Output pending                 # the next piece of the log
    ErrorDetail broken             # a batch was applied in part: no more writes

    Mutex sync_mutex               # guards this group
    Output piece                   # on its way to the journal, or back from a failure
    uint64_t piece_position
    uint64_t durable               # atomic
    LsmSynced listener
    void* listener_context

    Mutex manifest_mutex           # held by whoever changes the list of runs
    uint64_t stamp

    Mutex cache_mutex
    Block* hand                    # in the ring of cached blocks

    uint64_t pending_bytes         # pending.size; atomic
    uint64_t delay_ns              # that writers owe; atomic
    int thread_count
    Thread threads[COMPACTION_THREADS_MAX + 2]


cdef inline void charge(uint64_t* counter, int64_t change_bytes) noexcept nogil:
    atomic_add64(counter, <uint64_t>change_bytes)
    budget_charge(change_bytes)


cdef inline uint64_t held_bytes(Lsm* lsm) noexcept nogil:
    return atomic_load64(&lsm.counters.memtable_bytes) + atomic_load64(&lsm.counters.index_bytes) \
        + atomic_load64(&lsm.counters.cache_bytes)


cdef inline void estimate_outdate(Lsm* lsm) noexcept nogil:
    """Make the next tick estimate the expired bytes anew. Call it with Lsm.mutex, once the change is visible."""
    if not lsm.estimate_is_stale:
        lsm.estimate_is_stale = True
        condition_broadcast(&lsm.sync_work)


cdef int refuse_forked(ErrorDetail* error) noexcept nogil:
    error_set(error, E_CLOSED, "the stores were opened before a fork, by the parent of this process")
    return E_CLOSED


cdef void note_outcome(Lsm* lsm, int work, const ErrorDetail* outcome) noexcept nogil:
    mutex_lock(&lsm.mutex)
    lsm.failures[work].code = outcome.code
    if outcome.code != OK:
        lsm.failures[work] = lsm.last_failure = outcome[0]
        lsm.failure_count += 1
        condition_broadcast(&lsm.changed)
    mutex_unlock(&lsm.mutex)
