"""Runs a prepared query: from the values of its parameters to the JSON of its response, in one call.

A `PreparedQuery` holds what all requests of one shape share, a `Call` holds the values of one request, and a `Run` is
one attempt to execute a call. A run has three steps:

1. `run_begin` binds the parameters to the plan. It needs the GIL.
2. `work_execute` finds the matches and writes the results. It touches no Python object, except that it takes the GIL
   for each batch of a filter's script that is not simple.
3. `run_end` completes the response. It needs the GIL.

If the plan cannot take a query's conditions, its order or its values, Python finds the page in step 1.

Only common cases are handled here. Anything else raises `NotNative`, and the caller then uses the general path
(`pynori/queries/service.py`), which gives the same response or words the error.

On the event loop, a run opens its own snapshots and has a short deadline. It keeps the GIL, because it might not get
it back in time, but it may hand step 2 to a worker (workers.pyx). In a thread, a run reads the caller's snapshots.
"""

cimport cython
from libc.stdint cimport INT32_MAX, UINT64_MAX, uint64_t
from libc.stdlib cimport free

from pynori_core.base cimport (
    E_INVALID, OK, Output, arena_take, hash64, output_byte, output_decimal, output_init, output_release,
)
from pynori_core.documents cimport (
    DocumentSnapshot, DocumentStore, Text, include_set_init, include_set_release, monotonic_ns, snapshot_begin,
    snapshot_end, snapshot_view, store_enter_or_raise, store_keep_output, store_leave, store_take_output, text_of,
)
from pynori_core.index cimport ColumnArray, IndexSnapshot, IndexStore, View, lowered, numbers_array, snapshot_open
from pynori_core.storage cimport Env, env_begin_read, env_confirm_or_raise, env_end_read, env_last_txn
from pynori_core.thread_pool cimport PoolTask

cdef enum:
    SPARE_SNAPSHOTS_MAX = 8            # index snapshots that a query keeps for reuse
    PLAIN_FACETS_MAX = 32              # with more facets, Python computes them
    THREAD_SCAN_NS_MAX = 1000000000    # a read without an index cannot be cancelled, so it ends after this time
    LISTED_ENTRIES_MAX = 128           # no deadline ends the listing of their terms
    FALLBACK_RUNS = 1024               # in a slower form, after which the engine tries its own again
    FILTER_STEPS_MAX = 50000           # for one document, about 2 ms; the general path allows more

cdef bytes NO_INCLUDES = b'],"Includes":{}'


@cython.final
@cython.no_gc
@cython.freelist(4)
cdef class PreparedResult:
    """The response of a prepared query."""
    cdef readonly bytes body           # JSON; empty if the client's cached copy is current
    cdef readonly uint64_t etag
    cdef readonly bint is_volatile     # it may change although no document does


cdef PreparedResult result_new(bytes body, uint64_t etag, bint is_volatile):
    cdef PreparedResult result = PreparedResult.__new__(PreparedResult)
    result.body = body
    result.etag = etag
    result.is_volatile = is_volatile
    return result


@cython.final
@cython.freelist(4)
cdef class Call:
    """One request for a prepared query. requests.pyx fills it in."""
    cdef readonly str text             # the query as it was sent
    cdef str shape                     # the text with parameters in the place of its literals
    cdef readonly dict parameters      # those that were sent, and the literals that were taken out of the text
    cdef bytes parameters_json         # only those that were sent
    cdef uint64_t start, page_size
    cdef bint metadata_only
    cdef bytes body                    # of the request, which has all digits of the parameters
    cdef object decoded_body
    cdef readonly object entry         # the CacheEntry of the shape
    cdef PreparedResult result         # set by a successful run on the event loop
    # Copied from the entry, which may be refreshed while a thread runs this call.
    cdef PreparedQuery query
    cdef uint64_t etag_seed
    cdef bytes response_fields


def result_etag(uint64_t seed, uint64_t txn_id, str text not None, uint64_t start, uint64_t page_size,
                bytes parameters_json not None):
    return etag_of(seed, txn_id, text, start, page_size, parameters_json)


cdef uint64_t etag_of(uint64_t seed, uint64_t txn_id, str text, uint64_t start, uint64_t page_size,
                      bytes parameters_json) except? 0:
    """Hash everything that a response depends on into 63 bits, since clients read the etag as a signed number."""
    cdef uint64_t[3] numbers = [txn_id, start, page_size]
    cdef Text query = text_of(text)
    cdef uint64_t etag = hash64(numbers, sizeof(numbers), seed)
    etag = hash64(query.data, query.size, etag)
    etag = hash64(<const char*>parameters_json, len(parameters_json), etag)
    return etag >> 1


@cython.final
cdef class PreparedQuery:
    """One shape of a query on one index: where its results come from, and how they are written.

    `pynori/queries/prepared/plan.py` configures it through the methods below, which __init__.pyi describes. A slot
    stands for a value: it is the name of a parameter, or a constant.
    """
    cdef DocumentStore documents
    cdef object skip, take             # slots
    cdef size_t size_bytes_max         # of a response, and of the documents that are read for it
    cdef object values_for             # returns the Values for some parameters
    cdef bint is_volatile              # the slots take their parameters from those Values, which compute some
    # How results are written.
    cdef Form form
    cdef Form fastest_form             # which `form` was before a result has needed a slower one
    cdef uint64_t fallback_runs_left   # until it is tried again; 0 while it is in use
    cdef tuple fields                  # of `select`; None for whole documents
    cdef tuple loads                   # the documents in which some of the fields lie, or None
    cdef object script_for             # returns the BoundScript of `select` for a request; None unless it is simple
    cdef tuple includes                # paths of `include`, or None
    cdef bytes score                   # the JSON of the score of results that nothing ranks
    cdef bint is_distinct
    cdef tuple facet_names
    cdef uint64_t facet_match_count    # of the last run, which tells whether arrays of numbers pay
    cdef object highlights_for         # returns the highlighted fields for some parameters; None without any
    # Python callables for the results that the engine cannot write itself, or None.
    cdef object project, aggregate, suggest, explain, finish, list_entries
    cdef object further_members        # returns the members that follow the results of the engine; or None
    cdef bint members_need_ids
    # Where results come from.
    cdef Access access
    cdef bytes collection              # in lower case; empty for any collection
    cdef tuple ids                     # slots of the ids, or of their prefix
    cdef IndexStore index              # None if the query reads documents directly
    cdef bint is_reduced               # the index holds groups, not documents
    cdef bint is_once                  # a document with several matching entries is returned once
    cdef object plan_for               # returns the Plan for a snapshot of the index, or None
    cdef Plan plan                     # its last result,
    cdef uint64_t plan_txn_id          # which is valid for this commit of the index
    cdef object match                  # finds the page in Python where no plan can; or None
    cdef bint needed_match             # the last run had to call `match`, so the next one probably has to as well
    cdef list spare_snapshots          # of finished runs; the trees that they have opened can be used again
    cdef object filter_for             # returns the DocumentFilter for a request; None without a filter
    cdef object filter_limit           # a slot
    cdef bint filters_in_batches       # the filter has a script that is not simple

    def __cinit__(self, DocumentStore documents not None, skip, take, bytes score not None, size_t size_bytes_max):
        self.documents = documents
        self.skip = skip
        self.take = take
        self.score = score
        self.size_bytes_max = size_bytes_max
        self.access = OF_COLLECTION
        self.collection = b""
        self.plan_txn_id = UINT64_MAX
        self.spare_snapshots = []

    def resolve_by(self, values_for not None, bint is_volatile):
        self.values_for = values_for
        self.is_volatile = is_volatile

    def read_collection(self, str name not None):
        self.collection = lowered(name)

    def read_ids(self, tuple ids not None):
        self.access = OF_IDS
        self.ids = ids

    def read_prefix(self, prefix):
        self.access = OF_PREFIX
        self.ids = (prefix,)

    def read_index(self, IndexStore index not None, bint is_reduced, bint is_once, plan_for not None):
        self.access = OF_INDEX
        self.index = index
        self.plan_for = plan_for
        self.is_reduced = is_reduced
        self.is_once = is_once

    def match_by(self, match not None):
        self.match = match

    def filter_by(self, filter_for not None, limit, bint in_batches=False):
        self.filter_for = filter_for
        self.filter_limit = limit
        self.filters_in_batches = in_batches

    def highlight_by(self, highlights_for not None):
        self.highlights_for = highlights_for

    def explain_by(self, explain not None):
        self.explain = explain

    def select(self, tuple fields not None, bint is_distinct):
        self.fields = selection_checked(fields)
        self.is_distinct = is_distinct

    def load_at(self, tuple loads not None):
        self.loads = tuple([(<bytes?>name, tuple([<bytes?>part for part in path])) for name, path in loads])

    def select_metadata(self):
        self.form = AS_METADATA

    def include_at(self, tuple paths not None):
        self.includes = tuple([<bytes?>path for path in paths])

    def add_members_by(self, further_members not None, bint needs_ids):
        self.further_members = further_members
        self.members_need_ids = needs_ids

    def project_by(self, project not None):
        self.form = AS_LINES
        self.project = project

    def project_natively_by(self, script_for not None):
        self.form = AS_PROJECTED
        self.script_for = script_for

    def aggregate_by(self, aggregate not None, tuple plain_names not None):
        self.aggregate = aggregate
        self.facet_names = tuple([<bytes?>name for name in plain_names])
        self.form = AS_FACETS if 0 < len(plain_names) <= PLAIN_FACETS_MAX else AS_MATCHES

    def suggest_by(self, suggest not None):
        self.suggest = suggest
        self.form = AS_MATCHES

    def list_entries_by(self, list_entries not None):
        self.list_entries = list_entries
        self.form = AS_ENTRIES

    def finish_by(self, finish not None, bint always):
        self.finish = finish
        if always:
            self.form = AS_ROWS


cdef inline bint ends_in_python(PreparedQuery query, Form form) noexcept:
    """Return whether Python reads the snapshot of the documents in step 3."""
    return form == AS_ROWS or query.further_members is not None


cdef struct Work:                      # all that step 2 of a run needs
    Answering answer                   # the page that is found, and the output that it is written to
    Source source
    HighlightedField highlighted[HIGHLIGHTED_FIELDS_MAX]
    size_t highlighted_count
    int code                           # OK, or why the step has failed
    # Used only when a worker does the step.
    PoolTask task                      # in the workers' queue
    uint64_t time_ns                   # how long it may take
    double taken_ms                    # the CPU time that it has taken


@cython.final
@cython.no_gc
@cython.freelist(2)
cdef class Run:
    """One attempt to execute a call. Whoever creates one must call `run_close`."""
    cdef Call call
    cdef object values                 # of the call; None until `run_values` is called
    cdef Work work
    cdef IndexSnapshot index
    cdef View view                     # of `index`
    cdef DocumentSnapshot documents    # None if the run has begun a bare snapshot in `work.answer.documents`
    cdef tuple keys                    # keeps the bytes alive that `work.source.keys` points to
    cdef DocumentFilter filter         # likewise for `work.answer.filtering`
    cdef BatchCaller batch_caller      # and for `work.answer.batch`
    cdef BoundScript script            # and for `work.answer.projection`
    cdef tuple highlighted             # and for `work.highlighted`
    cdef list facet_owners             # and for the aggregations of `facets`
    cdef PlainFacet facets[PLAIN_FACETS_MAX]
    cdef uint64_t limit                # of the query's `limit` clause, whatever the page size of the request is
    cdef uint64_t etag
    cdef uint64_t began_ns
    cdef bint in_store, in_documents, in_index     # what was entered, and must be left by `run_close`
    cdef bint owns_snapshots
    cdef bint is_for_worker            # its step 1 has no deadline, and must not match in Python
    cdef object future, owner          # while a worker has the run: the result's future, and the PreparedRequests


cdef PreparedResult execute_on_loop(Call call, uint64_t deadline_ns):
    """Do all three steps while holding the GIL."""
    cdef Run run = run_open_on_loop(call, deadline_ns, False)
    try:
        if run.work.answer.form == AS_MATCHES:
            run_aggregate(run, True)
        else:
            work_execute(&run.work)
        return run_end(run)
    finally:
        run_close(run)


cdef PreparedResult execute_in_thread(Call call, IndexSnapshot index, DocumentSnapshot documents):
    """Do all three steps on the caller's snapshots, the second one without the GIL."""
    cdef Run run = Run.__new__(Run)
    if (index is None) != (call.query.index is None) or documents.store is not call.query.documents:
        raise NotNative("the snapshots of another query")
    if index is not None and index.columns is not call.query.index.columns:
        raise NotNative("the index was replaced")
    run.call = call
    run.index = index
    run.documents = documents
    run.work.source.deadline_ns = monotonic_ns() + THREAD_SCAN_NS_MAX
    try:
        run_begin(run, call.query.form)
        if run.work.answer.form == AS_MATCHES:
            run_aggregate(run, False)
        else:
            with nogil:
                work_execute(&run.work)
        return run_end(run)
    finally:
        run_close(run)


cdef Run run_open_on_loop(Call call, uint64_t deadline_ns, bint is_for_worker):
    """Open snapshots for a call and do step 1."""
    cdef PreparedQuery query = call.query
    cdef Form form = query.form        # read once, because a thread may change it
    cdef Run run = Run.__new__(Run)
    run.call = call
    run.owns_snapshots = True
    run.is_for_worker = is_for_worker
    run.work.source.deadline_ns = deadline_ns
    try:
        store_enter_or_raise(query.documents)
        run.in_store = True
        # The index comes first, so that the snapshot of the documents has all that the index has seen.
        if query.index is not None:
            run.index = query_open_snapshot(query)
            run.index.deadline_ns = deadline_ns
        if ends_in_python(query, form) or form == AS_LINES or query.filters_in_batches:
            run.documents = DocumentSnapshot(query.documents)
        elif snapshot_begin(query.documents, &run.work.answer.documents) != OK:
            raise NotNative("the documents cannot be read")
        run_begin(run, form)
    except BaseException:
        run_close(run)
        raise
    return run


cdef IndexSnapshot query_open_snapshot(PreparedQuery query):
    """Return a snapshot of the index. A spare one is reused if the index has not committed since it was opened."""
    cdef IndexSnapshot spare = query.spare_snapshots.pop() if query.spare_snapshots else None
    cdef uint64_t earlier_txn_id
    cdef int code
    if spare is not None:
        earlier_txn_id = spare.txn.memory.id
        code = env_begin_read(query.index.env.enter(), &spare.txn.memory)
        query.index.env.leave()
        if code == OK and spare.txn.memory.id == earlier_txn_id:
            return spare
        spare.close()
    return snapshot_open(query.index.env.read(), query.index.columns)


cdef Plan query_plan(PreparedQuery query, IndexSnapshot index):
    """Return the plan for a snapshot, or None if it has none. Python is asked once for each commit of the index."""
    cdef Plan plan = query.plan
    if query.plan_txn_id != index.txn.memory.id:
        plan = query.plan_for(index)
        query.plan = plan
        query.plan_txn_id = index.txn.memory.id
    return plan


cdef uint64_t call_current_etag(Call call) except? 0:
    """Return the etag that the response would have if the call ran now."""
    cdef uint64_t txn_id = 0
    if call.query.index is not None:
        txn_id = env_last_txn(call.query.index.env.enter())
        call.query.index.env.leave()
    return etag_of(call.etag_seed, txn_id, call.text, call.start, call.page_size, call.parameters_json)


cdef object run_values(Run run):
    """Return the Values of the call. All parts of a run share them, and so see the same time."""
    if run.values is None:
        run.values = run.call.query.values_for(run.call.parameters)
    return run.values


cdef dict run_parameters(Run run):
    """Return the parameters for the slots of the conditions."""
    return <dict?>run_values(run).parameters if run.call.query.is_volatile else run.call.parameters


cdef int run_begin(Run run, Form form) except -1:
    """Step 1: work out the page and the etag, start the output, and bind the parameters."""
    cdef Call call = run.call
    cdef PreparedQuery query = call.query
    cdef Answering* answer = &run.work.answer
    cdef uint64_t txn_id = 0 if run.index is None else run.index.txn.memory.id
    if run.documents is not None:
        run.documents.enter()
        run.in_documents = True
        snapshot_view(&run.documents.snapshot, &answer.documents)
    run.limit = count_in(query.take, call.parameters, INT32_MAX)
    run.etag = etag_of(call.etag_seed, txn_id, call.text, call.start, call.page_size, call.parameters_json)
    answer.skip = max(count_in(query.skip, call.parameters, 0), call.start)
    answer.take = min(run.limit, call.page_size)
    answer.form = form
    answer.is_reduced = query.is_reduced
    answer.is_distinct = query.is_distinct
    answer.is_scan = query.access == OF_COLLECTION
    answer.score = Text(query.score, len(query.score))
    answer.size_bytes_max = query.size_bytes_max
    if ends_in_python(query, form):
        run.began_ns = monotonic_ns()
        answer.matched_ns = run.began_ns       # without an index, nothing is matched
    if form != AS_ROWS:
        answer.notes_ids = query.members_need_ids
        answer.fields = NULL if query.fields is None else <void*>query.fields
        answer.loads = NULL if query.loads is None else <void*>query.loads
        answer.includes = NULL if query.includes is None else <void*>query.includes
    # Duplicates exist only if some document has several entries. They are not removed for `limit 0`, by which
    # RavenDB's clients count, because those expect the number of entries. A filter always sees a document once.
    answer.is_once = query.is_once and (run.limit or query.filter_for is not None) and is_fanned_out(run.index)
    if query.filter_for is not None:
        run_bind_filter(run)
    if form == AS_PROJECTED:
        run.script = <BoundScript?>query.script_for(call.parameters, call.body)
        scripting_open(&answer.projection, run.script)
    answer.output = store_take_output(query.documents)
    if answer.is_once or answer.is_distinct:   # the page is known only after duplicates are dropped
        finding_init(&answer.finding, 0, INT32_MAX)
    elif answer.is_filtered and query.access == OF_INDEX:
        finding_init(&answer.finding, answer.skip, filtered_first_count(answer))
    elif answer.is_filtered:
        finding_init(&answer.finding, answer.skip, answer.tested_max)
    else:
        finding_init(&answer.finding, answer.skip, answer.take)
    answer.is_explained = query.explain is not None and form == AS_RESULTS
    output_init(&answer.explained, 0)
    output_init(&answer.whole, 0)
    output_init(&answer.ids, 0)
    include_set_init(&answer.included)
    append(answer.output, b'{"Results":[')
    answer.start = answer.output.size
    if form != AS_MATCHES:
        run_bind(run)
    return 0


cdef inline bint is_fanned_out(IndexSnapshot index) noexcept:
    """Return whether some document has several entries."""
    return index.trees.state.entries != index.trees.state.documents


cdef int run_bind_filter(Run run) except -1:
    """Give the filter the call's parameters."""
    cdef PreparedQuery query = run.call.query
    cdef Answering* answer = &run.work.answer
    if answer.take == 0 and answer.form != AS_RESULTS:
        raise NotNative("counts that depend on a projection")
    answer.tested_max = min(count_in(query.filter_limit, run.call.parameters, INT32_MAX), <uint64_t>INT32_MAX)
    run.filter = <DocumentFilter?>query.filter_for(run.call.parameters, run.call.body)
    answer.is_filtered = True
    filtering_open(&answer.filtering, run.filter)
    filtering_limit_steps(&answer.filtering, FILTER_STEPS_MAX)
    if run.filter.open_batches is not None:
        run.batch_caller = script_batch_open(&answer.batch, run.filter, run.documents)
    return 0


cdef int run_bind_highlights(Run run) except -1:
    """Find out which words the call highlights, or note that Python has to collect the fragments."""
    cdef HighlightedField* field
    cdef Highlighter highlighter
    cdef bytes name
    cdef tuple path
    cdef bint may_repeat_documents = is_fanned_out(run.index) and not run.call.query.is_once
    run.highlighted = run.call.query.highlights_for(run.call.parameters)
    if run.highlighted is None or len(run.highlighted) > HIGHLIGHTED_FIELDS_MAX or may_repeat_documents:
        run.work.code = E_INVALID
        return 0
    for name, path, highlighter in run.highlighted:
        if highlighter.tokenize is not None or not all([type(part) is bytes for part in path]):
            raise ValueError("a highlighted field needs an analyzer of the engine, and a path of bytes")
        field = &run.work.highlighted[run.work.highlighted_count]
        field.name = Text(name, len(name))
        field.path = <void*>path
        field.highlighting = &highlighter.highlighting
        run.work.highlighted_count += 1
    return 0


cdef int run_bind(Run run) except -1:
    """Put the call's parameters into the slots of the plan, or into those of the ids."""
    cdef PreparedQuery query = run.call.query
    cdef Source* source = &run.work.source
    source.access = query.access
    source.collection = Text(query.collection, len(query.collection))
    if query.access == OF_INDEX:
        run_bind_index(run)
    elif query.access == OF_IDS:
        run.keys = keys_in(query.ids, run_parameters(run))
        source.keys = <void*>run.keys
    elif query.access == OF_PREFIX:
        run.keys = (key_in(query.ids[0], run_parameters(run)),)
        source.keys = <void*>run.keys
    return 0


cdef int run_bind_index(Run run) except -1:
    """Bind the plan. If there is none, or it declines the values, let Python find the page."""
    cdef PreparedQuery query = run.call.query
    cdef Plan plan = query_plan(query, run.index)
    run.index.enter(&run.view)
    run.in_index = True
    if plan is not None:
        try:
            run_bind_plan(run, plan)
        except NotNative:
            if query.match is None:
                raise
        else:
            query.needed_match = False
            return 0
    if query.match is None:
        raise NotNative("no plan")
    query.needed_match = True
    if run.is_for_worker:
        raise NotNative("Python has to match")
    return run_match_in_python(run)


cdef int run_bind_plan(Run run, Plan plan) except -1:
    """Put the call's parameters into the slots of a plan, and find the fields of its facets and highlights."""
    cdef PreparedQuery query = run.call.query
    cdef bint is_facets = run.work.answer.form == AS_FACETS
    plan_bind(plan, run.index, &run.view.trees, run_parameters(run), &run.work.answer.finding, is_facets)
    if is_facets and len(plan.facets or ()) != len(query.facet_names):
        run.work.code = E_INVALID          # the index lacks the field of a facet
    elif is_facets:
        run.facet_owners = [plan]
        for position, (field, ranges, aggregations) in enumerate(plan.facets):
            run_bind_facet(run, &run.facets[position], field, ranges, aggregations)
        run.work.source.facet_names = <void*>query.facet_names
        run.work.source.facets = run.facets
    if query.highlights_for is not None and run.work.answer.form == AS_RESULTS:
        run_bind_highlights(run)
    if plan.keys and run.work.code == OK:
        run.work.code = page_prepare(&run.work.answer.finding)
    return 0


cdef int run_bind_facet(Run run, PlainFacet* facet, field, tuple ranges, tuple aggregations) except -1:
    """Fill in a plain facet, and fetch the arrays of the numbers that it aggregates."""
    cdef size_t size = (len(aggregations) + 1) * sizeof(Aggregation)
    cdef Aggregation* aggregation
    cdef ColumnArray numbers
    cdef bytes name, kinds
    facet.range_count = 0
    if ranges:
        run_bind_ranges(run, facet, ranges)
    else:
        run.index.field_flags(field)   # raises unless the snapshot has this field
        facet.field = field
    facet.aggregation_count = 0
    facet.aggregations = <Aggregation*>arena_take(&run.work.answer.finding.arena, size, 8)
    if facet.aggregations == NULL:
        raise NotNative("many aggregations")
    for name, aggregated_field, kinds in aggregations:
        run.index.field_flags(aggregated_field)
        numbers = numbers_array(run.index.columns, &run.view.trees, aggregated_field, run.call.query.facet_match_count)
        aggregation = &facet.aggregations[facet.aggregation_count]
        aggregation[0] = Aggregation(Text(name, len(name)), aggregated_field, Text(kinds, len(kinds)), NULL, 0)
        if numbers is not None:
            aggregation.slots = numbers.values
            aggregation.slot_count = numbers.count
            run.facet_owners.append(numbers)
        facet.aggregation_count += 1
    return 0


cdef int run_bind_ranges(Run run, PlainFacet* facet, tuple ranges) except -1:
    """Put the call's parameters into the conditions and the names of a facet's ranges."""
    cdef Finding* finding = &run.work.answer.finding
    cdef dict parameters = run.call.parameters
    cdef FacetRange* bound
    cdef Binder binder
    cdef Plan plan
    facet.ranges = <FacetRange*>arena_take(&finding.arena, len(ranges) * sizeof(FacetRange), 8)
    if facet.ranges == NULL:
        raise NotNative("many ranges")
    for name, plan in ranges:
        binder = binder_new(plan, run.index, parameters, finding, True)
        bound = &facet.ranges[facet.range_count]
        bound.condition = node_bind(binder, <tuple?>plan.condition)
        bound.name = text_copy(binder, name if type(name) is bytes else name(parameters))
        facet.range_count += 1
    return 0


cdef int run_match_in_python(Run run) except -1:
    """Let Python find the page, which step 2 then only has to filter and write."""
    cdef Answering* answer = &run.work.answer
    cdef Finding* finding = &answer.finding
    cdef uint64_t skip = finding.skip
    cdef uint64_t limit = finding.limit
    if answer.is_filtered and not answer.is_once:      # the page cannot be extended later
        limit = answer.tested_max
    finding_release(finding)                           # a plan may have been bound in part
    finding_init(finding, skip, limit)
    finding.trees = &run.view.trees
    if run.documents is None:
        run_replace_bare_snapshot(run)
    ids, total, scores, distances = run.call.query.match(run.index, run.documents, run_values(run), skip, limit)
    return page_adopt(finding, ids, total, scores, distances)


cdef int run_replace_bare_snapshot(Run run) except -1:
    """Exchange the run's snapshot of the documents, of which nothing has been read, for one that Python can use."""
    run.documents = DocumentSnapshot(run.call.query.documents)
    snapshot_end(&run.work.answer.documents)
    run.documents.enter()
    run.in_documents = True
    snapshot_view(&run.documents.snapshot, &run.work.answer.documents)
    return 0


cdef void work_execute(Work* work) noexcept nogil:
    """Step 2: find the page, and write its results, included documents and highlights."""
    if work.code == OK:
        work.code = source_write(&work.answer, &work.source)
    if work.code == OK and work.answer.form in (AS_RESULTS, AS_METADATA, AS_PROJECTED, AS_FACETS):
        work.code = includes_write(&work.answer)
    if work.code == OK and work.highlighted_count:
        work.code = highlights_write(&work.answer, work.highlighted, work.highlighted_count, work.source.deadline_ns)


cdef int run_aggregate(Run run, bint keeps_gil) except -1:
    """Replace step 2 for suggestions, and for facets that Python computes from all matches."""
    cdef Call call = run.call
    cdef Answering* answer = &run.work.answer
    cdef Plan plan
    cdef list results
    if call.query.suggest is not None:
        results = call.query.suggest(run.index, run_values(run))
    else:
        plan = query_plan(call.query, run.index)
        if plan is None:
            raise NotNative("no plan")
        matches = plan_matches(plan, run.index, run_parameters(run), None, keeps_gil)
        results = call.query.aggregate(run.index, matches, call.parameters)
    if answer.skip or answer.take < <uint64_t>len(results):
        raise NotNative("a page of facets")
    answer.finding.total = len(results)
    return results_replace(answer, b",".join(results) + NO_INCLUDES)


cdef PreparedResult run_end(Run run):
    """Step 3: let Python finish the results if their form needs that, and append the totals."""
    cdef Call call = run.call
    cdef Answering* answer = &run.work.answer
    cdef const Finding* finding = &answer.finding
    cdef Output* output = answer.output
    env_confirm_or_raise(call.query.documents.env)
    if run.index is not None:
        env_confirm_or_raise(<Env*>run.index.txn.memory.env)
    if run.batch_caller is not None and run.batch_caller.error is not None:
        raise batch_caller_take_error(run.batch_caller)
    if run.work.code != OK or output.failure != OK:
        run_decline(run, run.work.code)
    if answer.form == AS_LINES:
        lines = output.data[answer.start:output.size]
        scores = None if finding.scores == NULL else [finding.scores[index] for index in range(finding.page.count)]
        results = call.query.project(lines, scores, run.documents, run_values(run), call.body)
        if results is None:
            run_decline(run, E_INVALID)
        results_replace(answer, results + NO_INCLUDES)
    elif answer.form == AS_ENTRIES:
        if finding.page.count > LISTED_ENTRIES_MAX:
            raise NotNative("many entries")
        entries = [finding.page.ids[index] for index in range(finding.page.count)]
        results_replace(answer, call.query.list_entries(run.index, entries) + NO_INCLUDES)
    elif answer.form == AS_ROWS:
        rows = b"[" + output.data[answer.start:output.size] + b"]"
        matched_ms = (monotonic_ns() - run.began_ns) / 1e6
        results, dropped_count = call.query.finish(rows, run.documents, run_values(run), matched_ms, call.body)
        if dropped_count and answer.is_filtered:
            raise NotNative("the filter has to find more results")
        answer.skipped += <uint64_t>dropped_count
        results_replace(answer, results)
    elif answer.form == AS_FACETS:
        call.query.facet_match_count = answer.match_count
    elif answer.is_explained:
        run_explain(run)
    elif call.query.further_members is not None:
        run_add_members(run)
    if response_end_write(answer, run.work.source.access, run.limit, run.etag, call.response_fields) != OK:
        raise NotNative("the general path has to answer")
    query_count_run(call.query)
    return result_new(output.data[:output.size], run.etag, call.query.is_volatile)


cdef int run_add_members(Run run) except -1:
    """Append the members that Python makes for the results, such as included counters."""
    cdef Answering* answer = &run.work.answer
    cdef bytes ids = b"[]"
    cdef bytes members
    if answer.ids.failure != OK:
        raise NotNative("no memory for the ids")
    if answer.ids.size:
        ids = b"[" + answer.ids.data[:answer.ids.size] + b"]"
    matched_ms = (answer.matched_ns - run.began_ns) / 1e6
    retrieved_ms = (monotonic_ns() - answer.matched_ns) / 1e6
    members = run.call.query.further_members(ids, run.documents, run_values(run), matched_ms, retrieved_ms)
    if answer.output.size + len(members) > answer.size_bytes_max:
        raise NotNative("a large response")
    append_text(answer.output, Text(members, len(members)))
    return 0


cdef int run_explain(Run run) except -1:
    """Append the explanations that Python makes of the rows of the results."""
    cdef Answering* answer = &run.work.answer
    cdef bytes rows = answer.explained.data[:answer.explained.size] if answer.explained.size else b""
    cdef bytes member
    if answer.explained.failure != OK:
        raise MemoryError()
    member = run.call.query.explain(b"[" + rows + b"]")
    append_text(answer.output, Text(member, len(member)))
    return 0


cdef int run_decline(Run run, int code) except -1:
    """Raise NotNative. E_INVALID means that the engine cannot write such results, so later runs leave it to Python."""
    if code == E_INVALID and run.work.answer.form == AS_PROJECTED and run.call.query.project is not None:
        query_fall_back(run.call.query, AS_LINES)
    elif code == E_INVALID and run.call.query.finish is not None:
        query_fall_back(run.call.query, AS_ROWS)
    if code == E_INVALID and run.call.query.aggregate is not None:
        run.call.query.form = AS_MATCHES
    raise NotNative("the general path has to answer, or to word the error")


cdef void query_fall_back(PreparedQuery query, Form form) noexcept:
    """Use a slower form for the next runs, but not for ever, since a single unusual document may be the cause."""
    if not query.fallback_runs_left:
        query.fastest_form = query.form
    query.fallback_runs_left = FALLBACK_RUNS
    query.form = form


cdef inline void query_count_run(PreparedQuery query) noexcept:
    """Count a successful run, and return to the fastest form when that is due."""
    cdef uint64_t runs_left = query.fallback_runs_left     # read once, because a thread may change it
    if runs_left == 0:
        return
    if runs_left == 1:
        query.form = query.fastest_form
    query.fallback_runs_left = runs_left - 1


cdef void run_close(Run run) noexcept:
    """Release whatever the run has acquired, however far it has got."""
    cdef PreparedQuery query = run.call.query
    cdef Answering* answer = &run.work.answer
    if answer.is_filtered:
        filtering_close(&answer.filtering)
    script_batch_close(&answer.batch)
    scripting_close(&answer.projection)
    if answer.output != NULL:
        finding_release(&answer.finding)
        output_release(&answer.explained)
        output_release(&answer.whole)
        output_release(&answer.ids)
        include_set_release(&answer.included)
        builder_free(answer.builder)
        free(answer.seen.slots)
        store_keep_output(query.documents, answer.output)
    if run.in_index:
        run.index.exit()
    if run.in_documents:
        run.documents.exit()
    if not run.owns_snapshots:
        return
    if run.documents is None:
        snapshot_end(&answer.documents)
    else:
        run.documents.close()
    if run.in_store:
        store_leave(query.documents)
    if run.index is not None:
        env_end_read(&run.index.txn.memory)
        if len(query.spare_snapshots) < SPARE_SNAPSHOTS_MAX:
            query.spare_snapshots.append(run.index)


cdef int results_replace(Answering* answer, bytes results) except -1:
    """Overwrite what step 2 has written with the results that Python has made of it."""
    answer.output.size = answer.start
    append_text(answer.output, Text(results, len(results)))
    return 0


cdef int response_end_write(const Answering* answer, Access access, uint64_t limit, uint64_t etag,
                            bytes response_fields) noexcept:
    """Write the part of the response that follows the includes: totals, etag and the fields of the shape."""
    cdef uint64_t match_count = answer.finding.total
    cdef uint64_t total = answer.seen.count if answer.is_distinct and answer.take == 0 else match_count
    cdef uint64_t count_after_skip = match_count - min(answer.skip, match_count)
    if answer.is_filtered:
        append_number(answer.output, b',"ScannedResults":', answer.tested)
    if answer.is_filtered and access != OF_INDEX:      # without an index, the total is what has passed so far
        total = answer.passed
    append_number(answer.output, b',"TotalResults":', total)
    append_number(answer.output, b',"LongTotalResults":', total)
    append_number(answer.output, b',"SkippedResults":', answer.skipped)
    append_number(answer.output, b',"ResultEtag":', etag)
    if limit < <uint64_t>INT32_MAX:
        append_number(answer.output, b',"CappedMaxResults":', min(limit, count_after_skip))
    output_byte(answer.output, c',')
    append_text(answer.output, Text(response_fields, len(response_fields)))
    output_byte(answer.output, c'}')
    return answer.output.failure


cdef void append_number(Output* output, const char* prefix, uint64_t number) noexcept:
    append(output, prefix)
    output_decimal(output, number)
