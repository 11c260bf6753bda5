"""Defines IndexWriter, one write transaction on an index.

Documents arrive in two ways. `put` takes entries that Python has computed. `feed` reads documents from a snapshot and
evaluates a native program on them without the GIL (feed.pyx). Both add to a *batch* in memory (batch.pyx). `flush`
merges the batch into the trees (flush.pyx) when it grows large, before an operation that needs the trees to be current,
and at commit.

A writer must be used by one thread at a time.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.unicode cimport PyUnicode_AsUTF8AndSize, PyUnicode_DecodeUTF8
from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from pynori_core.base cimport (
    E_CLOSED, E_NOT_FOUND, E_NO_MEMORY, OK, Output, let_others_run, load16, output_init, output_release,
)
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ID_SIZE_MAX, ITEM_DOCUMENT, ITEM_TOMBSTONE, DocumentSnapshot, ItemHeader, collection_find,
    identifier_key, kind_traits, snapshot_exception, snapshot_view, tables_set,
)
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_OBJECT, BlittableValue, FieldSink, blittable_get, blittable_root,
)
from pynori_core.storage cimport PAGE_SIZE, Allocation, Env
from pynori_core.trees cimport PUT_UPSERT, SET_ALL, RowScan, scan_next, scan_start, tree_delete, tree_put
from pynori_core.base import CorruptError

cdef enum:
    DOCUMENTS_DEFAULT = 65536      # of one feed
    FEED_BYTES_DEFAULT = 67108864  # of one feed's batch
    # So little work keeps the GIL, because getting it back from a busy thread takes far longer.
    FEW_DOCUMENTS = 16
    FEW_BATCH_BYTES = 8192
    FEW_BODY_BYTES = 32768


@cython.final
@cython.no_gc_clear
cdef class IndexWriter:
    """One write transaction: all of it is durable after `commit`, or nothing."""

    def __cinit__(self):
        self.ended = True
        self.numbers = {}
        self.analyzers = {}
        batch_init(&self.batch)

    def __dealloc__(self):
        trees_release(&self.trees)
        batch_release(&self.batch)

    def __enter__(self):
        return self

    def __exit__(self, kind, value, traceback):
        if kind is None:
            self.commit()
        else:
            self.abort()

    cdef int live(self) except -1:
        if self.ended:
            raise_plain(E_CLOSED, b"the writer has ended")
        return 0

    cdef int checked(self, int code) except -1:
        if code != OK:
            raise_txn(&self.txn.memory, code, self.txn.owner.directory)
        return 0

    cdef int flush(self) except -1:
        cdef int code
        if self.batch.count <= FEW_DOCUMENTS and batch_bytes(&self.batch) <= FEW_BATCH_BYTES:
            return self.checked(batch_flush(&self.batch, &self.trees, &self.counts))
        with nogil:
            code = batch_flush(&self.batch, &self.trees, &self.counts)
        return self.checked(code)

    def field(self, str name not None, *, bint exact=False, bint text=False, bint typed=False, analyzer=None):
        """The number of a field; it is made when there is none of that name."""
        cdef Py_ssize_t size
        cdef const char* name_text = PyUnicode_AsUTF8AndSize(name, &size)
        cdef uint8_t flags = (FIELD_EXACT if exact else 0) | (FIELD_TEXT if text else 0)
        cdef uint32_t number = 0
        self.live()
        if not 1 <= size <= FIELD_NAME_SIZE_MAX:
            raise ValueError(f"a field name must have 1 to {FIELD_NAME_SIZE_MAX} bytes")
        if name in self.numbers:
            number = self.numbers[name]
            if self.trees.fields.records[number].flags & FIELD_OPTIONS != flags:
                raise ValueError(f"the field {name!r} already exists with other options")
        else:
            if typed:
                flags |= FIELD_TYPED
            self.flush()           # a batch knows the fields that were there when it began
            self.checked(field_create(&self.trees, <const uint8_t*>name_text, <size_t>size, flags, &number))
            self.numbers[name] = number
        if analyzer is not None:
            self.analyzers[number] = analyzer
        return number

    @property
    def changed_bytes(self):
        self.live()
        return self.txn.owner.env.writer.touched_pages * PAGE_SIZE + batch_bytes(&self.batch)

    @property
    def size_before_bytes(self):
        self.live()
        return used_pages(&self.txn.owner.env.sealed) * PAGE_SIZE

    @property
    def rewritten_bytes(self):
        self.live()
        cdef const Env* env = self.txn.owner.env
        cdef int64_t added_pages = used_pages(&env.writer.allocation) - used_pages(&env.sealed)
        return (<int64_t>env.writer.touched_pages - max(0, added_pages)) * PAGE_SIZE

    def merge(self):
        self.live()
        self.flush()

    def fields(self):
        self.live()
        return fields_list(&self.trees)

    def put(self, str document_id not None, entries not None, stored=None):
        """Replace what the document has in the index."""
        cdef size_t before = self.batch.count
        cdef Py_ssize_t index = 0
        self.live()
        if stored is not None and len(stored) != len(entries):
            raise ValueError("as many stored values as entries")
        self.begin_document(document_id)
        try:
            for entry in entries:
                let_others_run(index)
                self.put_entry(entry, stored[index] if stored is not None else None)
                index += 1
        except BaseException:
            self.batch.count = before
            raise
        batch_document_end(&self.batch)
        if batch_bytes(&self.batch) > FLUSH_BYTES:
            self.flush()

    def put_object(self, str document_id not None, bytes row not None, fields not None, bytes stored):
        """Put a document with one entry, taken from the binary object `row`. `fields` lists (name as bytes, number).

        Returns False without a change if a field is a text field or holds an object or array. Use `put` then.
        """
        cdef const uint8_t* kept = <const uint8_t*>PyBytes_AS_STRING(stored) if stored is not None else NULL
        cdef BlittableValue root, value
        cdef FieldSink sink
        cdef Feed feed
        cdef bytes name
        cdef uint32_t number
        self.live()
        if blittable_root(<const uint8_t*>PyBytes_AS_STRING(row), <size_t>PyBytes_GET_SIZE(row), &root) != OK:
            raise ValueError("these bytes are not a document")
        for name, number in fields:
            if not 1 <= number <= self.trees.state.fields:
                raise ValueError(f"there is no field {number}")
            if self.trees.fields.records[number].flags & FIELD_TEXT:
                return False
            if blittable_get(&root, PyBytes_AS_STRING(name), <size_t>PyBytes_GET_SIZE(name), &value) == OK and (
                    value.type == BLITTABLE_OBJECT or value.type == BLITTABLE_ARRAY):
                return False
        memset(&feed, 0, sizeof(Feed))
        feed.batch = &self.batch
        feed.trees = &self.trees
        sink.context = &feed
        sink.emit = feed_emit
        sink.end_entry = NULL
        self.begin_document(document_id)
        for name, number in fields:
            if blittable_get(&root, PyBytes_AS_STRING(name), <size_t>PyBytes_GET_SIZE(name), &value) == OK:
                self.checked(value_emit(number, &value, &sink))
        self.checked(batch_entry(&self.batch, kept, <size_t>len(stored) if stored is not None else 0))
        batch_document_end(&self.batch)
        if batch_bytes(&self.batch) > FLUSH_BYTES:
            self.flush()
        return True

    cdef int begin_document(self, str document_id) except -1:
        cdef Py_ssize_t size
        cdef const char* id = PyUnicode_AsUTF8AndSize(document_id, &size)
        if not 1 <= size <= ID_SIZE_MAX:
            raise ValueError(f"a document id must have 1 to {ID_SIZE_MAX} bytes")
        return self.checked(batch_document(&self.batch, <const uint8_t*>id, <size_t>size))

    cdef int put_entry(self, object entry, object stored) except -1:
        cdef const uint8_t* data = NULL
        cdef uint32_t number
        for field, value in entry.items():
            number = field
            if not 1 <= number <= self.trees.state.fields:
                raise ValueError(f"there is no field {number}")
            if self.trees.fields.records[number].flags & FIELD_TEXT:
                put_text(self, number, value)
            else:
                put_value(self, number, value)
        if stored is not None:
            data = <const uint8_t*>PyBytes_AS_STRING(stored)
        return self.checked(batch_entry(&self.batch, data, len(stored) if stored is not None else 0))

    def delete(self, str document_id not None):
        """Remove a document from the index, and return whether it had any entries."""
        cdef uint64_t before
        self.live()
        self.flush()
        before = self.counts.deleted
        self.begin_document(document_id)
        batch_document_end(&self.batch)
        self.flush()
        return self.counts.deleted > before

    def entries_of(self, str document_id not None):
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef Py_ssize_t size
        cdef const char* id = PyUnicode_AsUTF8AndSize(document_id, &size)
        cdef IdList ids
        cdef size_t index
        cdef int code
        self.live()
        self.flush()
        if not 1 <= size <= ID_SIZE_MAX:
            return []
        ids_init(&ids)
        code = document_entries(&self.trees, key, identifier_key(<const uint8_t*>id, <size_t>size, key), &ids)
        found = [ids.ids[index] for index in range(ids.count)]
        ids_release(&ids)
        if code != E_NOT_FOUND:
            self.checked(code)
        return found

    def feed(self, DocumentSnapshot documents not None, str collection, uint64_t since_etag,
             FeedProgram program not None, *, uint64_t documents_max=DOCUMENTS_DEFAULT,
             uint64_t bytes_max=FEED_BYTES_DEFAULT, etags=None):
        """Put the documents of a collection (None: of all) with a higher etag, in etag order, natively."""
        cdef Feed feed
        self.live()
        if program.evaluate == NULL:
            raise ValueError("the program cannot be fed")
        memset(&feed, 0, sizeof(Feed))
        feed.evaluate = program.evaluate
        feed.state = program.state
        feed.bytes_max = bytes_max
        feed.chosen = chosen_of(etags, documents_max)
        try:
            feed_analyzers(self, &feed, program.declines)
            return feed_run(self, documents, collection, since_etag, documents_max, &feed)
        finally:
            free(feed.analyzers)
            free(feed.analyzer_states)
            free(feed.positions)

    def feed_tombstones(self, DocumentSnapshot documents not None, str collection, uint64_t since_etag, *,
                        uint64_t documents_max=DOCUMENTS_DEFAULT):
        """Delete the documents that tombstones with a higher etag name."""
        cdef Feed feed
        self.live()
        memset(&feed, 0, sizeof(Feed))
        feed.bytes_max = FEED_BYTES_DEFAULT
        return feed_run(self, documents, collection, since_etag, documents_max, &feed)

    def meta(self, str key not None):
        cdef int code = OK
        self.live()
        found = meta_read(&self.trees, meta_key(key), &code)
        self.checked(code)
        return found

    def set_meta(self, str key not None, bytes value):
        """Store a value under a key in the index. None removes the key."""
        cdef bytes encoded = meta_key(key)
        cdef int code
        self.live()
        if value is None:
            code = tree_delete(&self.trees.meta, PyBytes_AS_STRING(encoded), <size_t>PyBytes_GET_SIZE(encoded))
            self.checked(OK if code == E_NOT_FOUND else code)
            return
        if PyBytes_GET_SIZE(value) > META_VALUE_SIZE_MAX:
            raise ValueError("a value of meta has at most 64 MB")
        self.checked(tree_put(&self.trees.meta, PyBytes_AS_STRING(encoded), <size_t>PyBytes_GET_SIZE(encoded),
                              PyBytes_AS_STRING(value), <uint64_t>PyBytes_GET_SIZE(value), PUT_UPSERT))

    cdef int finish(self) except -1:
        """Write everything that is pending to the trees, and end the writer. On an error, abort the transaction."""
        try:
            self.flush()
            self.checked(trees_save(&self.trees))
            cache_note(self.columns, self.txn.memory.id,
                       self.counts.changed_ids if self.counts.changed <= CHANGED_IDS_MAX else NULL, self.counts.changed)
        except BaseException:
            self.abort()
            raise
        self.ended = True
        batch_release(&self.batch)
        return 0

    def commit(self):
        if self.ended:
            return
        self.finish()
        try:
            self.txn.commit()
        except CorruptError as error:
            raise CorruptError(f"{self.txn.owner.directory}/{error}", error.offset) from None

    def seal(self):
        """Commit without waiting, so that the next writer can begin. The PendingCommit reports when it is durable."""
        self.live()
        self.finish()
        return self.txn.seal()

    def publish(self):
        """Commit in memory only, and return the `txn_id` that new snapshots have."""
        self.live()
        self.finish()
        return self.txn.publish()

    def abort(self):
        """Undo everything. Ending twice does no harm."""
        self.ended = True
        batch_release(&self.batch)
        if self.txn is not None:
            self.txn.abort()


cdef inline int64_t used_pages(const Allocation* allocation) noexcept nogil:
    return <int64_t>(allocation.file_pages - allocation.free_pages)


cdef IndexWriter writer_open(WriteTxn txn, ColumnCache columns):
    cdef IndexWriter writer = IndexWriter.__new__(IndexWriter)
    cdef const uint8_t* name = NULL
    cdef size_t size = 0
    cdef uint32_t number
    cdef int code
    writer.txn, writer.columns = txn, columns
    writer.ended = False
    code = trees_open(&txn.memory, &writer.trees)
    if code != OK:
        try:
            raise_txn(&txn.memory, code, txn.owner.directory)
        finally:
            writer.abort()
    for number in range(1, writer.trees.state.fields + 1):
        writer.checked(field_name(&writer.trees, number, &name, &size))
        writer.numbers[PyUnicode_DecodeUTF8(<const char*>name, <Py_ssize_t>size, NULL)] = number
    return writer


cdef int put_value(IndexWriter writer, uint32_t field, object value) except -1:
    cdef uint8_t term[TERM_ROOM]
    cdef uint8_t flags = writer.trees.fields.records[field].flags
    cdef size_t size
    if isinstance(value, (list, tuple)):
        for item in value:
            put_value(writer, field, item)
        return 0
    size = bound_time(flags, value, term) or term_of_object(value, not flags & FIELD_EXACT, term, &writer.batch.scratch)
    return writer.checked(batch_term(&writer.batch, field, term, size))


cdef int put_text(IndexWriter writer, uint32_t field, object value) except -1:
    """Add values to a text field: (token, position) tuples as they are, strings through the analyzer, others whole."""
    cdef list tokens = []
    cdef uint32_t first = 0
    for item in value if isinstance(value, (list, tuple)) else (value,):
        if isinstance(item, tuple):
            tokens.append(item)
        elif isinstance(item, str):
            analyzer = writer.analyzers.get(field)
            if analyzer is None:
                raise ValueError(f"the text field {field} has no analyzer, and was given a string")
            for token, position in analyze_text(analyzer, item):
                tokens.append((token, first + <uint32_t>position))
            first = tokens[len(tokens) - 1][1] + TEXT_GAP if tokens else 0
        else:
            put_value(writer, field, item)
    for token, position in tokens:
        put_token(writer, field, token, position)
    return 0


cdef int put_token(IndexWriter writer, uint32_t field, str token, uint32_t position) except -1:
    cdef uint8_t term[TERM_ROOM]
    cdef Py_ssize_t size
    cdef const char* text = PyUnicode_AsUTF8AndSize(token, &size)
    cdef size_t term_bytes = term_string(<const uint8_t*>text, <size_t>size, False, term, &writer.batch.scratch)
    if term_bytes == 0:
        raise MemoryError()
    return writer.checked(batch_token(&writer.batch, field, term, term_bytes, position))


cdef int token_collect(void* context, const uint8_t* text, size_t size, uint32_t position) noexcept nogil:
    with gil:
        try:
            (<list>context).append((PyUnicode_DecodeUTF8(<const char*>text, <Py_ssize_t>size, "replace"), position))
        except BaseException:
            return E_NO_MEMORY
    return OK


def analyze_text(analyzer, str text not None):
    """(token, position) of a text, by a callable or a TextAnalyzer."""
    cdef TokenSink sink
    cdef TextAnalyzer native
    cdef list found
    cdef uint32_t next_position = 0
    cdef Py_ssize_t size
    cdef const char* data
    if not isinstance(analyzer, TextAnalyzer):
        return analyzer(text)
    native = analyzer
    found = []
    data = PyUnicode_AsUTF8AndSize(text, &size)
    sink.context = <void*>found
    sink.token = token_collect
    if native.analyze(native.state, <const uint8_t*>data, <size_t>size, 0, &sink, &next_position) != OK:
        raise MemoryError()
    return found


cdef int feed_analyzers(IndexWriter writer, Feed* feed, bint declines) except -1:
    """Analyzers by field for the native path; every text field needs one, unless the program declines."""
    cdef uint32_t count = writer.trees.fields.count
    cdef uint32_t number
    cdef bint needed = False
    for number in range(1, count):
        needed = needed or writer.trees.fields.records[number].flags & FIELD_TEXT != 0
    if not needed:
        return 0
    feed.analyzers = <AnalyzeFunction*>calloc(count, sizeof(AnalyzeFunction))
    feed.analyzer_states = <void**>calloc(count, sizeof(void*))
    feed.positions = <uint32_t*>calloc(count, sizeof(uint32_t))
    if feed.analyzers == NULL or feed.analyzer_states == NULL or feed.positions == NULL:
        raise MemoryError()
    for number in range(1, count):
        if not writer.trees.fields.records[number].flags & FIELD_TEXT:
            continue
        analyzer = writer.analyzers.get(number)
        if not isinstance(analyzer, TextAnalyzer):
            if declines:
                continue
            raise ValueError(f"the text field {number} has no TextAnalyzer, without which it cannot be fed")
        feed.analyzers[number] = (<TextAnalyzer>analyzer).analyze
        feed.analyzer_states[number] = (<TextAnalyzer>analyzer).state
    return 0


cdef Fed feed_run(IndexWriter writer, DocumentSnapshot documents, str collection, uint64_t since_etag,
                  uint64_t documents_max, Feed* feed):
    """Feed documents when there is a program, else tombstones."""
    cdef Snapshot view
    cdef uint64_t set_id = 0
    cdef uint8_t kind = ITEM_DOCUMENT if feed.evaluate != NULL else ITEM_TOMBSTONE
    cdef FlushCounts before
    cdef bint found = True
    cdef int code
    cdef Fed fed
    writer.flush()
    before = writer.counts
    feed.batch = &writer.batch
    feed.trees = &writer.trees
    feed.snapshot = &view
    feed.since = since_etag
    feed.last_etag = since_etag
    feed.documents_max = documents_max
    output_init(&feed.errors, 0)
    documents.enter()
    try:
        snapshot_view(&documents.snapshot, &view)
        code = feed_set(&view, collection, kind, &set_id, &found)
        if code == OK and found and feed_is_small(feed, set_id):
            code = feed_items(feed, set_id, kind)
        elif code == OK and found:
            with nogil:
                code = feed_items(feed, set_id, kind)
        if code != OK:
            batch_clear(&writer.batch)
            raise snapshot_exception(&view, code) if view.txn.error.code != OK else MemoryError("a batch is too large")
        size_bytes = batch_bytes(&writer.batch)
        writer.flush()
        fed = fed_of(feed.last_etag, feed.documents, writer.counts.entries - before.entries,
                     writer.counts.deleted - before.deleted, feed.more)
        fed.failed = feed.failed
        fed.declined = feed.declined
        fed.size_bytes = size_bytes
        fed.errors = feed_errors(&feed.errors)
    finally:
        output_release(&feed.errors)
        documents.leave()
    return fed


cdef bint feed_is_small(const Feed* feed, uint64_t set_id) noexcept:
    """Whether the feed has only a few small items before it. An error is left for the feed itself to find."""
    cdef RowScan scan
    cdef uint64_t size_bytes = 0
    cdef int _count
    if feed.chosen.etags != NULL:
        return False
    if scan_start(&scan, &feed.snapshot.tables.items, set_id, feed.since + 1, False) != OK:
        return True
    for _count in range(FEW_DOCUMENTS + 1):
        if scan_next(&scan) != OK or scan.row.size < sizeof(ItemHeader):
            return True
        size_bytes += (<const ItemHeader*>scan.row.data).body_size
        if size_bytes > FEW_BODY_BYTES:
            break
    return False


cdef int feed_set(Snapshot* view, str collection, uint8_t kind, uint64_t* set_id, bint* found) except? -1:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef uint32_t number = 0
    cdef Py_ssize_t size
    cdef const char* name
    cdef int code
    found[0] = True
    if collection is None:
        set_id[0] = tables_set(0, kind) if kind_traits(kind).listed else SET_ALL
        return OK
    name = PyUnicode_AsUTF8AndSize(collection, &size)
    found[0] = size <= ID_SIZE_MAX
    if not found[0]:
        return OK
    code = collection_find(&view.tables, key, identifier_key(<const uint8_t*>name, <size_t>size, key), &number)
    found[0] = code == OK
    set_id[0] = tables_set(number, kind)
    return OK if code == E_NOT_FOUND else code


cdef Fed fed_of(uint64_t last_etag, uint64_t documents, uint64_t entries, uint64_t deleted, bint more):
    cdef Fed fed = Fed.__new__(Fed)
    fed.last_etag = last_etag
    fed.documents = documents
    fed.entries = entries
    fed.deleted = deleted
    fed.more = more
    fed.errors = []
    return fed


cdef list feed_errors(const Output* errors):
    cdef list found = []
    cdef const uint8_t* here = errors.data
    cdef const uint8_t* end = errors.data + errors.size
    cdef size_t id_size, text_size
    while here != NULL and here < end:
        id_size = load16(here)
        text_size = load16(here + 2 + id_size)
        found.append((PyUnicode_DecodeUTF8(<const char*>here + 2, <Py_ssize_t>id_size, "replace"),
                      PyUnicode_DecodeUTF8(<const char*>here + 4 + id_size, <Py_ssize_t>text_size, "replace")))
        here += 4 + id_size + text_size
    return found


@cython.final
cdef class Fed:
    """The outcome of one call of `feed` or `feed_tombstones`."""

    def __repr__(self):
        return (f"Fed(last_etag={self.last_etag}, documents={self.documents}, entries={self.entries}, "
                f"deleted={self.deleted}, more={self.more}, failed={self.failed})")
