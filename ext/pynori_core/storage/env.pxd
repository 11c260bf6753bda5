"""An environment: one directory with a data file, journals and a lock. Open, recover, read, close."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from pynori_core.base cimport ErrorDetail

cdef struct EnvOptions:
    bint in_memory                 # memory files; the directory is ignored
    bint read_only                 # for check and inspect: no recovery writes
    bint settles_later             # a crash leaves nothing of a new environment until its creator calls env_settle
    uint64_t accept_loss_after     # 0, or: cut the journals after this transaction although later ones exist (rule D10)
    const char* allow_filesystem   # NULL, or the name of a file system type to allow although unsafe (rule D16)
    uint64_t scratch_bytes_max     # 0: default
    uint64_t checkpoint_bytes      # journal bytes after which a checkpoint begins; 0: default
    uint64_t spill_bytes_max       # disk for page images that a long reader holds, beyond memory; 0: default
    Disk* disk                     # NULL, or what to use in place of the directory; stays the caller's
    const uint8_t* key             # NULL, or the CIPHER_KEY_SIZE bytes that encrypt the files; see cipher_secret

cdef struct EnvStatistics:         # counters since opening; a snapshot, each field read once
    uint64_t published_txn
    uint64_t checkpoint_txn
    uint64_t oldest_reader_txn     # published_txn when nobody reads
    uint64_t commits
    uint64_t syncs
    uint64_t journal_bytes         # written
    uint64_t journal_plain_bytes   # before LZ4
    uint64_t pages_whole           # page images logged whole
    uint64_t pages_diff
    uint64_t checkpoints
    uint64_t checkpoint_pages
    uint64_t scratch_bytes         # page images in memory
    uint64_t scratch_reserved_bytes  # memory for them that was had from the system
    uint64_t readers
    uint64_t file_pages
    uint64_t free_pages
    uint64_t writer_waits          # times the writer waited for scratch memory
    uint64_t spilled_bytes         # of scratch_bytes, on disk

cdef int env_create(const char* directory, const EnvOptions* options, Env** env, ErrorDetail* error) noexcept nogil
# Gives a new environment its name, together with the few small commits that its creator has made so far.
cdef int env_settle(Env* env, ErrorDetail* error) noexcept nogil
cdef int env_open(const char* directory, const EnvOptions* options, Env** env, ErrorDetail* error) noexcept nogil
# Waits for sealed transactions, checkpoints, closes. Live transactions: E_BUSY, and the environment stays open. Any
# other failure is reported after everything was released: `env` is gone then too.
cdef int env_close(Env* env, ErrorDetail* error) noexcept nogil

cdef int env_begin_read(Env* env, Txn* txn) noexcept nogil
cdef void env_end_read(Txn* txn) noexcept nogil

cdef void env_statistics(Env* env, EnvStatistics* out) noexcept nogil
cdef const uint8_t* env_id(Env* env) noexcept nogil                   # 16 bytes
cdef uint64_t env_last_txn(Env* env) noexcept nogil                   # the commit that a new read transaction sees
cdef uint64_t env_user_txn(Env* env) noexcept nogil                   # last user transaction number that was committed
cdef const uint8_t* env_key(Env* env) noexcept nogil                  # EnvOptions.key, for a copy; until it is closed
