"""A batch on its way through the writer, and the two ways in which its caller gets the outcome."""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport Output, Wake
from pynori_core.documents cimport CommandFailure

cdef struct Sink:                      # where completed user transactions wait for an event loop
    void* completed                    # UserTxn, newest first; atomic
    uint64_t pushers                   # threads inside a push; atomic. The sink stays as long as there are any
    Wake wake                          # woken when `completed` was empty

cdef struct Waiter                     # private: a thread in merger_execute

cdef enum UserAnswer:                  # what its owner gets
    ANSWER_LIST = 0                    # the results of all commands
    ANSWER_SINGLE = 1                  # that of the only one
    ANSWER_APPLIED = 2                 # what became of a frame

cdef struct UserTxn:                   # one user transaction, from hand-over to completion
    UserTxn* next                      # in the queue, in its merged transaction, in its sink
    uint8_t* commands                  # malloc'd records
    size_t commands_size
    uint32_t command_count
    uint64_t timestamp                 # ticks that its rows get; 0: those of the writer's clock
    uint64_t sequence                  # the number of the agreed commit that it writes (gate.pyx), or 0
    uint64_t etag_floor                # Of an agreed commit: its rows get higher etags.
    uint64_t parent_id                 # Of an agreed commit: the id of the one on which it was executed.
    uint64_t ticket                    # Unless 0, it is offered alone, and the offer names this.
    bint met_no_schema                 # It was to be validated, and the database had no schema then.
    Output results
    CommandFailure failure             # failure.code is the outcome
    uint64_t number                    # user transaction number, 0 when it failed
    uint64_t queued_ns                 # monotonic
    UserAnswer answer
    Sink* sink                         # NULL: a thread waits
    void* owner                        # a reference to the future and its Dispatcher, which the sink gives back
    Waiter* waiter                     # the thread's side

cdef UserTxn* user_create(uint8_t* commands, size_t size, uint32_t count) noexcept nogil   # takes over `commands`
cdef void user_destroy(UserTxn* user) noexcept nogil
