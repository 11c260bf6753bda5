"""Finds the prepared query for the body of a request, and decides whether the event loop runs it.

A shape whose runs take much CPU time on average belongs into threads. So does a single run that passes its deadline.
The bound for returning to the loop is half of that for leaving it: while a shape is in both places, its requests in
threads wait much longer than the others. Between the quickest shapes and the slowest lie the brief ones, whose runs a
busy loop shares with workers (workers.pyx).
"""

from libc.stdint cimport INT32_MAX, UINT64_MAX, uint8_t, uint64_t
from libc.string cimport strchr

from pynori_core.documents cimport (
    DocumentSnapshot, DocumentStore, Text, monotonic_ns, store_enter, store_leave, text_of,
)
from pynori_core.index cimport IndexSnapshot
from pynori_core.storage cimport env_last_txn

cdef enum:
    MEAN_RUNS = 64                     # about so many measured runs make the mean
    MEASURED_ONE_IN = 8                # of later runs on the loop: the thread's clock is a system call
    RETRY_SHARE = 5                    # a late run is tried again with this part of its time
    FORGETTING_CALLS = 4096            # about so many calls without a run let the mean fade
    ROWS_PATIENCE = 5                  # results that Python makes hold the GIL, so threads help only much slower runs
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


def is_metadata_only(str query_text not None):
    cdef Text given = text_of(query_text)
    cdef const uint8_t* here = given.data
    cdef const uint8_t* end
    cdef bint metadata_only = False
    while here < given.data + given.size:
        end = <const uint8_t*>strchr(<const char*>here, c'&')
        end = given.data + given.size if end == NULL else end
        if is_word(here, end - here, b"metadataOnly=true"):
            metadata_only = True
        elif not (end == here or is_word(here, end - here, b"addTimeSeriesNames=true")
                  or strncasecmp(<const char*>here, b"queryHash=", 10) == 0
                  or strncasecmp(<const char*>here, b"tag=", 4) == 0):
            return None
        here = end + 1
    return metadata_only


cdef class ReadyRequests:
    """Base of those of one database. The Python half fills `known`, and defines what is not defined here."""
    cdef readonly dict known           # by the shape and the options of a request
    cdef public double slow_ms, loop_ms_max, brief_ms, brief_ms_max, worker_ms_max
    cdef uint64_t ended_ns             # of the last run on the loop that a worker could have done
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

    def answer(self, bytes body not None, bint metadata_only=False, Workers workers=None, bytes cached=None):
        cdef Call call = None if self.overrun is not None and body == self.overrun else call_of(
            self, body, metadata_only)
        if call is None:
            return None
        cdef Known known = <Known>call.known
        if cached is not None and not known.rest and (unchanged := unchanged_answer(self, call, cached)) is not None:
            return unchanged
        if is_for_workers(self, known, workers):
            return run_give(self, call, workers) if call_complete(self, call) else None
        if known.is_slow:              # a caller that defers nothing must not leave it slow for good
            known.mean_ms -= known.mean_ms / FORGETTING_CALLS
            known.is_slow = known.mean_ms > self.slow_ms / 2
        if known.is_slow or not call_complete(self, call):
            return None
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
        if known.mean_ms > self.brief_ms:
            self.ended_ns = monotonic_ns()
        return found

    def defer(self, bytes body not None, bint metadata_only=False, bint is_cold=False):
        cdef bint has_overrun = is_cold or body == self.overrun
        self.overrun = None
        cdef Call call = call_of(self, body, metadata_only)
        if call is None or not ((<Known>call.known).is_slow or has_overrun):
            return None
        return call if call_complete(self, call) else None

    def run(self, Call call not None, IndexSnapshot index, DocumentSnapshot documents not None):
        cdef double began_ms = cpu_ms()
        found = ready_in_thread(call, index, documents)
        (<Known>call.known).runs += 1
        time_note(self, <Known>call.known, cpu_ms() - began_ms)
        return found


cdef tuple unchanged_answer(ReadyRequests owner, Call call, bytes cached):
    """One without a body, if the client has the result already; else None."""
    cdef uint64_t etag
    if not call_complete(owner, call):
        return None
    try:
        etag = ready_etag(call)
    except owner.unanswered:
        return None
    return (b"", etag) if cached == b'"%d"' % <object>etag else None


cdef object loop_try(ReadyRequests owner, Call call, double time_ms):
    """The answer. None: there is none. False: the time has run out."""
    cdef uint64_t deadline_ns = monotonic_ns() + <uint64_t>(time_ms * 1e6)
    try:
        return ready_on_loop(call, deadline_ns)
    except owner.blocking:
        return False
    except owner.unanswered:
        return None if monotonic_ns() < deadline_ns else False


cdef bint is_for_workers(ReadyRequests owner, Known known, Workers workers) noexcept:
    """A handover pays for a run that is not the quickest, and only while other requests wait for the loop."""
    if workers is None or known.native is None or not owner.brief_ms < known.mean_ms <= owner.brief_ms_max:
        return False
    if known.native.form in (AS_ROWS, AS_MATCHES):     # most of their time is Python's
        return False
    if not (known.is_slow or workers.pending or monotonic_ns() - owner.ended_ns < known.mean_ms * 1e6):
        return False
    return owner.may_share(known) and workers_can_take(workers)


cdef object run_give(ReadyRequests owner, Call call, Workers workers):
    """The future of the answer. None: there is none."""
    future = workers.create_future()
    cdef Run run
    try:
        run = run_on_loop(call, UINT64_MAX)
    except owner.unanswered:
        owner.rest(call.known)
        return None
    if run.work.answer.form == AS_MATCHES:     # it has no second step; the shape was renewed since it was looked at
        run_close(run)
        return None
    run.future, run.owner, run.work.time_ns = future, owner, <uint64_t>(owner.worker_ms_max * 1e6)
    workers_give(workers, run)
    return future


cdef int run_resolve(Run run) except -1:
    """Take a run back from a worker."""
    cdef ReadyRequests owner = run.owner
    cdef Known known = <Known>run.call.known
    try:
        time_note(owner, known, run.work.taken_ms)
        found = run_end(run)
    except Exception as error:
        if not run.future.done():
            run.future.set_exception(owner.declined() if isinstance(error, owner.unanswered) else error)
        if monotonic_ns() < run.work.source.deadline_ns:
            owner.rest(known)
        return 0
    finally:
        run_close(run)
    known.rested = 0
    if not run.future.done():
        run.future.set_result(found)
    return 0


cdef void time_note(ReadyRequests owner, Known known, double taken_ms) noexcept:
    if known.native is not None and known.native.form == AS_ROWS:
        taken_ms /= ROWS_PATIENCE
    known.mean_ms += (taken_ms - known.mean_ms) / MEAN_RUNS
    known.is_slow = known.mean_ms > (owner.slow_ms / 2 if known.is_slow else owner.slow_ms)


cdef uint64_t commits_of(DocumentStore documents) noexcept:
    """0 once they are closed."""
    cdef uint64_t commits = 0
    if store_enter(documents):
        commits = env_last_txn(documents.env)
        store_leave(documents)
    return commits


cdef Call call_of(ReadyRequests owner, bytes body, bint metadata_only):
    """None: the request is unusual, or its shape is new."""
    cdef Call call = Call.__new__(Call)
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
    call.asked, call.shape, call.metadata_only = asked, call.text, metadata_only
    options = (asked.wait_for_non_stale_results, asked.wait_for_non_stale_results_timeout, asked.disable_caching,
               asked.skip_duplicate_checking, asked.projection_behavior, asked.exact_numbers, metadata_only)
    call.known = owner.known.get((call.text, options))         # a text without literals is its own shape
    if call.known is not None:
        return call
    call.shape = lifted(call.text, call.parameters)
    call.known = owner.known.get(name := (call.shape, options))
    if call.known is None:
        owner.remember(name)
        return None
    return call


cdef bint call_complete(ReadyRequests owner, Call call) except -1:
    """Give it the prepared query of its shape. False: there is none at the moment."""
    cdef Known known = <Known>call.known
    if call.query is not None:
        return True
    if known.rest:
        known.rest -= 1
        return False
    if not known_holds(owner, known):
        call.asked.query, call.asked.query_parameters = call.shape, call.parameters
        if not owner.renew(known, call.asked, call.metadata_only):
            return False
    call.query, call.seed, call.facts = <ReadyQuery?>known.native, known.seed, known.facts
    return True


cdef bint known_holds(ReadyRequests owner, Known known) except -1:
    cdef double now_ms = monotonic_ns() / 1e6 if owner.now_ms is None else <double>owner.now_ms()
    if known.native is None or now_ms >= known.until_ms or owner.indexes.changes != known.changes:
        return False
    if known.stale_index is not None and known.stale_index.progress is not known.progress:
        return False
    return commits_of(owner.documents) == known.commits
