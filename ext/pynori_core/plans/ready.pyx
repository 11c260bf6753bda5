"""A prepared query: from the values of its parameters to the JSON of its response in one call.

On the event loop the call opens its own snapshots, has a near deadline, and keeps the GIL, which it could not get back
in time. In a thread it reads the caller's snapshots, and holds the GIL only to bind values and to finish. It serves the
plain case alone, and raises for everything else; then the caller takes the general path.
"""

cimport cython
from libc.stdint cimport INT32_MAX, uint64_t

from pynori_core.base cimport OK, Output, hash64, output_byte, output_decimal, output_init, output_release
from pynori_core.documents cimport (
    DocumentSnapshot, DocumentStore, Text, include_set_init, include_set_release, snapshot_begin, snapshot_end,
    snapshot_view, store_enter_or_raise, store_keep_output, store_leave, store_take_output, text_of,
)
from pynori_core.index cimport IndexSnapshot, IndexStore, View, lowered, snapshot_open
from pynori_core.storage cimport env_begin_read, env_end_read


@cython.final
@cython.freelist(4)
cdef class Call:
    """One request."""
    cdef readonly str text             # as it was sent
    cdef readonly dict parameters      # with the values that were lifted out of the text
    cdef bytes values                  # the JSON of those that were sent
    cdef uint64_t start, page_size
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
    cdef object project, aggregate     # callables that make the results, or None
    # Without an index.
    cdef bytes collection              # its key
    cdef object id                     # slot; None: all of the collection
    # With one.
    cdef IndexStore index
    cdef bint is_reduced
    cdef object plan_for               # gives the Plan for a snapshot
    cdef Plan plan
    cdef uint64_t txn_id               # of that snapshot
    cdef IndexSnapshot ended           # of the last call on the loop: its trees are those of the next one

    def __cinit__(self, DocumentStore documents not None, skip, take, bytes score not None, size_t size_bytes_max):
        self.documents, self.skip, self.take = documents, skip, take
        self.score, self.size_bytes_max = score, size_bytes_max

    def read_collection(self, str name not None, id):
        self.collection, self.id = lowered(name), id

    def read_index(self, IndexStore index not None, bint is_reduced, plan_for not None):
        self.index, self.is_reduced, self.plan_for = index, is_reduced, plan_for

    def select(self, tuple fields not None):
        self.fields = selection_checked(fields)

    def include_at(self, tuple paths not None):
        self.includes = tuple([<bytes?>each for each in paths])

    def project_by(self, project not None):
        self.project = project

    def aggregate_by(self, aggregate not None):
        self.aggregate = aggregate


cdef tuple ready_on_loop(Call call, uint64_t deadline_ns):
    cdef ReadyQuery query = call.query
    cdef IndexSnapshot index = None
    cdef Answering answer
    answer.documents.txn.env = NULL
    store_enter_or_raise(query.documents)
    try:
        if query.index is not None:    # first: what it has seen, the documents' snapshot has too
            index = ready_snapshot(query)
            index.deadline_ns = deadline_ns
        if snapshot_begin(query.documents, &answer.documents) != OK:
            raise LookupError("the documents cannot be read")
        return ready_answer(call, index, &answer, True)
    finally:
        snapshot_end(&answer.documents)
        store_leave(query.documents)
        if index is not None:
            env_end_read(&index.txn.memory)
            query.ended = index


cdef tuple ready_in_thread(Call call, IndexSnapshot index, DocumentSnapshot documents):
    cdef Answering answer
    if (index is None) != (call.query.index is None) or documents.store is not call.query.documents:
        raise ValueError("the snapshots of another query")
    if index is not None and index.columns is not call.query.index.columns:
        raise LookupError("the index was replaced")
    documents.enter()
    try:
        snapshot_view(&documents.snapshot, &answer.documents)
        return ready_answer(call, index, &answer, False)
    finally:
        documents.leave()


cdef IndexSnapshot ready_snapshot(ReadyQuery query):
    cdef IndexSnapshot index = query.ended
    cdef uint64_t txn_id
    cdef int code
    query.ended = None
    if index is not None:
        txn_id = index.txn.memory.id
        code = env_begin_read(query.index.env.enter(), &index.txn.memory)
        query.index.env.leave()
        if code == OK and index.txn.memory.id == txn_id:
            return index
        index.close()
    return snapshot_open(query.index.env.read(), query.index.columns)


cdef Plan ready_plan(ReadyQuery query, IndexSnapshot index):
    cdef Plan plan = query.plan
    if plan is None or query.txn_id != index.txn.memory.id:
        plan = <Plan?>query.plan_for(index)
        query.plan, query.txn_id = plan, index.txn.memory.id
    return plan


cdef tuple ready_answer(Call call, IndexSnapshot index, Answering* answer, bint keeps_gil):
    """The body and the etag."""
    cdef ReadyQuery query = call.query
    cdef uint64_t take = count_in(query.take, call.parameters, INT32_MAX)
    cdef uint64_t skip = max(count_in(query.skip, call.parameters, 0), call.start)
    cdef uint64_t etag = etag_of(call.seed, 0 if index is None else index.txn.memory.id, call.text, call.start,
                                 call.page_size, call.values)
    answer.fields = NULL if query.fields is None else <void*>query.fields
    answer.includes = NULL if query.includes is None else <void*>query.includes
    answer.score, answer.size_bytes_max = Text(query.score, len(query.score)), query.size_bytes_max
    answer.is_reduced, answer.for_script = query.is_reduced, query.project is not None
    answer.read_bytes = answer.missing = 0
    answer.output = store_take_output(query.documents)
    finding_init(&answer.finding, skip, min(take, call.page_size))
    output_init(&answer.whole, 0)
    include_set_init(&answer.included)
    try:
        append(answer.output, b'{"Results":[')
        answer.start = answer.output.size
        if query.aggregate is not None:
            ready_aggregate(call, index, answer, keeps_gil)
        else:
            ready_results(call, index, answer, keeps_gil)
        if answer.for_script:
            ready_project(call, answer)
        if includes_write(answer) != OK or ending_write(answer, take, etag, call.facts) != OK:
            raise LookupError("the general path has to answer")
        return answer.output.data[:answer.output.size], etag
    finally:
        finding_release(&answer.finding)
        output_release(&answer.whole)
        include_set_release(&answer.included)
        store_keep_output(query.documents, answer.output)


cdef int ready_results(Call call, IndexSnapshot index, Answering* answer, bint keeps_gil) except -1:
    cdef ReadyQuery query = call.query
    cdef Plan plan
    cdef Text id
    cdef View view
    cdef int code
    if index is None:
        id = text_of("" if query.id is None else value_in(query.id, call.parameters))
        code = collection_write(answer, Text(query.collection, len(query.collection)),
                                NULL if query.id is None else &id)
    else:
        plan = ready_plan(query, index)
        index.enter(&view)
        try:
            plan_bind(plan, index, &view.trees, call.parameters, &answer.finding, False)
            if keeps_gil:
                code = page_find(&answer.finding) or entries_write(answer)
            else:
                with nogil:
                    code = page_find(&answer.finding) or entries_write(answer)
        finally:
            index.exit()
    if code != OK or answer.output.failure != OK:
        raise LookupError("the general path has to answer, or to word the error")
    return 0


cdef int ready_project(Call call, Answering* answer) except -1:
    """Put what the script makes of the documents in their place."""
    cdef const Finding* finding = &answer.finding
    cdef Output* output = answer.output
    scores = None if finding.scores == NULL else [finding.scores[index] for index in range(finding.page.count)]
    cdef bytes made = call.query.project(output.data[answer.start:output.size], scores, call.values)
    output.size = answer.start
    append_text(output, Text(made, len(made)))
    return 0


cdef int ready_aggregate(Call call, IndexSnapshot index, Answering* answer, bint keeps_gil) except -1:
    matches = plan_matches(ready_plan(call.query, index), index, call.parameters, None, keeps_gil)
    cdef list results = call.query.aggregate(index, matches, call.parameters)
    cdef bytes made = b",".join(results)
    if answer.finding.skip or answer.finding.limit < <uint64_t>len(results):
        raise ValueError("a page of facets")
    append_text(answer.output, Text(made, len(made)))
    answer.finding.total = len(results)
    return 0


cdef int ending_write(const Answering* answer, uint64_t take, uint64_t etag, bytes facts) noexcept:
    """What follows the includes. take: the limit of the text itself."""
    cdef uint64_t total = answer.finding.total
    append_number(answer.output, b',"TotalResults":', total)
    append_number(answer.output, b',"LongTotalResults":', total)
    append_number(answer.output, b',"SkippedResults":', answer.missing)
    append_number(answer.output, b',"ResultEtag":', etag)
    if take < <uint64_t>INT32_MAX:
        append_number(answer.output, b',"CappedMaxResults":', min(take, total - min(answer.finding.skip, total)))
    output_byte(answer.output, c',')
    append_text(answer.output, Text(facts, len(facts)))
    output_byte(answer.output, c'}')
    return answer.output.failure


cdef void append_number(Output* output, const char* before, uint64_t number) noexcept:
    append(output, before)
    output_decimal(output, number)
