"""Write transactions: begin, commit or seal, and the checkpoint."""

from pynori_core.base cimport ErrorDetail

# One write transaction at a time: waits for the writer's lock.
cdef int env_begin_write(Env* env, Txn* txn) noexcept nogil
cdef void env_abort(Txn* txn) noexcept nogil
# Durable when it returns OK. Does the journal's work in the calling thread.
cdef int env_commit(Txn* txn, ErrorDetail* error) noexcept nogil
# Hands the transaction to the journal thread and returns; the next env_begin_write may follow at once. The callback is
# called on the journal thread, once, in txn order, after durability or failure. Waits while two are on their way.
cdef int env_seal(Txn* txn, CommitCallback callback, void* context) noexcept nogil
# True when nothing is being written: env_commit will not wait and gives the lowest latency.
cdef bint env_journal_idle(Env* env) noexcept nogil
cdef int env_flush(Env* env, ErrorDetail* error) noexcept nogil       # wait for all sealed transactions
# Waits for it; then gives scratch memory back that is not needed any more. For quiet moments.
cdef int env_checkpoint(Env* env, ErrorDetail* error) noexcept nogil
