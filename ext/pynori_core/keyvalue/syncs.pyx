"""Lets an event loop wait for a sync of the stores without blocking.

`Syncs.start` names the position that must become durable. The thread that syncs calls `sync_ended`, which signals a
descriptor without taking the GIL. The event loop watches that descriptor, and `take_failure` tells it whether the sync
has failed.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memset

from pynori_core.base cimport (
    ErrorDetail, Wake, atomic_load32, atomic_load64, atomic_store32, atomic_store64, error_exception, wake_up,
)
from pynori_core.lsm cimport Lsm, Stores, lsm_listen, lsm_pressure, lsm_sync_start

cdef struct SyncState:
    Wake wake                   # Its reader stays with the caller.
    uint64_t wanted             # the position for which the event loop waits; 0: none
    uint32_t has_failure
    ErrorDetail failure


cdef void sync_ended(void* context, uint64_t position, const ErrorDetail* outcome) noexcept nogil:
    cdef SyncState* state = <SyncState*>context
    cdef uint64_t wanted = atomic_load64(&state.wanted)
    if not wanted or (position < wanted and not outcome.code):
        return  # the stores also sync by themselves
    if position < wanted:
        state.failure = outcome[0]
        atomic_store32(&state.has_failure, 1)
    atomic_store64(&state.wanted, 0)
    wake_up(state.wake)


@cython.final
@cython.auto_pickle(False)
cdef class Syncs:
    """Writes to the descriptor of a wake-up after each sync. Must be closed before the stores."""

    cdef Stores stores
    cdef Lsm* lsm
    cdef SyncState state

    def __cinit__(self, Stores stores not None, int descriptor):
        memset(&self.state, 0, sizeof(self.state))
        self.state.wake = Wake(-1, descriptor)
        self.lsm = stores.enter()
        self.stores = stores
        lsm_listen(self.lsm, sync_ended, &self.state)

    def __dealloc__(self):
        if self.lsm != NULL:
            lsm_listen(self.lsm, NULL, NULL)

    def start(self, uint64_t position):
        """Make the writes up to a position durable. One at a time."""
        if self.lsm != NULL:
            atomic_store64(&self.state.wanted, position)
            lsm_sync_start(self.lsm)

    def pressure(self):
        """From 0, where writes run freely, to 1,000, where they must stop."""
        return 0 if self.lsm == NULL else lsm_pressure(self.lsm)

    def take_failure(self):
        """The error of a sync that has failed since the last call, or None."""
        if not atomic_load32(&self.state.has_failure):
            return None
        failure = error_exception(&self.state.failure)
        atomic_store32(&self.state.has_failure, 0)
        return failure

    def close(self):
        if self.lsm != NULL:
            lsm_listen(self.lsm, NULL, NULL)
            self.lsm = NULL
            self.stores.leave()
