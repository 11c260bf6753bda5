"""The native form of a query's stages: source, match, order, filter, project, include and write, in one call.

`NativeStages` holds what all requests of one shape share, and a `Run` executes them for one request, in three steps:

1. `run_begin` binds the parameters. It needs the GIL.
2. `work_execute` finds the matches and writes the results. It touches no Python object, except that it takes the GIL
   for each batch of a filter's script that is not simple. A worker may do this step (workers.pyx).
3. `run_check` raises NotNative if a stage has given up. It needs the GIL.

A stage gives up when it meets something unusual, large or wrong. The pipeline (`pynori/queries/pipeline/`) then goes on
with the Python form of that stage, which gives the same response or words the error. It may also have matched in
Python, and hand the page to the stages that follow.
"""

cimport cython
from libc.stdint cimport INT32_MAX, UINT64_MAX, uint64_t
from libc.stdlib cimport free

from pynori_core.base cimport E_INVALID, OK, Output, arena_take, output_init, output_release
from pynori_core.documents cimport (
    DocumentSnapshot, DocumentStore, Text, include_set_init, include_set_release, monotonic_ns, snapshot_view,
    store_keep_output, store_take_output,
)
from pynori_core.encoding cimport document_view
from pynori_core.index cimport ColumnArray, IndexSnapshot, IndexStore, View, lowered, numbers_array, ordered_take
from pynori_core.storage cimport Env, env_confirm_or_raise
from pynori_core.thread_pool cimport PoolTask

cdef enum:
    PLAIN_FACETS_MAX = 32              # with more facets, Python computes them
    FILTER_STEPS_MAX = 50000           # for one document, about 2 ms; the Python form allows more
    SCAN_NS_MAX = 1000000000           # a read without an index cannot be cancelled, so it gives up after this time


@cython.final
cdef class NativeStages:
    """One shape of a query on one index: where its results come from, and how they are written.

    `pynori/queries/pipeline/native.py` configures it through the methods below, which __init__.pyi describes. A slot
    stands for a value: it is the name of a parameter, or a constant.
    """
    cdef DocumentStore documents
    cdef object skip, take             # slots
    cdef size_t size_bytes_max         # of a response, and of the documents that are read for it
    # How results are written.
    cdef Form form
    cdef tuple fields                  # of `select`; None for whole documents
    cdef tuple loads                   # the documents in which some of the fields lie, or None
    cdef object script_for             # returns the BoundScript of `select` for a request; None without a script
    cdef tuple includes                # paths of `include`, or None
    cdef bytes score                   # the JSON of the score of results that nothing ranks
    cdef bint is_distinct
    cdef tuple facet_names
    cdef uint64_t facet_match_count    # of the last run, which tells whether arrays of numbers pay
    cdef object highlights_for         # returns the highlighted fields for some parameters; None without any
    cdef bint notes_ids, notes_rows    # of the results, for the stages in Python that follow
    # Where results come from.
    cdef Access access
    cdef bytes collection              # in lower case; empty for any collection
    cdef tuple ids                     # slots of the ids, or of their prefix
    cdef object find_for               # returns the plan of a find, as a binary document, for some parameters
    cdef IndexStore index              # None if the query reads documents directly
    cdef bint is_reduced               # the index holds groups, not documents
    cdef bint is_once                  # a document with several matching entries is returned once
    cdef object plan_for               # returns the Plan for a snapshot of the index, or None
    cdef Plan plan                     # its last result,
    cdef uint64_t plan_version         # which is valid for this number of fields, or else for this commit of the index
    cdef bint is_plan_per_commit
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
        self.plan_version = UINT64_MAX

    def read_collection(self, str name not None):
        self.collection = lowered(name)

    def read_ids(self, tuple ids not None):
        self.access = OF_IDS
        self.ids = ids

    def read_prefix(self, prefix):
        self.access = OF_PREFIX
        self.ids = (prefix,)

    def read_found(self, find_for not None):
        self.access = OF_FIND
        self.find_for = find_for

    def read_index(self, IndexStore index not None, bint is_reduced, bint is_once, plan_for not None,
                   bint is_plan_per_commit):
        self.is_plan_per_commit = is_plan_per_commit
        self.access = OF_INDEX
        self.index = index
        self.plan_for = plan_for
        self.is_reduced = is_reduced
        self.is_once = is_once

    def filter_by(self, filter_for not None, limit, bint in_batches=False):
        self.filter_for = filter_for
        self.filter_limit = limit
        self.filters_in_batches = in_batches

    def highlight_by(self, highlights_for not None):
        self.highlights_for = highlights_for

    def select(self, tuple fields not None, bint is_distinct):
        self.fields = selection_checked(fields)
        self.is_distinct = is_distinct

    def load_at(self, tuple loads not None):
        self.loads = tuple([(<bytes?>name, tuple([<bytes?>part for part in path])) for name, path in loads])

    def select_metadata(self):
        self.form = AS_METADATA

    def include_at(self, tuple paths not None):
        self.includes = tuple([<bytes?>path for path in paths])

    def project_by(self, script_for not None):
        self.form = AS_PROJECTED
        self.script_for = script_for

    def count_facets(self, tuple names not None):
        if not 0 < len(names) <= PLAIN_FACETS_MAX:
            raise NotNative("many facets")
        self.facet_names = tuple([<bytes?>name for name in names])
        self.form = AS_FACETS

    def note_results(self, bint ids, bint rows):
        self.notes_ids = ids
        self.notes_rows = rows

    def run(self, IndexSnapshot index, DocumentSnapshot documents not None, dict parameters not None, uint64_t skip,
            uint64_t take, uint64_t limit, double loop_ms, tuple page=None):
        cdef Run run = run_new(self, index, documents, parameters)
        cdef uint64_t began_ns = monotonic_ns()
        if (index is None) != (self.index is None) or documents.store is not self.documents:
            raise ValueError("these are the snapshots of another query")
        if index is not None and index.columns is not self.index.columns:
            raise ValueError("this is the snapshot of another index")
        run.work.source.deadline_ns = began_ns + (<uint64_t>(loop_ms * 1e6) if loop_ms else <uint64_t>SCAN_NS_MAX)
        try:
            run_begin(run, skip, take, limit, page)
            if loop_ms:
                work_execute(&run.work)
            else:
                with nogil:
                    work_execute(&run.work)
            run_check(run)
            return written_of(run, began_ns)
        except NotNative:
            return unfinished_of(run)
        finally:
            run_close(run)


@cython.final
@cython.no_gc
cdef class Written:
    """What the native stages have made of a request."""
    cdef readonly bytes head           # the response up to its totals: results, included documents and highlights
    cdef readonly uint64_t match_count, total, skipped
    cdef readonly object scanned       # None without a filter
    cdef readonly bytes ids, rows      # JSON arrays, which are empty unless `note_results` has asked for them
    cdef readonly double matched_ms, retrieved_ms


@cython.final
cdef class Unfinished:
    """How far the native stages had come when one gave up."""
    cdef readonly bint is_matched      # the stage that has given up follows matching
    cdef readonly object page          # the Ordered entries of the page, if the Python forms can go on with them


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
    """One execution of native stages on some snapshots. Whoever creates one must call `run_close`."""
    cdef NativeStages stages
    cdef dict parameters
    cdef Work work
    cdef IndexSnapshot index
    cdef View view                     # of `index`
    cdef DocumentSnapshot documents
    cdef tuple keys                    # keeps the bytes alive that `work.source.keys` points to
    cdef object find                   # and for `work.source.find`
    cdef DocumentFilter filter         # likewise for `work.answer.filtering`
    cdef BatchCaller batch_caller      # and for `work.answer.batch`
    cdef BoundScript script            # and for `work.answer.projection`
    cdef tuple highlighted             # and for `work.highlighted`
    cdef list facet_owners             # and for the aggregations of `facets`
    cdef PlainFacet facets[PLAIN_FACETS_MAX]
    cdef bint in_documents, in_index   # what was entered, and must be left by `run_close`
    cdef object call                   # while a worker has the run: the request, which `finish` completes


cdef Run run_new(NativeStages stages, IndexSnapshot index, DocumentSnapshot documents, dict parameters):
    cdef Run run = Run.__new__(Run)
    run.stages = stages
    run.index = index
    run.documents = documents
    run.parameters = parameters
    return run


cdef Plan stages_plan(NativeStages stages, IndexSnapshot index):
    """Return the plan for a snapshot, or None if it has none. Python is asked only if it may be another."""
    cdef Plan plan = stages.plan
    cdef uint64_t version = index.txn.memory.id if stages.is_plan_per_commit else index.trees.state.fields
    if stages.plan_version != version:
        plan = stages.plan_for(index)
        stages.plan = plan
        stages.plan_version = version
    return plan


cdef int run_begin(Run run, uint64_t skip, uint64_t take, uint64_t limit, tuple page) except -1:
    """Step 1: start the output, and bind the parameters.

    `limit` is that of the query's own clause, whatever the page size of the request is. `page` has the arguments of
    `page_adopt` if Python has matched, and is None otherwise.
    """
    cdef NativeStages stages = run.stages
    cdef Answering* answer = &run.work.answer
    run.documents.enter()
    run.in_documents = True
    snapshot_view(&run.documents.snapshot, &answer.documents)
    answer.skip = skip
    answer.take = take
    answer.form = stages.form
    answer.is_reduced = stages.is_reduced
    answer.is_distinct = stages.is_distinct
    answer.is_scan = stages.access == OF_COLLECTION
    answer.score = Text(stages.score, len(stages.score))
    answer.size_bytes_max = stages.size_bytes_max
    answer.notes_ids = stages.notes_ids
    answer.is_explained = stages.notes_rows
    answer.fields = NULL if stages.fields is None else <void*>stages.fields
    answer.loads = NULL if stages.loads is None else <void*>stages.loads
    answer.includes = NULL if stages.includes is None else <void*>stages.includes
    # Duplicates exist only if some document has several entries. They are not removed for `limit 0`, by which
    # RavenDB's clients count, because those expect the number of entries. A filter always sees a document once.
    if stages.is_once and page is None and (limit or stages.filter_for is not None):
        answer.is_once = is_fanned_out(run.index)
    if stages.filter_for is not None:
        run_bind_filter(run)
    if answer.form == AS_PROJECTED:
        run.script = <BoundScript?>stages.script_for(run.parameters)
        scripting_open(&answer.projection, run.script)
    answer.output = store_take_output(stages.documents)
    if answer.is_once or answer.is_distinct:   # the page is known only after duplicates are dropped
        finding_init(&answer.finding, 0, INT32_MAX)
    elif answer.is_filtered and stages.access == OF_INDEX:
        finding_init(&answer.finding, answer.skip, filtered_first_count(answer))
    elif answer.is_filtered:
        finding_init(&answer.finding, answer.skip, answer.tested_max)
    else:
        finding_init(&answer.finding, answer.skip, answer.take)
    output_init(&answer.explained, 0)
    output_init(&answer.whole, 0)
    output_init(&answer.ids, 0)
    output_init(&answer.ends, 0)
    include_set_init(&answer.included)
    append(answer.output, b'{"Results":[')
    answer.start = answer.output.size
    return run_bind_source(run, page)


cdef inline bint is_fanned_out(IndexSnapshot index) noexcept:
    """Return whether some document has several entries."""
    return index.trees.state.entries != index.trees.state.documents


cdef int run_bind_filter(Run run) except -1:
    """Give the filter the request's parameters."""
    cdef NativeStages stages = run.stages
    cdef Answering* answer = &run.work.answer
    if answer.take == 0 and answer.form != AS_RESULTS:
        raise NotNative("counts that depend on a projection")
    answer.tested_max = min(count_in(stages.filter_limit, run.parameters, INT32_MAX), <uint64_t>INT32_MAX)
    run.filter = <DocumentFilter?>stages.filter_for(run.parameters)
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
    cdef bint may_repeat_documents = is_fanned_out(run.index) and not run.stages.is_once
    run.highlighted = run.stages.highlights_for(run.parameters)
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


cdef int run_bind_source(Run run, tuple page) except -1:
    """Put the request's parameters into the slots of the plan or of the ids, or take over a page."""
    cdef NativeStages stages = run.stages
    cdef Source* source = &run.work.source
    source.access = stages.access
    source.collection = Text(stages.collection, len(stages.collection))
    if stages.access == OF_INDEX:
        run.index.enter(&run.view)
        run.in_index = True
        return run_bind_plan(run) if page is None else run_adopt_page(run, page)
    if stages.access == OF_IDS:
        run.keys = keys_in(stages.ids, run.parameters)
    elif stages.access == OF_PREFIX:
        run.keys = (key_in(stages.ids[0], run.parameters),)
    elif stages.access == OF_FIND:
        run.find = stages.find_for(run.parameters)
        document_view(run.find, &source.find)
    source.keys = <void*>run.keys
    return 0


cdef int run_bind_plan(Run run) except -1:
    """Bind the plan, and find the fields of its facets and highlights."""
    cdef NativeStages stages = run.stages
    cdef Plan plan = stages_plan(stages, run.index)
    cdef bint is_facets = stages.form == AS_FACETS
    if plan is None:
        raise NotNative("no plan")
    plan_bind(plan, run.index, &run.view.trees, run.parameters, &run.work.answer.finding, is_facets)
    if is_facets and len(plan.facets or ()) != len(stages.facet_names):
        raise NotNative("the index lacks the field of a facet")
    if is_facets:
        run.facet_owners = [plan]
        for position, (field, ranges, aggregations) in enumerate(plan.facets):
            run_bind_facet(run, &run.facets[position], field, ranges, aggregations)
        run.work.source.facet_names = <void*>stages.facet_names
        run.work.source.facets = run.facets
    if stages.highlights_for is not None:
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
        numbers = numbers_array(run.index.columns, &run.view.trees, aggregated_field, run.stages.facet_match_count)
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
    cdef dict parameters = run.parameters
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


cdef int run_adopt_page(Run run, tuple page) except -1:
    """Take the page that Python has found, which step 2 then only has to write."""
    cdef const Answering* answer = &run.work.answer
    if answer.is_filtered or answer.is_distinct or answer.form == AS_FACETS or run.stages.highlights_for is not None:
        raise NotNative("these stages need more than a page")
    ids, total, scores, distances = page
    if answer.is_reduced and not (scores is None and distances is None):
        raise NotNative("numbers in a group")
    run.work.answer.finding.trees = &run.view.trees
    return page_adopt(&run.work.answer.finding, ids, total, scores, distances)


cdef void work_execute(Work* work) noexcept nogil:
    """Step 2: find the page, and write its results, included documents and highlights."""
    if work.code == OK:
        work.code = source_write(&work.answer, &work.source)
    if work.code == OK:
        work.answer.end = work.answer.output.size
        work.code = includes_write(&work.answer)
    if work.code == OK and work.highlighted_count:
        work.code = highlights_write(&work.answer, work.highlighted, work.highlighted_count, work.source.deadline_ns)


cdef int run_check(Run run) except -1:
    """Step 3: raise the error of a file or a script, or NotNative if a stage has given up."""
    env_confirm_or_raise(run.stages.documents.env)
    if run.index is not None:
        env_confirm_or_raise(<Env*>run.index.txn.memory.env)
    if run.batch_caller is not None and run.batch_caller.error is not None:
        raise batch_caller_take_error(run.batch_caller)
    if run.work.code != OK or run.work.answer.output.failure != OK:
        raise NotNative("a stage has given up")
    if run.work.answer.form == AS_FACETS:
        run.stages.facet_match_count = run.work.answer.match_count
    return 0


cdef uint64_t total_of(const Work* work) noexcept:
    """Return the `TotalResults` of a response."""
    if work.answer.is_filtered and (work.source.access != OF_INDEX or work.answer.filtering.plan != NULL):
        return work.answer.passed          # so far
    if work.answer.is_distinct and work.answer.take == 0:
        return work.answer.seen.count
    return work.answer.finding.total


cdef Written written_of(Run run, uint64_t began_ns):
    cdef const Answering* answer = &run.work.answer
    cdef uint64_t matched_ns = answer.matched_ns or began_ns   # without an index, nothing is matched
    cdef Written written = Written.__new__(Written)
    written.head = answer.output.data[:answer.output.size]
    written.match_count = answer.finding.total
    written.total = total_of(&run.work)
    written.skipped = answer.skipped
    written.scanned = answer.tested if answer.is_filtered else None
    written.ids = array_of(&answer.ids)
    written.rows = array_of(&answer.explained)
    written.matched_ms = (matched_ns - began_ns) / 1e6
    written.retrieved_ms = (monotonic_ns() - matched_ns) / 1e6
    return written


cdef bytes array_of(const Output* items):
    if items.failure != OK:
        raise MemoryError()
    return b"[" + items.data[:items.size] + b"]" if items.size else b"[]"


cdef bint run_is_matched(Run run) noexcept:
    return run.stages.access != OF_INDEX or run.work.answer.matched_ns != 0


cdef Unfinished unfinished_of(Run run):
    cdef Answering* answer = &run.work.answer
    cdef Finding* finding = &answer.finding
    cdef Unfinished unfinished = Unfinished.__new__(Unfinished)
    unfinished.is_matched = run_is_matched(run)
    if answer.matched_ns and not (answer.is_filtered or answer.is_distinct or finding.is_given):
        unfinished.page = ordered_take(&finding.page, finding.scores, finding.total)
        finding.scores = NULL
    return unfinished


cdef void run_close(Run run) noexcept:
    """Release whatever the run has acquired, however far it has got. The snapshots stay open."""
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
        output_release(&answer.ends)
        include_set_release(&answer.included)
        builder_free(answer.builder)
        free(answer.seen.slots)
        store_keep_output(run.stages.documents, answer.output)
    if run.in_index:
        run.index.exit()
    if run.in_documents:
        run.documents.exit()
