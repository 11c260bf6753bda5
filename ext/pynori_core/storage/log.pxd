"""The log of the log-structured stores, in the environment's journal.

A piece of the log is a transaction without pages. Its writer gives it a *position* that grows. The journals from the
oldest piece that has not been released are kept, across checkpoints and restarts.
"""

from libc.stdint cimport uint8_t, uint64_t
from pynori_core.base cimport ErrorDetail

# Takes one piece and sets its position. Anything but OK ends the replay.
ctypedef int (*LogReader)(void* context, const uint8_t* piece, uint64_t size, uint64_t* position,
                          ErrorDetail* error) noexcept nogil

# Sets FEATURE_STORES in the file header, durably. It must come before the first piece.
cdef int env_log_enable(Env* env, ErrorDetail* error) noexcept nogil
# The pieces that are kept, in order; released ones may come first. It must come before the first append or release.
cdef int env_log_replay(Env* env, LogReader reader, void* context, ErrorDetail* error) noexcept nogil
# Makes room in the journal ahead of an append, or fails as that would.
cdef int env_log_prepare(Env* env, uint64_t size, ErrorDetail* error) noexcept nogil
# Durable when it returns OK.
cdef int env_log_append(Env* env, const uint8_t* piece, uint64_t size, uint64_t position,
                        ErrorDetail* error) noexcept nogil
# Pieces up to `position` are not needed any more. Starts a checkpoint if that frees a journal.
cdef void env_log_release(Env* env, uint64_t position) noexcept nogil
cdef uint64_t env_journal_bytes(Env* env) noexcept nogil              # size of all journal files
