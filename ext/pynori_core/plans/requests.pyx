"""Finds the pipeline for the body of a request, and runs it at once if native stages write its results quickly.

The shape of a query is its text without literals. Each shape has a `CacheEntry`, with the mean CPU time of its runs and
a `Binding` to the index that serves it at present. The mean decides where the next request runs:

- The fastest shapes run on the event loop, because a handover would cost more than the query.
- Brief shapes run on the loop too, but go to workers (workers.pyx) while the loop is busy.
- Slow shapes run in threads. So does a single request that has passed its deadline on the loop.

A slow shape returns to the loop only when its mean has fallen to half of the bound. Otherwise it could run in both
places at once, and its requests in threads would wait much longer than the others.

Any request that is not finished here goes back to the caller as a `Call`, whose pipeline Python then runs.

A caller in the same process needs no JSON around its request or its results (`try_run_directly`).
"""

cimport cython
from libc.math cimport isfinite
from libc.stdint cimport INT32_MAX, INT64_MAX, INT64_MIN, UINT64_MAX, uint8_t, uint64_t
from libc.string cimport strchr

from pynori_core.base cimport OK, hash64, output_byte, output_decimal
from pynori_core.documents cimport (
    DatabaseState, DocumentSnapshot, DocumentStore, Snapshot, Text, monotonic_ns, snapshot_view, state_read, text_of,
)
from pynori_core.index cimport IndexSnapshot, IndexStore, snapshot_open
from pynori_core.storage cimport env_begin_read, env_end_read, env_last_txn

cdef enum:
    MEAN_RUNS = 64                     # the moving mean covers about this many measured runs
    # A run counts for at most this many times the bound of a slow shape. The first may import modules and fill caches.
    SAMPLE_FACTOR_MAX = 12
    MEASURED_ONE_IN = 8                # later runs on the loop are sampled, since reading CPU time is a system call
    RETRY_TIME_DIVISOR = 5             # a run that has timed out is tried once more, with a fifth of the time
    SPARE_SNAPSHOTS_MAX = 8            # index snapshots that a shape keeps for reuse
    VECTOR_BODY_SIZE_BYTES_MAX = 49152     # of a search for a vector, whose 1,536 numbers may take 32 KB
    PLAIN_VALUE_SIZE_BYTES = 8         # what any parameter counts towards the size of a request that has no JSON
    # So many timeouts in a row make a shape slow. It may be waiting for the disk, which takes no CPU time.
    TIMEOUTS_MAX = 3


class LeftToPython(Exception):
    """The error of a worker's future if a native stage has given up. Its only argument is the `Call`."""


@cython.final
@cython.no_gc
@cython.freelist(4)
cdef class Finished:
    """The whole response to a query."""
    cdef readonly bytes body           # JSON; empty if the client's cached copy is current
    cdef readonly uint64_t etag
    cdef readonly uint64_t last_etag   # of the documents that it was made of
    cdef readonly bint is_volatile     # it may change although no document does
    # In place of the body, for a direct call whose response has nothing else.
    cdef readonly list results         # the JSON of each; None if there is a body
    cdef readonly uint64_t total
    cdef readonly object scanned       # None without a filter
    cdef readonly bint is_stale
    # For the log of slow queries.
    cdef readonly Call call
    cdef readonly double taken_ms      # since the request was read
    cdef readonly double waited_ms     # the part of that before its run began
    cdef readonly double retrieved_ms  # and the part after matching
    cdef readonly object result_count  # None unless the binding counts results


@cython.final
cdef class Binding:
    """The pipeline of a shape for the index that serves it at present. Python sets the fields, and then leaves them."""
    cdef public object pipeline
    cdef public NativeStages stages    # None unless they write the results, and may run without a job
    cdef public object add_members     # the Python stage that follows them, if any; returns JSON members
    cdef public object index           # None if the query reads documents directly
    cdef public IndexStore store       # of that index
    cdef public object open_moment     # returns a Moment of the index for the query, or None if that would block
    cdef public object parameters_for  # adds those that are computed; None if there are none
    cdef public uint64_t etag_seed
    cdef public object outside_etag    # returns a hash of what else the response depends on; None for most shapes
    cdef public bint is_volatile
    cdef public bint requires_all      # While the database has conflicts, Python checks whether they concern the query.
    cdef public bint counts_results    # each match of the page is one result
    cdef public bytes response_fields  # JSON members that each response has, up to the value of the last, `IsStale`
    # A new binding is made when one of these no longer holds.
    cdef public double valid_until_ms
    cdef public object index_changes   # how often the set of the database's indexes had changed


cdef class CacheEntry:
    """What is known about one shape."""
    cdef public Binding binding        # None until it has an index
    # A shape with `when()` has an entry for each outcome of its tests. In its place, the cache has one whose function
    # takes the parameters and returns that entry. Most shapes have None here.
    cdef public object find_variant
    # Takes the parameters and the body, and returns those whose digits a result may show and decoding has changed.
    cdef public object written_digits  # None if the shape shows no parameter
    cdef list spare_snapshots          # of finished runs; the trees that they have opened can be used again
    # Measurements.
    cdef readonly bint is_slow
    cdef double slow_ms                # a shape with a higher mean goes to threads
    cdef double mean_ms
    cdef uint64_t run_count
    cdef uint64_t timeouts_in_a_row

    def __init__(self, double slow_ms):
        self.slow_ms = slow_ms
        self.spare_snapshots = []

    cpdef double start_timing(self) noexcept:
        """Return the argument for `end_timing`."""
        cdef bint is_measured = self.is_slow or self.run_count < MEAN_RUNS or self.run_count % MEASURED_ONE_IN == 0
        return cpu_ms() if is_measured else -1

    cpdef void end_timing(self, double began_ms, double divisor) noexcept:
        """Count a run that has ended in the thread in which it began, with this part of its CPU time."""
        self.timeouts_in_a_row = 0
        self.run_count += 1
        if began_ms >= 0:
            record_time(self, (cpu_ms() - began_ms) / divisor)

    cpdef void note_timeout(self, double time_ms) noexcept:
        """Count a run that has not ended on the event loop within this time."""
        self.timeouts_in_a_row += 1
        if self.timeouts_in_a_row == TIMEOUTS_MAX:
            self.is_slow = True
            self.mean_ms = time_ms
            self.timeouts_in_a_row = 0


cdef void record_time(CacheEntry entry, double taken_ms) noexcept:
    """Add the CPU time of a run to the mean of its shape, and decide whether the shape is slow."""
    cdef double bound_ms = entry.slow_ms / 2 if entry.is_slow else entry.slow_ms
    entry.mean_ms += (min(taken_ms, entry.slow_ms * SAMPLE_FACTOR_MAX) - entry.mean_ms) / MEAN_RUNS
    entry.is_slow = entry.mean_ms > bound_ms


@cython.final
@cython.freelist(4)
cdef class Call:
    """One request, with its shape."""
    cdef readonly str text             # the query as it was sent
    cdef readonly dict parameters      # those that were sent, and the literals that were taken out of the text
    cdef readonly bytes parameters_json    # only those that were sent
    cdef readonly object written       # the result of the shape's `written_digits`, or None
    cdef readonly uint64_t start, page_size
    cdef readonly CacheEntry entry
    cdef readonly Binding binding      # None if the index has yet to be found
    # What has become of the attempt to run it here.
    cdef readonly bint is_unmatched    # the native plan has given up
    cdef readonly bint is_unwritten    # a later native stage has
    cdef readonly bint needs_thread
    # While it runs here.
    cdef bint is_direct
    cdef IndexSnapshot index
    cdef bint is_index_spare           # it goes back to the entry
    cdef DocumentSnapshot documents
    cdef bint is_stale
    cdef uint64_t last_etag
    cdef uint64_t etag
    cdef uint64_t limit                # of the query's own clause
    cdef uint64_t read_ns, began_ns    # when the request was read, and when its run began
    cdef object future                 # while a worker has its run
    cdef object requests               # likewise


def result_etag(uint64_t seed, uint64_t last_etag, bint is_stale, uint64_t txn_id, str text not None, uint64_t start,
                uint64_t page_size, bytes parameters_json not None):
    return etag_of(seed, last_etag, is_stale, txn_id, text, start, page_size, parameters_json)


cdef uint64_t etag_of(uint64_t seed, uint64_t last_etag, bint is_stale, uint64_t txn_id, str text, uint64_t start,
                      uint64_t page_size, bytes parameters_json) except? 0:
    """Hash everything that a response depends on into 63 bits, since clients read the etag as a signed number."""
    cdef uint64_t[5] numbers = [last_etag, is_stale, txn_id, start, page_size]
    cdef Text query = text_of(text)
    cdef uint64_t etag = hash64(numbers, sizeof(numbers), seed)
    etag = hash64(query.data, query.size, etag)
    etag = hash64(<const char*>parameters_json, len(parameters_json), etag)
    return etag >> 1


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


cdef class QueryRequests:
    """The part of one database's pipelines that runs for every request.

    The subclass in `pynori/queries/pipeline/cache.py` adds what runs rarely, such as planning. __init__.pyi lists the
    methods and attributes that it has to define.
    """
    cdef readonly dict cache           # CacheEntry by (shape, options of the request)
    cdef readonly uint64_t python_stage_count
    cdef public double brief_ms, brief_ms_max      # a shape whose mean lies between these may go to workers
    cdef public double loop_ms_max, worker_ms_max  # deadlines of a single run
    cdef uint64_t brief_run_ended_ns   # when the loop has last finished a run that a worker could have done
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

    def count_python_stages(self, uint64_t count):
        self.python_stage_count += count

    def read_call(self, bytes body not None, flags):
        return call_from_body(self, body, flags)

    def try_run(self, bytes body not None, flags, Workers workers=None, bytes cached_etag=None):
        return call_try_run(self, call_from_body(self, body, flags), workers, cached_etag)

    def try_run_directly(self, query, flags):
        members = query.members
        cdef Call call = call_from_members(self, members, flags)
        if call is None:
            call = call_from_body(self, <bytes?>query.body, flags)
        if call is None:
            return None
        call.is_direct = True
        outcome = call_try_run(self, call, None, None)
        if outcome is call and not call.parameters_json:
            call.parameters_json = self.encode(members.query_parameters)
        return outcome


cdef object call_try_run(QueryRequests requests, Call call, Workers workers, bytes cached_etag):
    if call is None or call.binding is None or call.written:
        return call
    cdef bint has_stages = call.binding.stages is not None
    cdef bint uses_workers = has_stages and should_use_workers(requests, call, workers)
    cdef bint runs_here = uses_workers or (has_stages and not call.entry.is_slow)
    if not runs_here and cached_etag is None:
        return call
    try:
        if not call_open_moment(call, requests.documents):
            return call
        if cached_etag is not None and cached_etag == b'"%d"' % <object>call.etag:
            return finished_new(call, b"")
        if uses_workers:
            return give_to_workers(requests, call, workers)
        return measure_on_loop(requests, call) if runs_here else call
    except requests.declining_errors:      # Python meets the error again, and words it
        return call
    finally:
        if call.future is None:
            call_close_moment(call)


cdef bint may_hold_vector(bytes body) except -1:
    """Return whether a body may be long only because it has the numbers of a vector to search for."""
    return len(body) <= VECTOR_BODY_SIZE_BYTES_MAX and b"vector.search" in body


cdef Call call_from_body(QueryRequests requests, bytes body, flags):
    """Decode a request, and find its shape and its index. Return None if it is large, unusual or wrong."""
    cdef Call call = Call.__new__(Call)
    call.read_ns = monotonic_ns()
    if len(body) > requests.size_bytes_max and not may_hold_vector(body):
        return None
    try:
        decoded = requests.decode(body)
        call.parameters = decoded.query_parameters or {}
        call.parameters_json = requests.encode(call.parameters)
    except requests.decoding_errors:
        return None
    return call_prepare(requests, call, decoded, body, flags)


cdef Call call_from_members(QueryRequests requests, members, flags):
    """As `call_from_body`, without JSON. Also return None if only its JSON says what a parameter means."""
    cdef Py_ssize_t room_bytes = requests.size_bytes_max
    parameters = members.query_parameters
    if type(parameters) is not dict:
        return None
    for value in (<dict>parameters).values():
        for item in value if type(value) is list else (value,):
            room_bytes -= PLAIN_VALUE_SIZE_BYTES + (len(item) if type(item) is str else 0)
            if room_bytes < 0 or not is_plain_value(item):
                return None
    cdef Call call = Call.__new__(Call)
    call.read_ns = monotonic_ns()
    call.parameters = (<dict>parameters).copy()
    call.parameters_json = b""
    return call_prepare(requests, call, members, None, flags)


cdef bint is_plain_value(value) except -1:
    """Return whether a value is a scalar that would certainly come back from JSON as it is."""
    if type(value) is str:
        return value.isascii() or value.isprintable()      # it has no surrogate
    if type(value) is int:
        return INT64_MIN <= value <= INT64_MAX
    if type(value) is float:
        return isfinite(<double>value)
    return value is None or value is True or value is False


cdef Call call_prepare(QueryRequests requests, Call call, decoded, bytes body, flags):
    """Complete a call that has its parameters, or return None. `body` is None if the request has no JSON."""
    cdef bint has_decimals = False
    cdef str name
    try:
        call.text = decoded.query
        call.start = min(<uint64_t>(decoded.start or 0), <uint64_t>INT32_MAX)
        page_size = decoded.page_size
        call.page_size = INT32_MAX if page_size is None else min(<uint64_t>page_size, <uint64_t>INT32_MAX)
    except requests.decoding_errors:
        return None
    if len(call.text) > requests.size_bytes_max:
        return None
    for name, value in call.parameters.items():
        if name == "__shardContext":   # It has already chosen the shard, and no literal has its name.
            continue
        if name.startswith("$") or name.startswith("__"):      # one has to be renamed, and a literal takes the other
            return None
        has_decimals = has_decimals or type(value) is float or type(value) is list or type(value) is dict
    try:
        call.entry = entry_for(requests, call, decoded, flags)
        if has_decimals and call.entry.written_digits is not None:
            if body is None:
                return None
            call.written = call.entry.written_digits(call.parameters, body)
    except requests.declining_errors:
        return None
    call.binding = call.entry.binding
    if not binding_is_current(requests, call.binding):
        call.binding = requests.bind(call.entry, call.parameters)
    return call


cdef CacheEntry entry_for(QueryRequests requests, Call call, decoded, flags):
    """Return the entry of a call's shape, which is planned if it is new."""
    options = (decoded.wait_for_non_stale_results, decoded.wait_for_non_stale_results_timeout, decoded.disable_caching,
               decoded.skip_duplicate_checking, decoded.projection_behavior, decoded.exact_numbers,
               decoded.disable_auto_index_creation, decoded.scan_first, decoded.require_all_documents, flags)
    # A text without literals is its own shape, and need not be scanned.
    cdef CacheEntry entry = requests.cache.get((call.text, options))
    if entry is None:
        text = lifted(call.text, call.parameters)
        key = (text, options)
        entry = requests.cache.get(key)
        if entry is None:
            decoded = decoded.__copy__()       # a direct caller still needs its own
            decoded.query = text
            decoded.query_parameters = call.parameters
            entry = requests.add_shape(key, decoded, flags)
    return entry if entry.find_variant is None else entry.find_variant(call.parameters)


cdef bint binding_is_current(QueryRequests requests, Binding binding) except -1:
    if binding is None:
        return False
    cdef double now_ms = monotonic_ns() / 1e6 if requests.now_ms is None else <double>requests.now_ms()
    return now_ms < binding.valid_until_ms and requests.indexes.changes == binding.index_changes


# ---- the moment that a call reads

cdef bint call_open_moment(Call call, DocumentStore store) except -1:
    """Open the call's snapshots, and work out its etag. Return False if Python has to wait or to check."""
    cdef Binding binding = call.binding
    cdef uint64_t seed = binding.etag_seed
    cdef uint64_t last_etag, txn_id = 0
    if binding.outside_etag is not None:
        seed ^= <uint64_t>binding.outside_etag()
    call.documents = DocumentSnapshot(store)
    last_etag = state_of(call.documents).last_etag
    if binding.store is not None:
        if not call_open_current_index(call, last_etag):
            call_close_moment(call)
            moment = binding.open_moment()
            if moment is None:
                return False
            call.index = <IndexSnapshot?>moment.entries
            call.documents = <DocumentSnapshot?>moment.documents
            call.is_stale = moment.is_stale
            last_etag = moment.last_etag
        txn_id = call.index.txn.memory.id
    if binding.requires_all and state_of(call.documents).conflicts:
        return False
    call.last_etag = last_etag
    call.etag = etag_of(seed, last_etag, call.is_stale, txn_id, call.text, call.start, call.page_size,
                        call.parameters_json)
    return True


cdef DatabaseState state_of(DocumentSnapshot documents) except *:
    """Return the counts of a snapshot that no other thread has yet."""
    cdef Snapshot view
    cdef DatabaseState state
    snapshot_view(&documents.snapshot, &view)
    if state_read(&view.tables, &state) != OK:
        raise NotNative("the documents cannot be read")
    return state


cdef bint call_open_current_index(Call call, uint64_t last_etag) except -1:
    """Open the index if it is known to have exactly the call's documents, and return whether it is."""
    if call.binding.index.current_etag != <object>last_etag:
        return False
    call.index = spare_snapshot(call.entry, call.binding.store)
    call.is_index_spare = True
    # Without a later commit of the documents, the index cannot have gone further.
    return env_last_txn(call.documents.store.env) == call.documents.snapshot.txn.id


cdef IndexSnapshot spare_snapshot(CacheEntry entry, IndexStore store):
    """Return a snapshot of the index. A spare one is reused if the index has not committed since it was opened."""
    cdef IndexSnapshot spare = entry.spare_snapshots.pop() if entry.spare_snapshots else None
    cdef uint64_t earlier_txn_id
    cdef int code
    if spare is not None and spare.columns is store.columns:
        earlier_txn_id = spare.txn.memory.id
        code = env_begin_read(store.env.enter(), &spare.txn.memory)
        store.env.leave()
        if code == OK and spare.txn.memory.id == earlier_txn_id:
            return spare
        spare.close()
    return snapshot_open(store.env.read(), store.columns)


cdef int call_close_moment(Call call) except -1:
    if call.documents is not None:
        call.documents.close()
    if call.is_index_spare:
        env_end_read(&call.index.txn.memory)
        if len(call.entry.spare_snapshots) < SPARE_SNAPSHOTS_MAX:
            call.entry.spare_snapshots.append(call.index)
    elif call.index is not None:
        call.index.close()
    call.documents = None
    call.index = None
    call.is_index_spare = False
    return 0


# ---- running

cdef Run call_new_run(Call call, uint64_t deadline_ns):
    cdef Binding binding = call.binding
    cdef dict parameters = call.parameters
    call.began_ns = monotonic_ns()
    if binding.parameters_for is not None:
        parameters = <dict?>binding.parameters_for(parameters, call.documents)
    cdef Run run = run_new(binding.stages, call.index, call.documents, parameters)
    run.work.answer.notes_ends = call.is_direct and has_only_results(binding)
    run.work.source.deadline_ns = deadline_ns
    if call.index is not None:
        call.index.deadline_ns = deadline_ns
    return run


cdef bint has_only_results(Binding binding) noexcept:
    """Return whether a response is nothing but its totals and the results that `end_note` follows."""
    cdef NativeStages stages = binding.stages
    if binding.add_members is not None or stages.includes is not None or stages.highlights_for is not None:
        return False
    return stages.form in (AS_RESULTS, AS_PROJECTED) and not stages.is_distinct


cdef int call_begin_run(Call call, Run run) except -1:
    """Do step 1, with the page that the query's `limit` and the request leave."""
    cdef uint64_t skip = max(count_in(run.stages.skip, call.parameters, 0), call.start)
    call.limit = count_in(run.stages.take, call.parameters, INT32_MAX)
    return run_begin(run, skip, min(call.limit, call.page_size), call.limit, None)


cdef void call_note_failure(Call call, Run run) noexcept:
    """Note what Python need not try again."""
    call.needs_thread = monotonic_ns() >= run.work.source.deadline_ns
    call.is_unwritten = not call.needs_thread and run_is_matched(run)
    call.is_unmatched = not call.needs_thread and not call.is_unwritten


cdef object measure_on_loop(QueryRequests requests, Call call):
    """Run a call on the event loop, and update the measurements of its shape. Return its response, or the call."""
    cdef CacheEntry entry = call.entry
    cdef double began_ms = entry.start_timing()
    cdef Finished finished = attempt_on_loop(requests, call, requests.loop_ms_max)
    if call.needs_thread:              # perhaps only because the kernel has run another process meanwhile
        finished = attempt_on_loop(requests, call, requests.loop_ms_max / RETRY_TIME_DIVISOR)
    if finished is None:
        if call.needs_thread:
            entry.note_timeout(requests.loop_ms_max)
        return call
    entry.end_timing(began_ms, 1)
    if entry.mean_ms > requests.brief_ms:
        requests.brief_run_ended_ns = monotonic_ns()
    return finished


cdef Finished attempt_on_loop(QueryRequests requests, Call call, double time_ms):
    """Do all three steps within a time, or return None. The GIL is kept, because it might not come back in time."""
    cdef Run run = call_new_run(call, monotonic_ns() + <uint64_t>(time_ms * 1e6))
    try:
        call_begin_run(call, run)
        work_execute(&run.work)
        return call_finish(call, run)
    except requests.blocking_errors:
        call.needs_thread = True
    except requests.declining_errors:
        call_note_failure(call, run)
    finally:
        run_close(run)
    return None


cdef bint should_use_workers(QueryRequests requests, Call call, Workers workers) noexcept:
    """Return whether a handover pays. It does for a brief shape, while other requests are waiting for the loop."""
    cdef CacheEntry entry = call.entry
    if workers is None or not requests.brief_ms < entry.mean_ms <= requests.brief_ms_max:
        return False
    if call.binding.stages.filters_in_batches:
        return False                   # a worker has no job that could limit or cancel a script
    if call.binding.add_members is not None:
        return False                   # the loop would still have most of the work
    cdef bint is_loop_busy = monotonic_ns() - requests.brief_run_ended_ns < entry.mean_ms * 1e6
    if not (entry.is_slow or is_loop_busy or workers.pool.pending_count):
        return False
    return requests.may_use_workers(entry) and workers_can_take(workers)


cdef object give_to_workers(QueryRequests requests, Call call, Workers workers):
    """Begin a run and queue its second step. Return the future of its response, or the call if a stage gives up."""
    future = workers.create_future()
    cdef Run run = call_new_run(call, UINT64_MAX)      # the worker sets the deadline when it starts
    try:
        call_begin_run(call, run)
    except BaseException:
        call_note_failure(call, run)
        run_close(run)
        raise
    call.future = future
    call.requests = requests
    run.call = call
    run.work.time_ns = <uint64_t>(requests.worker_ms_max * 1e6)
    workers_give(workers, run)
    return future


cdef int run_resolve(Run run) except -1:
    """Finish a run that a worker has handed back, and resolve its future."""
    cdef Call call = <Call>run.call
    future = call.future
    call.future = None
    record_time(call.entry, run.work.taken_ms)
    try:
        finished = call_finish(call, run)
    except Exception as error:
        call_note_failure(call, run)
        if not future.done():
            future.set_exception(LeftToPython(call) if isinstance(error, call.requests.declining_errors) else error)
        return 0
    finally:
        run_close(run)
        call_close_moment(call)
    if not future.done():
        future.set_result(finished)
    return 0


cdef Finished call_finish(Call call, Run run):
    """Do step 3, and write the part of the response that follows the includes."""
    cdef const Answering* answer = &run.work.answer
    cdef Output* output = answer.output
    cdef bytes fields = call.binding.response_fields
    cdef uint64_t total = total_of(&run.work)
    cdef uint64_t count_after_skip = answer.finding.total - min(answer.skip, answer.finding.total)
    cdef bytes members
    run_check(run)
    if answer.notes_ends:
        return finished_with_results(call, run)
    if call.binding.add_members is not None:
        members = call.binding.add_members(written_of(run, call.began_ns), call.documents, call.parameters)
        append_text(output, Text(members, len(members)))
    if answer.is_filtered:
        append_number(output, b',"ScannedResults":', answer.tested)
    append_number(output, b',"TotalResults":', total)
    append_number(output, b',"LongTotalResults":', total)
    append_number(output, b',"SkippedResults":', answer.skipped)
    append_number(output, b',"ResultEtag":', call.etag)
    if call.limit < <uint64_t>INT32_MAX:
        append_number(output, b',"CappedMaxResults":', min(call.limit, count_after_skip))
    output_byte(output, c',')
    append_text(output, Text(fields, len(fields)))
    if call.is_stale:
        append(output, b"true}")
    else:
        append(output, b"false}")
    if output.failure != OK:
        raise NotNative("no memory for the response")
    cdef Finished finished = finished_new(call, output.data[:output.size])
    finished.waited_ms = (call.began_ns - call.read_ns) / 1e6
    finished.retrieved_ms = finished.taken_ms - ((answer.matched_ns or call.began_ns) - call.read_ns) / 1e6
    if call.binding.counts_results:
        finished.result_count = min(call.limit, call.page_size, count_after_skip)
    return finished


cdef Finished finished_with_results(Call call, Run run):
    cdef const Answering* answer = &run.work.answer
    cdef const size_t* ends = <const size_t*>answer.ends.data
    cdef size_t start = answer.start
    cdef size_t index
    if answer.ends.failure != OK:
        raise NotNative("no memory for the results")
    cdef Finished finished = finished_new(call, b"")
    finished.results = []
    for index in range(answer.ends.size // sizeof(size_t)):
        finished.results.append(answer.output.data[start:ends[index]])
        start = ends[index] + 1        # after the comma
    finished.total = total_of(&run.work)
    finished.scanned = answer.tested if answer.is_filtered else None
    finished.is_stale = call.is_stale
    return finished


cdef Finished finished_new(Call call, bytes body):
    cdef Finished finished = Finished.__new__(Finished)
    finished.body = body
    finished.etag = call.etag
    finished.last_etag = call.last_etag
    finished.is_volatile = call.binding.is_volatile
    finished.call = call
    finished.taken_ms = (monotonic_ns() - call.read_ns) / 1e6
    return finished


cdef void append_number(Output* output, const char* prefix, uint64_t number) noexcept:
    append(output, prefix)
    output_decimal(output, number)
