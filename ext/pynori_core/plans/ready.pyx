"""A prepared query: from the values of its parameters to the JSON of its response in one call.

A run has three steps. The first binds the values and the last makes the response, with the GIL. The one between matches
and writes the results, and needs none. It serves the plain case alone, and raises for everything else; then the caller
takes the general path.

On the event loop a run opens its own snapshots, has a near deadline, and keeps the GIL, which it could not get back in
time. It may leave its second step to a worker (workers.pyx). In a thread it reads the caller's snapshots.
"""

cimport cython
from libc.stdint cimport INT32_MAX, uint32_t, uint64_t
from libc.stdlib cimport free

from pynori_core.base cimport (
    E_INVALID, OK, Output, hash64, output_byte, output_decimal, output_init, output_release,
)
from pynori_core.documents cimport (
    DocumentSnapshot, DocumentStore, Text, include_set_init, include_set_release, monotonic_ns, snapshot_begin,
    snapshot_end, snapshot_view, store_enter_or_raise, store_keep_output, store_leave, store_take_output, text_of,
)
from pynori_core.index cimport IndexSnapshot, IndexStore, View, lowered, snapshot_open
from pynori_core.storage cimport Env, env_begin_read, env_confirm_or_raise, env_end_read, env_last_txn

cdef enum:
    ENDED_MAX = 8                      # snapshots that a query keeps for their trees
    PLAIN_FACETS_MAX = 32
    UNBRAKED_NS = 1000000000           # for so long a thread reads without an index, where nobody can stop it

cdef bytes NO_INCLUDES = b'],"Includes":{}'


@cython.final
@cython.freelist(4)
cdef class Call:
    """One request."""
    cdef readonly str text             # as it was sent
    cdef readonly dict parameters      # with the values that were lifted out of the text
    cdef bytes values                  # the JSON of those that were sent
    cdef uint64_t start, page_size
    cdef object asked                  # the decoded body
    cdef str shape
    cdef bint metadata_only
    cdef ReadyQuery query
    cdef uint64_t seed                 # of the etag
    cdef bytes facts                   # further properties of the response
    cdef readonly object known         # the Known


def result_etag(uint64_t seed, uint64_t txn_id, str text not None, uint64_t start, uint64_t page_size,
                bytes values not None):
    return etag_of(seed, txn_id, text, start, page_size, values)


cdef uint64_t etag_of(uint64_t seed, uint64_t txn_id, str text, uint64_t start, uint64_t page_size,
                      bytes values) except? 0:
    cdef uint64_t[3] numbers = [txn_id, start, page_size]
    cdef Text query = text_of(text)
    seed = hash64(query.data, query.size, hash64(numbers, sizeof(numbers), seed))
    return hash64(<const char*>values, len(values), seed) >> 1


@cython.final
cdef class ReadyQuery:
    """One shape of a query, for one index."""
    cdef DocumentStore documents
    cdef object skip, take             # slots
    cdef tuple fields, includes        # see Answering
    cdef bytes score
    cdef size_t size_bytes_max
    cdef Form form
    cdef bint is_distinct
    cdef tuple facet_names
    cdef object project, aggregate, finish     # callables that make the results, or None
    cdef Access access
    # Without an index.
    cdef bytes collection              # its key
    cdef tuple ids                     # slots
    # With one.
    cdef IndexStore index
    cdef bint is_reduced, is_once
    cdef object plan_for               # gives the Plan for a snapshot
    cdef Plan plan
    cdef uint64_t txn_id               # of that snapshot
    cdef list ended                    # snapshots of the last runs: their trees are those of the next ones

    def __cinit__(self, DocumentStore documents not None, skip, take, bytes score not None, size_t size_bytes_max):
        self.documents, self.skip, self.take = documents, skip, take
        self.score, self.size_bytes_max = score, size_bytes_max
        self.access, self.collection, self.ended = OF_COLLECTION, b"", []

    def read_collection(self, str name not None):
        self.collection = lowered(name)

    def read_ids(self, tuple ids not None):
        self.access, self.ids = OF_IDS, ids

    def read_prefix(self, prefix):
        self.access, self.ids = OF_PREFIX, (prefix,)

    def read_index(self, IndexStore index not None, bint is_reduced, bint is_once, plan_for not None):
        self.access, self.index, self.plan_for = OF_INDEX, index, plan_for
        self.is_reduced, self.is_once = is_reduced, is_once

    def select(self, tuple fields not None, bint is_distinct):
        self.fields, self.is_distinct = selection_checked(fields), is_distinct

    def include_at(self, tuple paths not None):
        self.includes = tuple([<bytes?>each for each in paths])

    def project_by(self, project not None):
        self.form, self.project = AS_LINES, project

    def aggregate_by(self, aggregate not None, tuple plain_names not None):
        self.aggregate, self.facet_names = aggregate, tuple([<bytes?>each for each in plain_names])
        self.form = AS_FACETS if 0 < len(plain_names) <= PLAIN_FACETS_MAX else AS_MATCHES

    def finish_by(self, finish not None, bint always):
        self.finish = finish
        if always:
            self.form = AS_ROWS


cdef struct Work:                      # the second step of a run
    Answering answer
    Source source
    int code
    # For a worker.
    Work* next
    void* run                          # a reference
    uint64_t time_ns                   # that it may take
    double taken_ms                    # of CPU time


@cython.final
@cython.no_gc
@cython.freelist(2)
cdef class Run:
    """One attempt at a call. Whoever makes one calls `run_close`."""
    cdef Call call
    cdef Work work
    cdef View view
    cdef IndexSnapshot index
    cdef DocumentSnapshot documents    # None: the run has begun its own
    cdef tuple keys
    cdef uint32_t facet_fields[PLAIN_FACETS_MAX]
    cdef uint64_t limit, etag          # limit: that of the text itself
    cdef uint64_t began_ns
    cdef bint in_store, in_documents, in_index, owns_snapshots
    cdef object future, owner          # while a worker has it


cdef Run run_on_loop(Call call, uint64_t deadline_ns):
    """With snapshots of its own, ready for its second step."""
    cdef ReadyQuery query = call.query
    cdef Form form = query.form        # which a thread may change
    cdef Run run = Run.__new__(Run)
    run.call, run.owns_snapshots, run.work.source.deadline_ns = call, True, deadline_ns
    try:
        store_enter_or_raise(query.documents)
        run.in_store = True
        if query.index is not None:    # first: what it has seen, the documents' snapshot has too
            run.index = ready_snapshot(query)
            run.index.deadline_ns = deadline_ns
        if form == AS_ROWS:
            run.documents = DocumentSnapshot(query.documents)
        elif snapshot_begin(query.documents, &run.work.answer.documents) != OK:
            raise NotNative("the documents cannot be read")
        run_begin(run, form)
    except BaseException:
        run_close(run)
        raise
    return run


cdef tuple ready_on_loop(Call call, uint64_t deadline_ns):
    cdef Run run = run_on_loop(call, deadline_ns)
    try:
        if run.work.answer.form == AS_MATCHES:
            run_aggregate(run, True)
        else:
            work_do(&run.work)
        return run_end(run)
    finally:
        run_close(run)


cdef tuple ready_in_thread(Call call, IndexSnapshot index, DocumentSnapshot documents):
    cdef Run run = Run.__new__(Run)
    if (index is None) != (call.query.index is None) or documents.store is not call.query.documents:
        raise NotNative("the snapshots of another query")
    if index is not None and index.columns is not call.query.index.columns:
        raise NotNative("the index was replaced")
    run.call, run.index, run.documents = call, index, documents
    run.work.source.deadline_ns = monotonic_ns() + UNBRAKED_NS
    try:
        run_begin(run, call.query.form)
        if run.work.answer.form == AS_MATCHES:
            run_aggregate(run, False)
        else:
            with nogil:
                work_do(&run.work)
        return run_end(run)
    finally:
        run_close(run)


cdef IndexSnapshot ready_snapshot(ReadyQuery query):
    cdef IndexSnapshot index = query.ended.pop() if query.ended else None
    cdef uint64_t txn_id
    cdef int code
    if index is not None:
        txn_id = index.txn.memory.id
        code = env_begin_read(query.index.env.enter(), &index.txn.memory)
        query.index.env.leave()
        if code == OK and index.txn.memory.id == txn_id:
            return index
        index.close()
    return snapshot_open(query.index.env.read(), query.index.columns)


cdef uint64_t ready_etag(Call call) except? 0:
    """That of a run which would begin now."""
    cdef uint64_t txn_id = 0
    if call.query.index is not None:
        txn_id = env_last_txn(call.query.index.env.enter())
        call.query.index.env.leave()
    return etag_of(call.seed, txn_id, call.text, call.start, call.page_size, call.values)


cdef Plan ready_plan(ReadyQuery query, IndexSnapshot index):
    cdef Plan plan = query.plan
    if plan is None or query.txn_id != index.txn.memory.id:
        plan = <Plan?>query.plan_for(index)
        query.plan, query.txn_id = plan, index.txn.memory.id
    return plan


cdef int run_begin(Run run, Form form) except -1:
    cdef Call call = run.call
    cdef ReadyQuery query = call.query
    cdef Answering* answer = &run.work.answer
    if run.documents is not None:
        run.documents.enter()
        run.in_documents = True
        snapshot_view(&run.documents.snapshot, &answer.documents)
    run.limit = count_in(query.take, call.parameters, INT32_MAX)
    run.etag = etag_of(call.seed, 0 if run.index is None else run.index.txn.memory.id, call.text, call.start,
                       call.page_size, call.values)
    answer.skip, answer.take = max(count_in(query.skip, call.parameters, 0), call.start), min(run.limit, call.page_size)
    answer.form, answer.is_reduced, answer.is_distinct = form, query.is_reduced, query.is_distinct
    answer.score, answer.size_bytes_max = Text(query.score, len(query.score)), query.size_bytes_max
    if form == AS_ROWS:
        run.began_ns = monotonic_ns()
    else:
        answer.fields = NULL if query.fields is None else <void*>query.fields
        answer.includes = NULL if query.includes is None else <void*>query.includes
    # RavenDB's clients count by `limit 0`, and expect the number of entries.
    answer.is_once = query.is_once and run.limit and run.index.trees.state.entries != run.index.trees.state.documents
    answer.output = store_take_output(query.documents)
    if answer.is_once or answer.is_distinct:
        finding_init(&answer.finding, 0, INT32_MAX)
    else:
        finding_init(&answer.finding, answer.skip, answer.take)
    output_init(&answer.whole, 0)
    include_set_init(&answer.included)
    append(answer.output, b'{"Results":[')
    answer.start = answer.output.size
    return 0 if form == AS_MATCHES else run_bind(run)


cdef int run_bind(Run run) except -1:
    cdef ReadyQuery query = run.call.query
    cdef dict parameters = run.call.parameters
    cdef Source* source = &run.work.source
    cdef bint is_facets = run.work.answer.form == AS_FACETS
    cdef Plan plan
    source.access, source.collection = query.access, Text(query.collection, len(query.collection))
    if query.access == OF_INDEX:
        plan = ready_plan(query, run.index)
        run.index.enter(&run.view)
        run.in_index = True
        plan_bind(plan, run.index, &run.view.trees, parameters, &run.work.answer.finding, is_facets)
        if is_facets and len(plan.facet_fields or ()) != len(query.facet_names):
            run.work.code = E_INVALID
        elif is_facets:
            for index, field in enumerate(plan.facet_fields):
                run.index.field_flags(field)
                run.facet_fields[index] = field
            source.facet_names, source.facet_fields = <void*>query.facet_names, run.facet_fields
        if plan.keys:
            run.work.code = page_prepare(&run.work.answer.finding)
    elif query.access != OF_COLLECTION:
        run.keys = keys_in(query.ids, parameters) if query.access == OF_IDS else (key_in(query.ids[0], parameters),)
        source.keys = <void*>run.keys
    return 0


cdef void work_do(Work* work) noexcept nogil:
    work.code = work.code or source_write(&work.answer, &work.source)
    if work.code == OK and work.answer.form in (AS_RESULTS, AS_FACETS):
        work.code = includes_write(&work.answer)


cdef int run_aggregate(Run run, bint keeps_gil) except -1:
    """In the place of the second step."""
    cdef Call call = run.call
    cdef Answering* answer = &run.work.answer
    matches = plan_matches(ready_plan(call.query, run.index), run.index, call.parameters, None, keeps_gil)
    cdef list results = call.query.aggregate(run.index, matches, call.parameters)
    if answer.skip or answer.take < <uint64_t>len(results):
        raise NotNative("a page of facets")
    answer.finding.total = len(results)
    return results_replace(answer, b",".join(results) + NO_INCLUDES)


cdef tuple run_end(Run run):
    """The body and the etag."""
    cdef Call call = run.call
    cdef Answering* answer = &run.work.answer
    cdef const Finding* finding = &answer.finding
    cdef Output* output = answer.output
    env_confirm_or_raise(call.query.documents.env)
    if run.index is not None:
        env_confirm_or_raise(<Env*>run.index.txn.memory.env)
    if run.work.code != OK or output.failure != OK:
        return run_decline(run, run.work.code)
    if answer.form == AS_LINES:
        scores = None if finding.scores == NULL else [finding.scores[index] for index in range(finding.page.count)]
        made = call.query.project(output.data[answer.start:output.size], scores, call.values)
        if made is None:
            return run_decline(run, E_INVALID)
        results_replace(answer, made + NO_INCLUDES)
    elif answer.form == AS_ROWS:
        made, answer.skipped = call.query.finish(b"[" + output.data[answer.start:output.size] + b"]", run.documents,
                                                 call.parameters, (monotonic_ns() - run.began_ns) / 1e6)
        results_replace(answer, made)
    if ending_write(answer, run.limit, run.etag, call.facts) != OK:
        raise NotNative("the general path has to answer")
    return output.data[:output.size], run.etag


cdef tuple run_decline(Run run, int code):
    """After E_INVALID Python makes the results, from the next call on."""
    if code == E_INVALID and run.call.query.finish is not None:
        run.call.query.form = AS_ROWS
    if code == E_INVALID and run.call.query.aggregate is not None:
        run.call.query.form = AS_MATCHES
    raise NotNative("the general path has to answer, or to word the error")


cdef void run_close(Run run) noexcept:
    cdef ReadyQuery query = run.call.query
    cdef Answering* answer = &run.work.answer
    if answer.output != NULL:
        finding_release(&answer.finding)
        output_release(&answer.whole)
        include_set_release(&answer.included)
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
        if len(query.ended) < ENDED_MAX:
            query.ended.append(run.index)


cdef int results_replace(Answering* answer, bytes made) except -1:
    answer.output.size = answer.start
    append_text(answer.output, Text(made, len(made)))
    return 0


cdef int ending_write(const Answering* answer, uint64_t limit, uint64_t etag, bytes facts) noexcept:
    """What follows the includes."""
    cdef uint64_t found = answer.finding.total
    cdef uint64_t total = answer.seen.count if answer.is_distinct and answer.take == 0 else found
    append_number(answer.output, b',"TotalResults":', total)
    append_number(answer.output, b',"LongTotalResults":', total)
    append_number(answer.output, b',"SkippedResults":', answer.skipped)
    append_number(answer.output, b',"ResultEtag":', etag)
    if limit < <uint64_t>INT32_MAX:
        append_number(answer.output, b',"CappedMaxResults":', min(limit, found - min(answer.skip, found)))
    output_byte(answer.output, c',')
    append_text(answer.output, Text(facts, len(facts)))
    output_byte(answer.output, c'}')
    return answer.output.failure


cdef void append_number(Output* output, const char* before, uint64_t number) noexcept:
    append(output, before)
    output_decimal(output, number)
