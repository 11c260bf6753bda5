"""A query whose text is understood: from the values of its parameters to the JSON of its answer in one call.

The call keeps the interpreter's lock and holds no snapshot afterwards. It serves the plain case alone. It raises for an
unusual value, for another commit of the index, and when time or size run out; then the caller takes the general way.
"""

cimport cython
from libc.stdint cimport INT32_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free

from pynori_core.base cimport (
    E_NOT_FOUND, OK, Output, hash64, output_byte, output_clear, output_decimal, output_init, output_release,
)
from pynori_core.documents cimport (
    FORM_FULL, ID_KEY_SIZE_MAX, ID_SIZE_MAX, VECTOR_TEXT_MAX, CollectionRecord, DocumentStore, IncludePath, IncludeSet,
    Item, Snapshot, Text, Walk as DocumentWalk, collection_find, collection_read, identifier_key, include_add,
    include_collect, include_parse, include_set_init, include_set_release, item_write, monotonic_ns, snapshot_begin,
    snapshot_end, snapshot_exception, snapshot_find, snapshot_write, store_enter_or_raise, store_keep_output,
    store_leave, store_take_output, text_of, walk_collection, walk_next,
)
from pynori_core.encoding cimport json_write_string
from pynori_core.storage cimport env_begin_read, env_end_read
from pynori_core.trees cimport Cursor, cursor_init

cdef bytes ANSWER_START = b'{"Results":['

cdef enum:
    READY_INCLUDES_MAX = 1024          # ids that results name, with their own


cdef struct Answering:
    Snapshot documents
    Paging paging
    Output* output
    Output whole                       # a document, before its fields are cut out
    size_t read_bytes                  # of documents and groups so far
    size_t missing                     # entries whose document is gone
    IncludeSet included


@cython.final
cdef class ReadyQuery:
    """One text, for one commit of its index."""
    cdef DocumentStore documents
    cdef object skip, take             # slots
    cdef uint64_t start, page_size
    cdef tuple fields                  # as selection_write takes them; None: whole results
    cdef bytes score                   # of results that nothing ranks; None: they have none
    cdef size_t size_bytes_max
    cdef object encode                 # gives the JSON of a value
    cdef tuple includes                # paths as bytes; None: it has none
    # Without an index.
    cdef bytes collection              # its key
    cdef object id                     # slot; None: all of the collection
    # With one.
    cdef IndexStore index
    cdef uint64_t txn_id, time_ns
    cdef bint is_reduced
    cdef tuple choices, search
    cdef object written_as             # as choice_in takes it
    cdef list keys
    cdef IndexSnapshot ended           # of the last call: its trees are those of the next one

    def __cinit__(self, DocumentStore documents not None, tuple page not None, tuple fields, bytes score,
                  size_t size_bytes_max, encode):
        self.encode = encode
        self.documents, self.fields, self.score, self.size_bytes_max = documents, fields, score, size_bytes_max
        self.skip, self.take, self.start, self.page_size = page

    def read_collection(self, str name not None, id):
        """Results are the documents of a collection, or the one whose id is in a slot."""
        self.collection, self.id = lowered(name), id

    def read_index(self, IndexStore index not None, uint64_t txn_id, bint is_reduced, tuple choices not None,
                   list keys not None, double time_ms, written_as):
        """Results are entries of an index. Each choice is as `choice_in` takes it, and keys are those of `page_of`."""
        if len(choices) > ALL_MAX or len(keys) > SORT_KEYS_MAX:
            raise ValueError(f"at most {ALL_MAX} conditions and {SORT_KEYS_MAX} keys")
        self.index, self.txn_id, self.is_reduced, self.ended = index, txn_id, is_reduced, None
        self.choices, self.keys, self.time_ns, self.written_as = choices, keys[:], <uint64_t>(time_ms * 1e6), written_as

    def include_at(self, tuple paths not None):
        """The documents that whole results name at these paths go along."""
        self.includes = paths

    def rank_by(self, tuple search not None):
        """They are the best of a search: (field, analyzer, slot, every word)."""
        self.search = search

    def run(self, dict parameters not None, uint64_t seed, bytes facts not None):
        """The answer and its etag, a hash of the parameters under `seed`. facts: further properties of the answer."""
        cdef bytes values = self.encode(parameters)
        cdef uint64_t etag = hash64(<const char*>values, len(values), seed) >> 1
        cdef IndexSnapshot index = None
        cdef Answering answer
        cdef uint64_t take = count_in(self.take, parameters, INT32_MAX)
        cdef uint64_t skip = max(count_in(self.skip, parameters, 0), self.start)
        answer.paging.skip, answer.paging.limit, answer.paging.total = skip, min(take, self.page_size), 0
        answer.read_bytes = answer.missing = 0
        answer.documents.txn.env = NULL
        answer.output = NULL
        output_init(&answer.whole, 0)
        include_set_init(&answer.included)
        store_enter_or_raise(self.documents)
        try:
            answer.output = store_take_output(self.documents)
            if self.index is not None:     # first: what it has seen, the documents' snapshot has too
                index = ready_snapshot(self)
            documents_check(&answer, snapshot_begin(self.documents, &answer.documents))
            append_bytes(answer.output, ANSWER_START)
            if index is None:
                ready_collection(self, parameters, &answer)
            else:
                ready_entries(self, index, parameters, &answer)
            includes_write(self, &answer)
            ending_write(&answer, take, etag, facts)
            documents_check(&answer, answer.output.failure)
            return answer.output.data[:answer.output.size], etag
        finally:
            snapshot_end(&answer.documents)
            output_release(&answer.whole)
            include_set_release(&answer.included)
            if answer.output != NULL:
                store_keep_output(self.documents, answer.output)
            store_leave(self.documents)
            if index is not None:
                env_end_read(&index.txn.memory)
                self.ended = index


cdef IndexSnapshot ready_snapshot(ReadyQuery query):
    """A snapshot of the commit that the query was made for."""
    cdef IndexSnapshot index = query.ended
    cdef int code = OK
    query.ended = None
    if index is None:
        index = snapshot_open(query.index.env.read(), query.index.columns)
    else:
        code = env_begin_read(query.index.env.enter(), &index.txn.memory)
        query.index.env.leave()
    if code != OK or index.txn.memory.id != query.txn_id:
        index.close()
        raise LookupError("the index has moved on")
    return index


# ---- finding

cdef bint documents_check(Answering* answer, int code) except -1:
    """Whether a document was found. Raises for a failure."""
    if code != OK and code != E_NOT_FOUND:
        raise snapshot_exception(&answer.documents, code)
    return code == OK


cdef bint document_find(Answering* answer, Text id, Item* item) except -1:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    return 0 < id.size <= ID_SIZE_MAX and documents_check(
        answer, snapshot_find(&answer.documents, key, identifier_key(id.data, id.size, key), item))


cdef int ready_collection(ReadyQuery query, dict parameters, Answering* answer) except -1:
    cdef Text name = Text(query.collection, len(query.collection))
    cdef Text id = text_of("" if query.id is None else value_in(query.id, parameters))
    cdef Paging* paging = &answer.paging
    cdef CollectionRecord record
    cdef DocumentWalk walk
    cdef uint32_t number = 0
    if not documents_check(answer, collection_find(&answer.documents.tables, name.data, name.size, &number)):
        return 0
    if query.id is not None:
        paging.total = document_find(answer, id, &walk.item) and walk.item.header.collection == number
        if paging.total > paging.skip and paging.limit:
            result_write(query, answer, &walk.item, Text(NULL, 0), query.score)
        return 0
    if paging.skip > BOUND_KEPT_MAX:
        raise ValueError("a walk that no deadline ends")
    documents_check(answer, walk_collection(&walk, &answer.documents, name.data, name.size, paging.skip, paging.limit,
                                            False))
    while documents_check(answer, walk_next(&walk)):
        result_write(query, answer, &walk.item, Text(NULL, 0), query.score)
    if documents_check(answer, collection_read(&answer.documents.tables, number, &record, &name.data, &name.size)):
        paging.total = record.documents
    return 0


cdef int ready_entries(ReadyQuery query, IndexSnapshot index, dict parameters, Answering* answer) except -1:
    cdef double* scores = NULL
    cdef IdList page
    index.deadline_ns = monotonic_ns() + query.time_ns
    ids_init(&page)
    try:
        if query.search is None:
            ready_page(query, index, parameters, &answer.paging, &page)
        else:
            ready_best(query, index, parameters, &answer.paging, &page, &scores)
        return results_write(query, &index.trees, &page, scores, answer)
    finally:
        ids_release(&page)
        free(scores)


cdef int ready_page(ReadyQuery query, IndexSnapshot index, dict parameters, Paging* paging, IdList* page) except -1:
    cdef Conditions asked
    cdef list choices = [choice_in(each, parameters, query.written_as) for each in query.choices]
    cdef list choice
    if not choices and not query.keys:
        raise ValueError("neither a condition nor a key")
    sort_keys_read(index, query.keys, paging.keys)
    paging.key_count = len(query.keys)
    asked.count = 0
    asked.keeps_lock = True
    for choice in choices:
        if len(choice) != 1 or len(choice[0]) == 3:
            return choices_page(index, choices, paging, page)
        conditions_add(index, &asked, choice[0])
    return page_find(index, &asked, paging, page)


cdef int ready_best(ReadyQuery query, IndexSnapshot index, dict parameters, Paging* paging, IdList* page,
                    double** scores) except -1:
    field, analyzer, slot, every = query.search
    cdef Text text = text_of(value_in(slot, parameters))
    index.field_flags(field)
    if best_search(&index.trees, field, analyzer, text.data, text.size, every, paging.skip, paging.limit, page, scores,
                   &paging.total) != OK:
        raise ValueError("no plain search")
    return 0


# ---- writing

cdef int results_write(ReadyQuery query, IndexTrees* trees, const IdList* page, const double* scores,
                       Answering* answer) except -1:
    cdef bytes score = query.score
    cdef Cursor cursor
    cdef EntryView entry
    cdef Item item
    cdef Text stored
    cdef size_t index
    cursor_init(&cursor, &trees.entries)
    for index in range(page.count):
        if entry_read(trees, &cursor, page.ids[index], &entry) != OK:
            raise LookupError("an entry cannot be read")
        stored = Text(entry.stored, entry.stored_size if entry.stored != NULL else 0)
        if scores != NULL and (index == 0 or scores[index] != scores[index - 1]):
            score = query.encode(scores[index])
        if query.is_reduced:
            result_write(query, answer, NULL, stored, None)
        elif query.fields is None and query.includes is None:
            answer.missing += not whole_write(query, answer, Text(entry.id, entry.id_size), score)
        elif document_find(answer, Text(entry.id, entry.id_size), &item):
            result_write(query, answer, &item, stored, score)
        else:
            answer.missing += 1
    return 0


cdef int answer_grow(ReadyQuery query, Answering* answer, size_t read_bytes) except -1:
    answer.read_bytes += read_bytes
    if max(answer.read_bytes, answer.output.size) > query.size_bytes_max:
        raise ValueError("an answer that has to be streamed")
    return 0


cdef bint whole_write(ReadyQuery query, Answering* answer, Text id, bytes score) except -1:
    """As result_write, for a document of which nothing but its text is needed. False: it is gone."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size
    cdef Output* output = answer.output
    cdef size_t start = output.size
    if start > <size_t>len(ANSWER_START):
        output_byte(output, c',')
    if not 0 < id.size <= ID_SIZE_MAX or not documents_check(answer, snapshot_write(
            &answer.documents, key, identifier_key(id.data, id.size, key), query.size_bytes_max, output, vector_text,
            &vector_size)):
        output.size = start
        return False
    answer_grow(query, answer, 0)
    score_write(output, score)
    return True


cdef int result_write(ReadyQuery query, Answering* answer, const Item* item, Text stored, bytes score) except -1:
    """One result. item NULL: a group, which is what is stored."""
    cdef Output* output = answer.output
    answer_grow(query, answer, stored.size + (item.body_size if item != NULL else 0))
    if item != NULL and query.includes is not None:
        includes_note(query, &answer.included, item)
    if output.size > <size_t>len(ANSWER_START):
        output_byte(output, c',')
    if item == NULL and query.fields is None:
        group_write(stored, output)
    elif item == NULL:
        selection_write(query.fields, stored, stored, True, output)
    elif query.fields is None:
        documents_check(answer, item_write(&answer.documents.tables, item, FORM_FULL, output, NULL, NULL))
    else:
        output_clear(&answer.whole)
        documents_check(answer, item_write(&answer.documents.tables, item, FORM_FULL, &answer.whole, NULL, NULL))
        selection_write(query.fields, Text(answer.whole.data, answer.whole.size), stored, False, output)
    score_write(output, score)
    return 0


cdef void score_write(Output* output, bytes score) noexcept:
    if score is not None and output.failure == OK:
        output.size -= 2               # the metadata is the last property
        append_bytes(output, b',"@index-score":')
        append_bytes(output, score)
        append_bytes(output, b"}}")


cdef int includes_note(ReadyQuery query, IncludeSet* included, const Item* item) except -1:
    cdef IncludePath path
    cdef bytes text
    include_add(included, item.id, item.header.id_size, True)
    for text in query.includes:
        if include_parse(text, len(text), &path) != OK:
            raise ValueError("no plain path")
        include_collect(included, item.body, item.body_size, &path)
        if included.failure != OK or included.count > READY_INCLUDES_MAX:
            raise ValueError("many includes")
    return 0


cdef int includes_write(ReadyQuery query, Answering* answer) except -1:
    """End the results, and write the documents that they name and that are no results themselves."""
    cdef const IncludeSet* included = &answer.included
    cdef Output* output = answer.output
    cdef size_t start, index
    cdef Item item
    append_bytes(output, b'],"Includes":{')
    start = output.size
    for index in range(included.count):
        if included.entries[index].is_asked or not documents_check(answer, snapshot_find(
                &answer.documents, included.keys.data + included.entries[index].key_offset,
                included.entries[index].key_size, &item)):
            continue
        answer_grow(query, answer, item.body_size)
        if output.size > start:
            output_byte(output, c',')
        json_write_string(output, item.id, item.header.id_size)
        output_byte(output, c':')
        documents_check(answer, item_write(&answer.documents.tables, &item, FORM_FULL, output, NULL, NULL))
    output_byte(output, c'}')
    return 0


cdef void ending_write(const Answering* answer, uint64_t take, uint64_t etag, bytes facts) noexcept:
    """What follows the includes. take: the limit of the text itself."""
    cdef uint64_t total = answer.paging.total
    append_number(answer.output, b',"TotalResults":', total)
    append_number(answer.output, b',"LongTotalResults":', total)
    append_number(answer.output, b',"SkippedResults":', answer.missing)
    append_number(answer.output, b',"ResultEtag":', etag)
    if take < <uint64_t>INT32_MAX:
        append_number(answer.output, b',"CappedMaxResults":', min(take, total - min(answer.paging.skip, total)))
    output_byte(answer.output, c',')
    append_bytes(answer.output, facts)
    output_byte(answer.output, c'}')


cdef void append_number(Output* output, bytes before, uint64_t number) noexcept:
    append_bytes(output, before)
    output_decimal(output, number)
