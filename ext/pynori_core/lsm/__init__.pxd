"""Log-structured stores in an environment: ordered maps of byte strings, named by a number.

All stores of an environment share one `Lsm`: its memory table, sorted runs, threads and each sync. A store exists as
long as it has a key. A write is visible when `lsm_write` returns and durable after a later sync. Writes become durable
in their order, so a crash keeps a prefix of the batches, each of them whole.

Every function may be called from any thread. A batch, a cursor and an ingest belong to one thread at a time. Functions
return an ErrorCode. E_NOT_FOUND, and E_BUSY from a read with LSM_NO_WAIT, are results and leave `error` alone.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport ErrorDetail, Output
from pynori_core.storage cimport Env, Environment

cdef enum:
    LSM_KEY_SIZE_MAX = 131072          # a key has at least one byte
    LSM_VALUE_SIZE_MAX = 67108864      # a block holds a whole value, and is read at once
    LSM_BATCH_BYTES_MAX = 268435456    # a journal record holds whole batches
    LSM_STORE_MAX = 0x7FFFFFFF
    LSM_PRESSURE_STALL = 1000

cdef enum LsmFlag:
    LSM_SYNC = 1                       # lsm_write: the batch is durable on return
    # For an event loop. A read returns E_BUSY if it needs the disk. A write is not throttled, and returns E_BUSY only
    # when the memory table has four times its size.
    LSM_NO_WAIT = 2
    LSM_REVERSE = 4                    # lsm_cursor_open: in descending order

cdef struct Lsm
cdef struct LsmSnapshot
cdef struct LsmCursor
cdef struct LsmIngest

cdef struct LsmOpaque:                 # so that C knows these names before it meets them in a list of parameters
    LsmSnapshot* snapshot
    LsmCursor* cursor
    LsmIngest* ingest
    Lsm* lsm

cdef struct LsmOptions:                # 0: the default. docs/lsm.md describes them
    uint64_t memory_bytes
    uint64_t flush_bytes
    uint64_t runs_throttle
    uint64_t runs_stall
    uint64_t compaction_threads
    uint64_t compaction_bytes_per_s
    uint64_t garbage_percent

cdef struct LsmBatch:
    Output entries                     # `entries.failure` keeps the first invalid argument for lsm_write
    uint64_t count

cdef struct LsmItem:                   # valid until the next call on its cursor
    const uint8_t* key
    size_t key_size
    const uint8_t* value
    size_t value_size
    uint64_t expires                   # 0: never

cdef struct LsmCounters:               # docs/lsm.md describes these and the next
    uint64_t memtable_bytes
    uint64_t memtables
    uint64_t index_bytes
    uint64_t cache_bytes
    uint64_t snapshots                 # with cursors and ingests
    uint64_t jobs
    uint64_t written_bytes
    uint64_t logged_bytes
    uint64_t flushed_bytes
    uint64_t compacted_bytes
    uint64_t syncs
    uint64_t throttled_us
    uint64_t cache_hits
    uint64_t cache_misses

cdef struct LsmStatistics:
    LsmCounters counters
    uint64_t runs
    uint64_t run_files
    uint64_t run_bytes
    uint64_t garbage_bytes
    uint64_t debt_bytes
    uint64_t journal_bytes
    uint64_t pressure

# Every write up to `position` is durable. After a failure (`outcome.code`) the later ones stay in memory, and the next
# sync tries again. Called on the thread that synced, one call at a time; it must not sync.
ctypedef void (*LsmSynced)(void* context, uint64_t position, const ErrorDetail* outcome) noexcept nogil

# One Lsm for an environment at a time, closed before it. The first opening marks the files as using stores.
cdef int lsm_open(Env* env, const LsmOptions* options, Lsm** lsm, ErrorDetail* error) noexcept nogil
# Syncs. E_BUSY, and it stays open, while a snapshot, cursor or ingest is. No other call may be running.
cdef int lsm_close(Lsm* lsm, ErrorDetail* error) noexcept nogil

# Batches apply in order, atomically, to any stores. They copy their arguments.
cdef void lsm_batch_init(LsmBatch* batch) noexcept nogil
cdef void lsm_batch_clear(LsmBatch* batch) noexcept nogil
cdef void lsm_batch_release(LsmBatch* batch) noexcept nogil
# `expires`: 0, or the time from which the key is absent, in the unit of the store's clock.
cdef void lsm_batch_put(LsmBatch* batch, uint32_t store, const void* key, size_t key_size, const void* value,
                        size_t value_size, uint64_t expires) noexcept nogil
# The same; the caller fills the value before its next call on the batch. NULL: the batch has failed.
cdef uint8_t* lsm_batch_reserve(LsmBatch* batch, uint32_t store, const void* key, size_t key_size, size_t value_size,
                                uint64_t expires) noexcept nogil
cdef void lsm_batch_delete(LsmBatch* batch, uint32_t store, const void* key, size_t key_size) noexcept nogil
# Keys in [start, end), at a cost that does not depend on their number. A size of 0: no bound.
cdef void lsm_batch_delete_range(LsmBatch* batch, uint32_t store, const void* start, size_t start_size,
                                 const void* end, size_t end_size) noexcept nogil
# Sets the store's clock, which begins at 0 and must not go back. Nothing else makes a value expire for good.
cdef void lsm_batch_set_clock(LsmBatch* batch, uint32_t store, uint64_t clock) noexcept nogil
cdef void lsm_batch_drop(LsmBatch* batch, uint32_t store) noexcept nogil           # all keys, and the clock

# `position` (may be NULL) grows with each write. After any error but E_UNKNOWN_OUTCOME nothing of the batch is applied.
cdef int lsm_write(Lsm* lsm, const LsmBatch* batch, int flags, uint64_t* position, ErrorDetail* error) noexcept nogil
# Makes all earlier writes durable, with one journal record and one sync. Concurrent callers share them.
cdef int lsm_sync(Lsm* lsm, ErrorDetail* error) noexcept nogil
# The same on a thread of the Lsm; returns at once. The listener is called even if there was nothing to write.
cdef void lsm_sync_start(Lsm* lsm) noexcept nogil
cdef void lsm_listen(Lsm* lsm, LsmSynced listener, void* context) noexcept nogil   # NULL: none; waits for a running one
cdef uint64_t lsm_durable(Lsm* lsm) noexcept nogil                                 # a position
# 0: writes run freely, up to LSM_PRESSURE_STALL: they stop. For those who admit what they write with LSM_NO_WAIT.
cdef uint32_t lsm_pressure(Lsm* lsm) noexcept nogil

# A snapshot of all stores keeps its memory tables and files until it is closed. NULL: no memory.
cdef LsmSnapshot* lsm_snapshot_open(Lsm* lsm) noexcept nogil
cdef void lsm_snapshot_close(LsmSnapshot* snapshot) noexcept nogil

# In reads, `snapshot` NULL means the present, and a value is absent if it expires at or before `now` or the store's
# clock. lsm_get appends the value to `value`; that and `expires` may be NULL.
cdef int lsm_get(Lsm* lsm, LsmSnapshot* snapshot, uint32_t store, const void* key, size_t key_size, uint64_t now,
                 int flags, Output* value, uint64_t* expires, ErrorDetail* error) noexcept nogil
# Over [start, end); a size of 0: no bound. It reads nothing yet, and may outlive the snapshot.
cdef int lsm_cursor_open(Lsm* lsm, LsmSnapshot* snapshot, uint32_t store, const void* start, size_t start_size,
                         const void* end, size_t end_size, uint64_t now, int flags, LsmCursor** cursor,
                         ErrorDetail* error) noexcept nogil
# E_NOT_FOUND at the end. After E_BUSY (LSM_NO_WAIT in `flags`) the call may be repeated, with or without the flag.
cdef int lsm_cursor_next(LsmCursor* cursor, int flags, LsmItem* item, ErrorDetail* error) noexcept nogil
cdef void lsm_cursor_close(LsmCursor* cursor) noexcept nogil
# The lowest store from `first` on that has a key or a clock; or E_NOT_FOUND.
cdef int lsm_next_store(Lsm* lsm, LsmSnapshot* snapshot, uint32_t first, uint32_t* store,
                        ErrorDetail* error) noexcept nogil

# A cursor for lsm_export_next: one store with its clock.
cdef int lsm_export_open(Lsm* lsm, LsmSnapshot* snapshot, uint32_t store, LsmCursor** cursor,
                         ErrorDetail* error) noexcept nogil
# Appends a chunk of about `size_bytes`, with a checksum. There is at least one; E_NOT_FOUND after the last.
cdef int lsm_export_next(LsmCursor* cursor, size_t size_bytes, Output* chunk, ErrorDetail* error) noexcept nogil
# Takes the chunks of an export in order, in bounded memory. Nothing is visible before lsm_ingest_finish, which replaces
# the store atomically and durably. Both may wait for the disk. lsm_ingest_close must follow in any case.
cdef int lsm_ingest_open(Lsm* lsm, uint32_t store, LsmIngest** ingest, ErrorDetail* error) noexcept nogil
cdef int lsm_ingest_add(LsmIngest* ingest, const void* chunk, size_t size, ErrorDetail* error) noexcept nogil
cdef int lsm_ingest_finish(LsmIngest* ingest, ErrorDetail* error) noexcept nogil
cdef void lsm_ingest_close(LsmIngest* ingest) noexcept nogil

# Writes the memory table to a run, and waits. With `compact` it then merges all runs into one.
cdef int lsm_flush(Lsm* lsm, bint compact, ErrorDetail* error) noexcept nogil
cdef void lsm_statistics(Lsm* lsm, LsmStatistics* statistics) noexcept nogil


cdef class Stores:                     # `Lsm` for Python
    cdef Lsm* lsm                      # NULL once closed
    cdef readonly Environment env
    cdef uint32_t users                # calls that are using `lsm`

    cdef Lsm* enter(self) except NULL  # keeps it open until leave
    cdef void leave(self) noexcept


cdef class Batch:
    cdef LsmBatch batch
