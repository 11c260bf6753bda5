"""Finds the prepared query for the body of a request, and decides whether the event loop runs it.

A shape whose runs take much CPU time on average belongs into threads. So does a single run that passes its deadline.
The bound for returning to the loop is half of that for leaving it: while a shape is in both places, its requests in
threads wait much longer than the others.
"""

from libc.stdint cimport INT32_MAX, uint64_t
from posix.time cimport CLOCK_THREAD_CPUTIME_ID, clock_gettime, timespec

from pynori_core.documents cimport DocumentSnapshot, DocumentStore, monotonic_ns, store_enter, store_leave
from pynori_core.index cimport IndexSnapshot
from pynori_core.storage cimport env_last_txn

cdef enum:
    MEAN_RUNS = 64                     # about so many measured runs make the mean
    MEASURED_ONE_IN = 8                # of later runs on the loop: the thread's clock is a system call
    RETRY_SHARE = 5                    # a late run is tried again with this part of its time
    FORGETTING_CALLS = 4096            # about so many calls without a run let the mean fade
    OVERRUNS_MAX = 3                   # in a row; they may wait for the disk, which is no CPU time


cdef class Known:
    """A shape that has come before. The Python half sets the public fields."""
    # These hold until `until_ms`, while the `commits` of the documents and the `changes` of the indexes stay.
    cdef public ReadyQuery native
    cdef public uint64_t seed
    cdef public bytes facts
    cdef public double until_ms
    cdef public uint64_t commits
    cdef public object changes
    cdef public object stale_index     # None, or the index, which is stale while it has this `progress`
    cdef public object progress
    cdef public uint64_t rest          # requests that pass before the next try
    cdef public uint64_t rested        # the same after the last try
    cdef readonly bint is_slow
    cdef double mean_ms
    cdef uint64_t runs, overruns


cdef class ReadyRequests:
    """Base of those of one database. The Python half fills `known`, and defines what is not defined here."""
    cdef readonly dict known           # by the shape and the options of a request
    cdef public double slow_ms, loop_ms_max
    cdef DocumentStore documents
    cdef Py_ssize_t size_bytes_max
    cdef object decode, encode, now_ms, indexes
    cdef bytes overrun                 # the last body that has passed its deadline, until it is deferred

    def __init__(self, DocumentStore documents not None, Py_ssize_t size_bytes_max, decode, encode, now_ms, indexes):
        self.known = {}
        self.documents, self.size_bytes_max, self.decode, self.encode = documents, size_bytes_max, decode, encode
        self.now_ms, self.indexes = now_ms, indexes

    @property
    def commits(self):
        return commits_of(self.documents)

    def answer(self, bytes body not None):
        cdef Call call = None if body == self.overrun else call_of(self, body, False)
        if call is None:
            return None
        cdef Known known = <Known>call.known
        cdef bint is_measured = known.runs < MEAN_RUNS or known.runs % MEASURED_ONE_IN == 0
        cdef double began_ms = cpu_ms() if is_measured else 0
        found = loop_try(self, call, self.loop_ms_max)
        if found is False:             # perhaps the kernel has run something else meanwhile
            found = loop_try(self, call, self.loop_ms_max / RETRY_SHARE)
        if found is None:
            self.rest(known)
            return None
        if found is False:
            self.overrun = body
            known.overruns += 1
            if known.overruns == OVERRUNS_MAX:
                known.is_slow, known.mean_ms, known.overruns = True, self.loop_ms_max, 0
            return None
        known.rested = known.overruns = 0
        known.runs += 1
        if is_measured:
            time_note(self, known, cpu_ms() - began_ms)
        return found

    def defer(self, bytes body not None):
        cdef bint has_overrun = body == self.overrun
        self.overrun = None
        return call_of(self, body, True, has_overrun)

    def run(self, Call call not None, IndexSnapshot index, DocumentSnapshot documents not None):
        cdef double began_ms = cpu_ms()
        found = ready_in_thread(call, index, documents)
        (<Known>call.known).runs += 1
        time_note(self, <Known>call.known, cpu_ms() - began_ms)
        return found


cdef object loop_try(ReadyRequests owner, Call call, double time_ms):
    """The answer. None: there is none. False: the time has run out."""
    cdef uint64_t deadline_ns = monotonic_ns() + <uint64_t>(time_ms * 1e6)
    try:
        return ready_on_loop(call, deadline_ns)
    except owner.unanswered:
        return None if monotonic_ns() < deadline_ns else False


cdef double cpu_ms() noexcept nogil:
    cdef timespec now
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now)
    return now.tv_sec * 1e3 + now.tv_nsec / 1e6


cdef void time_note(ReadyRequests owner, Known known, double taken_ms) noexcept:
    known.mean_ms += (taken_ms - known.mean_ms) / MEAN_RUNS
    known.is_slow = known.mean_ms > (owner.slow_ms / 2 if known.is_slow else owner.slow_ms)


cdef uint64_t commits_of(DocumentStore documents) noexcept:
    """0 once they are closed."""
    cdef uint64_t commits = 0
    if store_enter(documents):
        commits = env_last_txn(documents.env)
        store_leave(documents)
    return commits


cdef Call call_of(ReadyRequests owner, bytes body, bint for_thread, bint has_overrun=False):
    """None: the request has no prepared query, or belongs elsewhere."""
    cdef Call call = Call.__new__(Call)
    cdef Known known
    if len(body) > owner.size_bytes_max:
        return None
    try:
        asked = owner.decode(body)
        call.text, call.parameters = asked.query, asked.query_parameters or {}
        start, page_size = asked.start, asked.page_size
        call.start = min(<uint64_t>(start or 0), <uint64_t>INT32_MAX)
        call.page_size = INT32_MAX if page_size is None else min(<uint64_t>page_size, <uint64_t>INT32_MAX)
        call.values = owner.encode(call.parameters)
    except owner.unreadable:
        return None
    shape = lifted(call.text, call.parameters)
    name = (shape, asked.wait_for_non_stale_results, asked.wait_for_non_stale_results_timeout, asked.disable_caching,
            asked.skip_duplicate_checking, asked.projection_behavior, asked.exact_numbers)
    known = owner.known.get(name)
    if known is None:
        if not for_thread:
            owner.remember(name)
        return None
    if known.is_slow and not for_thread:       # a caller that defers nothing must not leave it slow for good
        known.mean_ms -= known.mean_ms / FORGETTING_CALLS
        known.is_slow = known.mean_ms > owner.slow_ms / 2
    if for_thread != (known.is_slow or has_overrun):
        return None
    if known.rest:
        known.rest -= 1
        return None
    if not known_holds(owner, known):
        asked.query, asked.query_parameters = shape, call.parameters
        if not owner.renew(known, asked):
            return None
    call.known, call.query, call.seed, call.facts = known, <ReadyQuery?>known.native, known.seed, known.facts
    return call


cdef bint known_holds(ReadyRequests owner, Known known) except -1:
    if known.native is None or <double>owner.now_ms() >= known.until_ms or owner.indexes.changes != known.changes:
        return False
    if known.stale_index is not None and known.stale_index.progress is not known.progress:
        return False
    return commits_of(owner.documents) == known.commits
