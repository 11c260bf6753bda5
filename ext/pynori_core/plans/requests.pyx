"""Finds the prepared query for the body of a request, and decides where it runs.

The shape of a query is its text without literals. Each shape that was seen has a `CacheEntry`, with its prepared query
and the mean CPU time of its runs. The mean decides where the next request runs:

- The fastest shapes run on the event loop, because a handover would cost more than the query.
- Brief shapes run on the loop too, but go to workers (workers.pyx) while the loop is busy.
- Slow shapes run in threads. So does a single request that has passed its deadline on the loop.

A slow shape returns to the loop only when its mean has fallen to half of the bound. Otherwise it could run in both
places at once, and its requests in threads would wait much longer than the others.
"""

from libc.stdint cimport INT32_MAX, UINT64_MAX, uint8_t, uint64_t
from libc.string cimport strchr

from pynori_core.documents cimport (
    DocumentSnapshot, DocumentStore, Text, monotonic_ns, store_enter, store_leave, text_of,
)
from pynori_core.index cimport IndexSnapshot
from pynori_core.storage cimport env_last_txn

from enum import Enum

cdef enum:
    MEAN_RUNS = 64                     # the moving mean covers about this many measured runs
    MEASURED_ONE_IN = 8                # later runs on the loop are sampled, since reading CPU time is a system call
    RETRY_TIME_DIVISOR = 5             # a run that has timed out is tried once more, with a fifth of the time
    FADING_CALLS = 4096                # the mean of a slow shape fades over about this many calls that do not run it
    PYTHON_TIME_DIVISOR = 5            # Python's results hold the GIL, so a thread helps only a much slower run
    SCRIPT_TIME_DIVISOR = 2            # after a worker, a script runs on the loop; in a thread, it needs no GIL
    MATCHING_TIME_DIVISOR = 2          # Python's matching holds it for a part of its time
    VECTOR_BODY_SIZE_BYTES_MAX = 49152     # of a search for a vector, whose 1,536 numbers may take 32 KB
    # So many timeouts in a row make a shape slow. It may be waiting for the disk, which takes no CPU time.
    TIMEOUTS_MAX = 3

cdef enum LoopOutcome:
    LOOP_FINISHED                      # `call.result` has the response
    LOOP_DECLINED                      # the request needs the general path
    LOOP_TIMED_OUT                     # the run has passed its deadline, or would have blocked the loop


class Fallback(Enum):
    """Where a request has to go when `PreparedRequests.try_run` has no result for it."""
    GENERAL_PATH = "general path"      # its shape is new, or the prepared query does not handle it
    THREAD = "thread"                  # it is too slow for the event loop


cdef object TO_GENERAL_PATH = Fallback.GENERAL_PATH
cdef object TO_THREAD = Fallback.THREAD


cdef class CacheEntry:
    """What is known about one shape. Python code sets the public fields."""
    cdef public PreparedQuery query    # None until the shape comes for the second time
    cdef public uint64_t etag_seed
    cdef public bytes response_fields  # JSON members that each response has, such as `IndexName` and `IsStale`
    # The three fields above must be refreshed when any of these no longer holds.
    cdef public double valid_until_ms
    cdef public uint64_t document_commits
    cdef public object index_changes   # how often the set of the database's indexes had changed
    cdef public object stale_index     # the index if it was stale, else None
    cdef public object stale_progress  # its `progress` at that time
    cdef public object read_outside_state      # returns what the etag depends on that needs no commit to change
    cdef public object outside_state           # its result at that time. Most shapes have None in both
    # A shape with `when()` has an entry for each outcome of its tests. In its place, the cache has one whose function
    # takes the parameters and returns that entry, or None if there is none yet. Most shapes have None here.
    cdef public object find_variant
    # After a declined run, the shape is not tried for a number of requests.
    cdef public uint64_t backoff       # that number; 0 after a successful run
    cdef public uint64_t skips_left
    # Measurements.
    cdef readonly bint is_slow
    cdef double mean_ms
    cdef uint64_t run_count
    cdef uint64_t timeouts_in_a_row


def is_metadata_only(str query_text not None):
    """Return whether a URL's query string asks for metadata only, or None if it has an option that is unknown here."""
    cdef Text options = text_of(query_text)
    cdef const uint8_t* options_end = options.data + options.size
    cdef const uint8_t* option = options.data
    cdef const uint8_t* option_end
    cdef bint metadata_only = False
    while option < options_end:
        option_end = <const uint8_t*>strchr(<const char*>option, c'&')
        if option_end == NULL:
            option_end = options_end
        if is_word(option, option_end - option, b"metadataOnly=true"):
            metadata_only = True
        elif not option_has_no_effect(option, option_end - option):
            return None
        option = option_end + 1
    return metadata_only


cdef bint option_has_no_effect(const uint8_t* option, size_t size) noexcept:
    return (size == 0
            or is_word(option, size, b"addTimeSeriesNames=true")
            or strncasecmp(<const char*>option, b"queryHash=", 10) == 0
            or strncasecmp(<const char*>option, b"tag=", 4) == 0)


cdef class PreparedRequests:
    """The part of one database's prepared queries that runs for every request.

    The subclass in `pynori/queries/prepared/cache.py` adds what runs rarely, such as planning. __init__.pyi lists the
    methods and attributes that it has to define.
    """
    cdef readonly dict cache           # CacheEntry by (shape, options of the request)
    cdef public double brief_ms, brief_ms_max      # a shape whose mean lies between these may go to workers
    cdef public double slow_ms                     # one with a higher mean goes to threads
    cdef public double loop_ms_max, worker_ms_max  # deadlines of a single run
    cdef uint64_t brief_run_ended_ns   # when the loop has last finished a run that a worker could have done
    cdef bytes timed_out_body          # of the last request that has timed out, until `call_for_thread` takes it
    cdef DocumentStore documents
    cdef Py_ssize_t size_bytes_max     # of a request's body, unless it holds a vector
    cdef object decode, encode, now_ms, indexes

    def __init__(self, DocumentStore documents not None, Py_ssize_t size_bytes_max, decode, encode, now_ms, indexes):
        self.cache = {}
        self.documents = documents
        self.size_bytes_max = size_bytes_max
        self.decode = decode
        self.encode = encode
        self.now_ms = now_ms
        self.indexes = indexes

    @property
    def document_commits(self):
        return commit_count(self.documents)

    def try_run(self, bytes body not None, bint metadata_only=False, Workers workers=None, bytes cached_etag=None):
        """Return a PreparedResult, the future of one from a worker, or the Fallback that the request needs."""
        if self.timed_out_body is not None and body == self.timed_out_body:
            return TO_THREAD
        cdef Call call = call_from_body(self, body, metadata_only)
        if call is None:
            return TO_GENERAL_PATH
        cdef CacheEntry entry = <CacheEntry>call.entry
        if cached_etag is not None and not entry.skips_left:
            not_modified = result_if_cached(self, call, cached_etag)
            if not_modified is not None:
                return not_modified
        if should_use_workers(self, entry, workers):
            future = give_to_workers(self, call, workers)
            if future is not None:
                return future
            return TO_THREAD if entry.is_slow else TO_GENERAL_PATH
        if entry.is_slow:
            # A caller without threads never measures the shape again, and it must not stay slow for ever.
            entry.mean_ms -= entry.mean_ms / FADING_CALLS
            entry.is_slow = entry.mean_ms > self.slow_ms / 2
        if entry.is_slow:
            return TO_THREAD
        if not call_attach_query(self, call):
            return TO_GENERAL_PATH
        return measure_on_loop(self, call, body)

    def call_for_thread(self, bytes body not None, bint metadata_only=False, bint is_cold=False):
        """Return the call for `run_in_thread`, or None if the request needs the general path."""
        cdef bint may_block = is_cold or body == self.timed_out_body
        self.timed_out_body = None
        cdef Call call = call_from_body(self, body, metadata_only)
        if call is None or not ((<CacheEntry>call.entry).is_slow or may_block):
            return None
        return call if call_attach_query(self, call) else None

    def run_in_thread(self, Call call not None, IndexSnapshot index, DocumentSnapshot documents not None):
        """Run a call on the given snapshots, and count its CPU time."""
        cdef CacheEntry entry = <CacheEntry>call.entry
        cdef double began_ms = cpu_ms()
        result = execute_in_thread(call, index, documents)
        entry.run_count += 1
        record_time(self, entry, cpu_ms() - began_ms)
        return result


cdef PreparedResult result_if_cached(PreparedRequests requests, Call call, bytes cached_etag):
    """Return a result without a body if the client's cached response is current, else None."""
    cdef uint64_t etag
    if not call_attach_query(requests, call):
        return None
    try:
        etag = call_current_etag(call)
    except requests.declining_errors:
        return None
    if cached_etag != b'"%d"' % <object>etag:
        return None
    return result_new(b"", etag, call.query.is_volatile)


cdef object measure_on_loop(PreparedRequests requests, Call call, bytes body):
    """Run a call on the event loop and update the measurements of its shape. Return its result or a Fallback."""
    cdef CacheEntry entry = <CacheEntry>call.entry
    cdef bint is_measured = entry.run_count < MEAN_RUNS or entry.run_count % MEASURED_ONE_IN == 0
    cdef double began_ms = cpu_ms() if is_measured else 0
    cdef LoopOutcome outcome = attempt_on_loop(requests, call, requests.loop_ms_max)
    if outcome == LOOP_TIMED_OUT:      # perhaps only because the kernel has run another process meanwhile
        outcome = attempt_on_loop(requests, call, requests.loop_ms_max / RETRY_TIME_DIVISOR)
    if outcome == LOOP_DECLINED:
        requests.back_off(entry)
        return TO_GENERAL_PATH
    if outcome == LOOP_TIMED_OUT:
        requests.timed_out_body = body
        entry.timeouts_in_a_row += 1
        if entry.timeouts_in_a_row == TIMEOUTS_MAX:
            entry.is_slow = True
            entry.mean_ms = requests.loop_ms_max
            entry.timeouts_in_a_row = 0
        return TO_THREAD
    entry.backoff = 0
    entry.timeouts_in_a_row = 0
    entry.run_count += 1
    if is_measured:
        record_time(requests, entry, cpu_ms() - began_ms)
    if entry.mean_ms > requests.brief_ms:
        requests.brief_run_ended_ns = monotonic_ns()
    return call.result


cdef LoopOutcome attempt_on_loop(PreparedRequests requests, Call call, double time_ms) except *:
    """Run a call once, for at most `time_ms`."""
    cdef uint64_t deadline_ns = monotonic_ns() + <uint64_t>(time_ms * 1e6)
    try:
        call.result = execute_on_loop(call, deadline_ns)
    except requests.blocking_errors:
        return LOOP_TIMED_OUT
    except requests.declining_errors:
        return LOOP_DECLINED if monotonic_ns() < deadline_ns else LOOP_TIMED_OUT
    return LOOP_FINISHED


cdef inline bint is_mostly_python(PreparedQuery query) noexcept:
    """Return whether Python makes the results of a query, or adds to them."""
    return query.form == AS_ENTRIES or ends_in_python(query, query.form)


cdef bint should_use_workers(PreparedRequests requests, CacheEntry entry, Workers workers) noexcept:
    """Return whether a handover pays. It does for a brief shape, while other requests are waiting for the loop."""
    if workers is None or entry.query is None or not requests.brief_ms < entry.mean_ms <= requests.brief_ms_max:
        return False
    if entry.query.form == AS_MATCHES or entry.query.needed_match or is_mostly_python(entry.query):
        return False                   # Python takes most of their time
    if entry.query.filters_in_batches:
        return False                   # a worker has no job that could limit or cancel a script
    if entry.query.form == AS_LINES and entry.mean_ms > requests.brief_ms_max / SCRIPT_TIME_DIVISOR:
        return False
    cdef bint is_loop_busy = monotonic_ns() - requests.brief_run_ended_ns < entry.mean_ms * 1e6
    if not (entry.is_slow or is_loop_busy or workers.pool.pending_count):
        return False
    return requests.may_use_workers(entry) and workers_can_take(workers)


cdef object give_to_workers(PreparedRequests requests, Call call, Workers workers):
    """Begin a run and queue its second step. Return the future of its result, or None if the call was declined."""
    cdef Run run
    if not call_attach_query(requests, call):
        return None
    future = workers.create_future()
    try:
        run = run_open_on_loop(call, UINT64_MAX, True)     # the worker sets the deadline when it starts
    except requests.declining_errors:
        requests.back_off(call.entry)
        return None
    if run.work.answer.form == AS_MATCHES:             # the form has just changed, and this one has no second step
        run_close(run)
        return None
    run.future = future
    run.owner = requests
    run.work.time_ns = <uint64_t>(requests.worker_ms_max * 1e6)
    workers_give(workers, run)
    return future


cdef int run_resolve(Run run) except -1:
    """Finish a run that a worker has handed back, and resolve its future."""
    cdef PreparedRequests requests = run.owner
    cdef CacheEntry entry = <CacheEntry>run.call.entry
    cdef bint runs_script = run.work.answer.form == AS_LINES       # in step 3, which is otherwise too short to count
    cdef double began_ms = cpu_ms() if runs_script else 0
    try:
        result = run_end(run)
    except Exception as error:
        if not run.future.done():
            is_declined = isinstance(error, requests.declining_errors)
            run.future.set_exception(requests.declined_error() if is_declined else error)
        if monotonic_ns() < run.work.source.deadline_ns:       # a timeout is no reason to stop trying the shape
            requests.back_off(entry)
        return 0
    finally:
        record_time(requests, entry, run.work.taken_ms + (cpu_ms() - began_ms if runs_script else 0))
        run_close(run)
    entry.backoff = 0
    if not run.future.done():
        run.future.set_result(result)
    return 0


cdef void record_time(PreparedRequests requests, CacheEntry entry, double taken_ms) noexcept:
    """Add the CPU time of a run to the mean of its shape, and decide whether the shape is slow."""
    cdef double bound_ms = requests.slow_ms / 2 if entry.is_slow else requests.slow_ms
    if entry.query is not None and is_mostly_python(entry.query):
        taken_ms /= PYTHON_TIME_DIVISOR
    elif entry.query is not None and entry.query.needed_match:
        taken_ms /= MATCHING_TIME_DIVISOR
    entry.mean_ms += (taken_ms - entry.mean_ms) / MEAN_RUNS
    entry.is_slow = entry.mean_ms > bound_ms


cdef uint64_t commit_count(DocumentStore documents) noexcept:
    """Return the number of the store's last commit, or 0 if it is closed."""
    cdef uint64_t commits = 0
    if store_enter(documents):
        commits = env_last_txn(documents.env)
        store_leave(documents)
    return commits


cdef bint may_hold_vector(bytes body) except -1:
    """Return whether a body may be long only because it has the numbers of a vector to search for."""
    return len(body) <= VECTOR_BODY_SIZE_BYTES_MAX and b"vector.search" in body


cdef Call call_from_body(PreparedRequests requests, bytes body, bint metadata_only):
    """Decode a request and look up its shape. Return None if it is too large or malformed, or if the shape is new."""
    cdef Call call = Call.__new__(Call)
    if len(body) > requests.size_bytes_max and not may_hold_vector(body):
        return None
    try:
        decoded = requests.decode(body)
        call.text = decoded.query
        call.parameters = decoded.query_parameters or {}
        call.start = min(<uint64_t>(decoded.start or 0), <uint64_t>INT32_MAX)
        page_size = decoded.page_size
        call.page_size = INT32_MAX if page_size is None else min(<uint64_t>page_size, <uint64_t>INT32_MAX)
        call.parameters_json = requests.encode(call.parameters)
    except requests.decoding_errors:
        return None
    if len(call.text) > requests.size_bytes_max:
        return None
    call.body = body
    call.decoded_body = decoded
    call.metadata_only = metadata_only
    options = (decoded.wait_for_non_stale_results, decoded.wait_for_non_stale_results_timeout, decoded.disable_caching,
               decoded.skip_duplicate_checking, decoded.projection_behavior, decoded.exact_numbers, metadata_only)
    # A text without literals is its own shape, and need not be scanned.
    call.shape = call.text
    call.entry = requests.cache.get((call.text, options))
    if call.entry is None:
        call.shape = lifted(call.text, call.parameters)
        key = (call.shape, options)
        call.entry = requests.cache.get(key)
        if call.entry is None:
            requests.add_shape(key)
            return None
    if (<CacheEntry>call.entry).find_variant is not None:
        call.entry = (<CacheEntry>call.entry).find_variant(call.parameters)
    return None if call.entry is None else call


cdef bint call_attach_query(PreparedRequests requests, Call call) except -1:
    """Give a call the current prepared query of its shape. Return False if there is none at the moment."""
    cdef CacheEntry entry = <CacheEntry>call.entry
    if call.query is not None:
        return True
    if entry.skips_left:
        entry.skips_left -= 1
        return False
    if not entry_is_current(requests, entry):
        call.decoded_body.query = call.shape
        call.decoded_body.query_parameters = call.parameters
        if not requests.refresh(entry, call.decoded_body, call.metadata_only):
            return False
    call.query = <PreparedQuery?>entry.query
    call.etag_seed = entry.etag_seed
    call.response_fields = entry.response_fields
    return True


cdef bint entry_is_current(PreparedRequests requests, CacheEntry entry) except -1:
    """Return whether nothing that the entry depends on has moved on since it was refreshed."""
    cdef double now_ms = monotonic_ns() / 1e6 if requests.now_ms is None else <double>requests.now_ms()
    if entry.query is None or now_ms >= entry.valid_until_ms or requests.indexes.changes != entry.index_changes:
        return False
    if entry.stale_index is not None and entry.stale_index.progress is not entry.stale_progress:
        return False
    if entry.read_outside_state is not None and entry.read_outside_state() != entry.outside_state:
        return False
    return commit_count(requests.documents) == entry.document_commits
