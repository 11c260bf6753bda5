"""A query whose text is understood: from the values of its parameters to the JSON of its answer in one call.

The call keeps the interpreter's lock and holds no snapshot afterwards. It serves the plain case alone. It raises for an
unusual value, for another commit of the index, and when time or size run out; then the caller takes the general way.

A *slot* is the name of a parameter, or a tuple of one constant.
"""

cimport cython
from libc.stdint cimport INT32_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free

from pynori_core.base cimport (
    E_NOT_FOUND, OK, Output, hash64, output_byte, output_clear, output_decimal, output_init, output_release,
)
from pynori_core.documents cimport (
    FORM_FULL, ID_KEY_SIZE_MAX, ID_SIZE_MAX, CollectionRecord, DocumentStore, Item, Snapshot, Text,
    Walk as DocumentWalk, collection_find, collection_read, identifier_key, item_write, monotonic_ns, snapshot_begin,
    snapshot_end, snapshot_exception, snapshot_find, store_enter_or_raise, store_keep_output, store_leave,
    store_take_output, text_of, walk_collection, walk_next,
)
from pynori_core.storage cimport env_begin_read, env_end_read
from pynori_core.trees cimport Cursor, cursor_init

cdef bytes ANSWER_START = b'{"Results":['


cdef struct Answering:
    Snapshot documents
    Paging paging
    Output* output
    Output whole                       # a document, before its fields are cut out
    size_t read_bytes                  # of documents and groups so far
    size_t missing                     # entries whose document is gone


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
    # Without an index.
    cdef bytes collection              # its key
    cdef object id                     # slot; None: all of the collection
    # With one.
    cdef IndexStore index
    cdef uint64_t txn_id, time_ns
    cdef bint is_reduced
    cdef tuple conditions, search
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

    def read_index(self, IndexStore index not None, uint64_t txn_id, bint is_reduced, tuple conditions not None,
                   list keys not None, double time_ms):
        """Results are entries of an index. Conditions and keys are those of `page_of`, with slots for values."""
        if len(conditions) > ALL_MAX or len(keys) > SORT_KEYS_MAX:
            raise ValueError(f"at most {ALL_MAX} conditions and {SORT_KEYS_MAX} keys")
        self.index, self.txn_id, self.is_reduced, self.ended = index, txn_id, is_reduced, None
        self.conditions, self.keys, self.time_ns = conditions, keys[:], <uint64_t>(time_ms * 1e6)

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
            ending_write(&answer, take, etag, facts)
            documents_check(&answer, answer.output.failure)
            return answer.output.data[:answer.output.size], etag
        finally:
            snapshot_end(&answer.documents)
            output_release(&answer.whole)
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


# ---- values

cdef object value_in(slot, dict parameters):
    value = (<tuple>slot)[0] if type(slot) is tuple else parameters[slot]
    if isinstance(value, (list, dict)):
        raise TypeError("no single value")
    return value


cdef uint64_t count_in(slot, dict parameters, uint64_t otherwise) except? 0:
    value = None if slot is None else value_in(slot, parameters)
    if value is not None and type(value) is not int:
        raise TypeError("no count")
    return otherwise if value is None else <uint64_t>value


cdef object end_in(slot, dict parameters):
    """One end of a range; None for an open one."""
    if slot is None:
        return None
    value = value_in(slot, parameters)
    if value is None or (type(value) is str and value in ("*", "NULL")):
        raise ValueError("an end that may mean more than itself")
    return value


cdef bint may_spell_other_kind(str value) except -1:
    """Whether a text may be a number or a truth too."""
    cdef Py_UCS4 letter
    if 4 <= len(value) <= 5 and value.lower() in ("true", "false"):
        return True
    for letter in value:
        if letter not in "0123456789+-.eE":
            return False
    try:
        float(value)
    except ValueError:
        return False
    return True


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
    cdef TermTest* test
    cdef tuple each
    if not query.conditions and not query.keys:
        raise ValueError("neither a condition nor a key")
    asked.count = 0
    asked.keeps_lock = True
    for each in query.conditions:
        test = conditions_add(&asked, each[0], len(each) != 2)
        if len(each) == 2:
            value = value_in(each[1], parameters)
            if type(value) is str and may_spell_other_kind(value):
                raise ValueError("a text that stands for several values")
            bound_equal(index.field_flags(test.field), value, test)
        else:
            bound_range(index.field_flags(test.field), end_in(each[1], parameters), end_in(each[2], parameters),
                        each[3], each[4], test)
    sort_keys_read(index, query.keys, paging.keys)
    paging.key_count = len(query.keys)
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
        elif document_find(answer, Text(entry.id, entry.id_size), &item):
            result_write(query, answer, &item, stored, score)
        else:
            answer.missing += 1
    return 0


cdef int result_write(ReadyQuery query, Answering* answer, const Item* item, Text stored, bytes score) except -1:
    """One result. item NULL: a group, which is what is stored."""
    cdef Output* output = answer.output
    answer.read_bytes += stored.size + (item.body_size if item != NULL else 0)
    if max(answer.read_bytes, output.size) > query.size_bytes_max:
        raise ValueError("an answer that has to be streamed")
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
    if score is not None and output.failure == OK:
        output.size -= 2               # the metadata is the last property
        append_bytes(output, b',"@index-score":')
        append_bytes(output, score)
        append_bytes(output, b"}}")
    return 0


cdef void ending_write(const Answering* answer, uint64_t take, uint64_t etag, bytes facts) noexcept:
    """What follows the results. take: the limit of the text itself."""
    cdef uint64_t total = answer.paging.total
    append_number(answer.output, b'],"Includes":{},"TotalResults":', total)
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
