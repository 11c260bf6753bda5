"""The Python interface to the rows of a map-reduce index, within one write transaction of the index.

Rows arrive in one of two ways. `put` takes the rows that Python has mapped for one document. `feed` scans the
documents after an etag and maps them without the GIL, using a `RowProgram`. A document on which the map fails gets
no rows, and its error is kept for `take_errors`.

`reduce` then recomputes the groups that have changed, and yields those whose entries Python has to write.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.unicode cimport PyUnicode_AsUTF8AndSize, PyUnicode_DecodeUTF8
from libc.stdint cimport UINT64_MAX
from libc.stdlib cimport free
from libc.string cimport memcpy, memset, strlen

from pynori_core.base cimport (
    E_EXPRESSION, E_NOT_FOUND, E_NO_MEMORY, OK, ErrorDetail, output_append, output_init, output_release,
)
from pynori_core.documents cimport (
    ID_SIZE_MAX, ITEM_DOCUMENT, ITEM_TOMBSTONE, item_decode, kind_traits, snapshot_exception, snapshot_indexes,
    snapshot_view,
)
from pynori_core.index cimport INDEX_FORMAT, chosen_of, fed_of, feed_next, feed_set, raise_txn
from pynori_core.storage cimport TreeHeader
from pynori_core.trees cimport (
    Cursor, RowScan, Tree, Value, cursor_first, cursor_init, cursor_next, scan_start, tree_header,
)

cdef enum:
    ERRORS_MAX = 500               # kept of one feed
    FEED_DOCUMENTS_DEFAULT = 65536
    FEED_ROWS_MAX = 262144         # of one feed, which ends behind the document that reaches it


@cython.final
cdef class ReduceStore:
    """The rows and partial results of an index, within one of its writers."""

    def __cinit__(self, IndexWriter writer not None, *, bint only_counts=False):
        output_init(&self.state.bytes, 0)
        output_init(&self.state.spare, 0)
        writer.live()
        self.writer = writer
        self.state.only_counts = only_counts
        writer.checked(reduce_open(&writer.txn.memory, &self.state))
        if self.state.only_counts and not only_counts:
            raise ValueError("this index only counts its rows")
        if self.state.next_group:
            writer.trees.state.format = INDEX_FORMAT

    def __dealloc__(self):
        free(self.state.dirty)
        free(self.state.gathered)
        free(self.state.mapped)
        output_release(&self.state.bytes)
        output_release(&self.state.spare)

    def put(self, str document_id not None, rows not None):
        """Replace the (key, row) pairs that a document gives. Whether anything changed."""
        cdef bytes key, row
        self.writer.live()
        mapped_clear(&self.state)
        for key, row in rows:
            if not 1 <= PyBytes_GET_SIZE(key) <= REDUCE_KEY_SIZE_MAX or PyBytes_GET_SIZE(row) > REDUCE_ROW_SIZE_MAX:
                raise ValueError(f"a key must have 1 to {REDUCE_KEY_SIZE_MAX} bytes, a row up to {REDUCE_ROW_SIZE_MAX}")
            if self.state.mapped_count == REDUCE_ROWS_MAX:
                raise ValueError(f"a document can produce at most {REDUCE_ROWS_MAX} rows")
            output_append(&self.state.bytes, PyBytes_AS_STRING(key), <size_t>PyBytes_GET_SIZE(key))
            output_append(&self.state.bytes, PyBytes_AS_STRING(row), <size_t>PyBytes_GET_SIZE(row))
            self.writer.checked(mapped_push(&self.state, <size_t>PyBytes_GET_SIZE(key),
                                            <size_t>PyBytes_GET_SIZE(row)))
        return self.apply(document_id)

    cdef bint apply(self, str document_id) except *:
        cdef uint64_t emptied = 0
        cdef Py_ssize_t size
        cdef const char* id = PyUnicode_AsUTF8AndSize(document_id, &size)
        cdef bint changed = False
        if not 1 <= size <= ID_SIZE_MAX:
            raise ValueError(f"a document id must have 1 to {ID_SIZE_MAX} bytes")
        self.writer.checked(mapped_document(&self.state, <const uint8_t*>id, <size_t>size)
                            or mapped_apply(&self.state, &changed, &emptied))
        return changed

    def delete(self, str document_id not None):
        """Remove the rows of a document, and return whether it had any."""
        self.writer.live()
        mapped_clear(&self.state)
        return self.apply(document_id)

    def feed(self, DocumentSnapshot documents not None, str collection, uint64_t since_etag,
             RowProgram program not None, *, uint64_t documents_max=FEED_DOCUMENTS_DEFAULT, etags=None):
        """Map the documents after `since_etag` without the GIL. The arguments are those of `IndexWriter.feed`."""
        return self.walk(documents, collection, since_etag, program, documents_max, etags)

    def feed_tombstones(self, DocumentSnapshot documents not None, str collection, uint64_t since_etag, *,
                        uint64_t documents_max=FEED_DOCUMENTS_DEFAULT):
        return self.walk(documents, collection, since_etag, None, documents_max, None)

    cdef Fed walk(self, DocumentSnapshot documents, str collection, uint64_t since_etag, RowProgram program,
                  uint64_t documents_max, object etags):
        cdef Snapshot view
        cdef GroupFeed feed
        cdef bint found = True
        cdef int code
        cdef Fed fed
        self.writer.live()
        memset(&feed, 0, sizeof(GroupFeed))
        feed.state = &self.state
        feed.program = <void*>program
        feed.map = program.map if program is not None else NULL
        feed.kind = ITEM_DOCUMENT if program is not None else ITEM_TOMBSTONE
        feed.since = feed.last_etag = since_etag
        feed.documents_max = documents_max
        feed.chosen = chosen_of(etags, documents_max)
        documents.enter()
        try:
            snapshot_view(&documents.snapshot, &view)
            feed.snapshot = &view
            code = feed_set(&view, collection, feed.kind, &feed.set_id, &found)
            if code == OK and found:
                with nogil:
                    code = groups_walk(&feed)
            free(feed.values)
            if code != OK and view.txn.error.code != OK:
                raise snapshot_exception(&view, code)
            self.writer.checked(code)
        finally:
            documents.leave()
        fed = fed_of(feed.last_etag, feed.documents, feed.rows, feed.deleted, feed.more)
        fed.failed = feed.failed
        return fed

    def rows(self, bytes key not None):
        """All rows of a group, in the order in which they came."""
        cdef Results results = results_open(self.writer, &self.state)
        cdef uint8_t group[GROUP_SIZE]
        if key:
            self.writer.checked(group_of(&self.state, key, len(key), False, group))
            self.writer.checked(rows_collect(&results.reduction, group, 0, 0, UINT64_MAX))
        return rows_list(&results.reduction)

    def group_ids(self):
        """Yield the `entry_id` and the `id` of every group. The store must not change meanwhile."""
        cdef uint8_t text[2 * GROUP_SIZE]
        cdef ChangedGroup group
        cdef Cursor cursor
        cdef Value key
        self.writer.live()
        cursor_init(&cursor, &self.state.trees.groups)
        cdef int code = cursor_first(&cursor)
        while code == OK:
            if cursor.key_size != GROUP_SIZE:
                self.writer.checked(reduce_corrupt(&self.state, b"X12 violated: a group has no number"))
            memcpy(group.id, cursor.key, GROUP_SIZE)
            self.writer.checked(group_read(&self.state, group.id, &group.record, &key))
            entry_id = (<char*>text)[:entry_id_write(&self.state, &group, text)].decode("ascii")
            key_hash(key.data, key.size, text)
            yield entry_id, (<char*>text)[:GROUP_SIZE].hex()
            self.writer.live()
            code = cursor_next(&cursor)
        if code != E_NOT_FOUND:
            self.writer.checked(code)

    @property
    def group_count(self):
        return entries_of(self, &self.state.trees.groups)

    @property
    def row_count(self):
        return entries_of(self, &self.state.trees.rows)

    def reduce(self, function not None, fields=(), list entry_ids=None):
        """Reduce all groups that changed since this object was made or last reduced."""
        cdef Results results = results_open(self.writer, &self.state)
        if fields:
            results_fields(results, list(fields))
        results_reduce(results, function)
        self.reduced_count += results.reduction.count
        if entry_ids is not None:
            results_list_ids(results, entry_ids)
        while (group := results_next(results)) is not None:
            yield group


cdef object entries_of(ReduceStore store, Tree* tree):
    cdef const TreeHeader* header
    store.writer.live()
    header = tree_header(tree)
    if header == NULL:
        raise_txn(store.state.trees.txn, store.state.trees.txn.error.code, store.writer.txn.owner.directory)
    return header.entries


# ---- natively

cdef int groups_walk(GroupFeed* feed) noexcept nogil:
    cdef uint64_t emptied = 0
    cdef RowScan scan
    cdef Item item
    cdef bint changed = False
    cdef int code = scan_start(&scan, &feed.snapshot.tables.items, feed.set_id, feed.since + 1, False)
    mapped_clear(feed.state)
    while code == OK:
        code = feed_next(&scan, &feed.chosen, &feed.documents)
        if code == OK:
            code = item_decode(&feed.snapshot.txn, scan.row_id, &scan.row, &item)
        if code != OK:
            break
        if item.header.kind == feed.kind:
            if feed.documents >= feed.documents_max or feed.rows >= FEED_ROWS_MAX:
                feed.more = True
                break
            feed.documents += 1
            if kind_traits(feed.kind).indexed and snapshot_indexes(feed.snapshot, &item):
                code = feed.map(feed, &item)
                if code == E_EXPRESSION:
                    mapped_drop(feed.state)
                    feed.failed += 1
                    code = OK
            code = code or mapped_document(feed.state, item.id, item.header.id_size)
            if code == OK and mapped_is_full(feed.state):
                code = mapped_apply(feed.state, &changed, &emptied)
        feed.last_etag = item.etag
    if code == OK or code == E_NOT_FOUND:
        code = mapped_apply(feed.state, &changed, &emptied)
    feed.deleted = 0 if kind_traits(feed.kind).indexed else emptied
    return code


cdef class RowProgram:
    """The map of a map-reduce index, without the interpreter."""

    def __cinit__(self):
        self.errors = []

    def take_errors(self):
        """(document, action, message) of the documents that failed since the last call."""
        found, self.errors = self.errors, []
        return found


cdef int refuse(void* program, const Item* item, const char* action, const ErrorDetail* error) noexcept nogil:
    """Record the error of a document, and return the code that the `RowsFunction` should return."""
    with gil:
        try:
            if len((<RowProgram>program).errors) < ERRORS_MAX:
                (<RowProgram>program).errors.append((
                    PyUnicode_DecodeUTF8(<const char*>item.id, item.header.id_size, "replace"),
                    PyUnicode_DecodeUTF8(action, <Py_ssize_t>strlen(action), NULL),
                    PyUnicode_DecodeUTF8(error.text, <Py_ssize_t>strlen(error.text), "replace"),
                ))
        except BaseException:
            return E_NO_MEMORY
    return E_EXPRESSION
