"""Indexes documents without the GIL: scans a snapshot in etag order, and adds their entries to a batch.

This process is called a *feed*. A FeedProgram evaluates one document and passes each field value to a *sink*, a pair of
callbacks. The sink here converts values to terms, and splits the strings of text fields into tokens with a
TextAnalyzer. paths.pyx and program.pyx provide the programs.

If a program fails on a document, the document gets no entries, the error is recorded, and the feed continues. E_BUSY is
not an error: it *declines* a document that native code cannot handle. The feed then stops before that document and
leaves it to Python.
"""

from cpython.memoryview cimport PyMemoryView_GET_BUFFER
from libc.stdint cimport uint16_t
from libc.string cimport memset

from pynori_core.base cimport (
    E_BUSY, E_CORRUPT, E_INVALID, E_NOT_FOUND, E_NO_MEMORY, OK, error_set, output_append, output_init, output_release,
)
from pynori_core.documents cimport item_decode, kind_traits, snapshot_indexes
from pynori_core.encoding cimport FIELD_OBJECT, FIELD_STRING, blittable_root, json_write
from pynori_core.expressions cimport set_blittable
from pynori_core.trees cimport RowScan, scan_next, scan_start

cdef enum:
    ERROR_TEXT_SIZE_MAX = 240


cdef class FeedProgram:
    """The base class of programs that turn a document into index entries without the GIL."""


cdef class TextAnalyzer:
    """The base class of analyzers that split strings into tokens without the GIL."""


# ---- the sink

cdef int value_emit(uint32_t field, const BlittableValue* value, const FieldSink* sink) noexcept nogil:
    cdef FieldValue out
    set_blittable(&out, value)
    return sink.emit(sink.context, field, &out)


cdef int feed_token(void* context, const uint8_t* text, size_t size, uint32_t position) noexcept nogil:
    cdef TokenContext* token = <TokenContext*>context
    cdef uint8_t term[TERM_ROOM]
    cdef size_t term_bytes = term_string(text, size, False, term, &token.feed.batch.scratch)
    if term_bytes == 0:
        return E_NO_MEMORY
    return batch_token(token.feed.batch, token.field, term, term_bytes, position)


cdef struct TokenContext:
    Feed* feed
    uint32_t field


cdef int feed_emit(void* context, uint32_t field, const FieldValue* value) noexcept nogil:
    cdef Feed* feed = <Feed*>context
    cdef uint8_t term[TERM_ROOM]
    cdef TokenContext token
    cdef TokenSink sink
    cdef uint8_t flags
    cdef size_t size
    cdef int code
    if field == 0 or field >= feed.trees.fields.count:
        return E_INVALID
    flags = feed.trees.fields.records[field].flags
    if flags & FIELD_TEXT and value.kind == FIELD_OBJECT:
        return feed_object(feed, field, value)
    if flags & FIELD_TEXT and value.kind == FIELD_STRING:
        if feed.analyzers[field] == NULL:
            return E_BUSY
        token.feed = feed
        token.field = field
        sink.context = &token
        sink.token = feed_token
        code = feed.analyzers[field](feed.analyzer_states[field], value.text, value.size, feed.positions[field],
                                     &sink, &feed.positions[field])
        feed.positions[field] += TEXT_GAP
        return code
    size = term_time(value.text, value.size, term) if value.kind == FIELD_STRING and flags_times(flags) else 0
    if size == 0:
        size = term_of_value(value, not flags & FIELD_EXACT, term, &feed.batch.scratch)
    if size == 0:
        return OK                  # missing, or an array within arrays that is not taken apart
    return batch_term(feed.batch, field, term, size)


cdef int feed_object(Feed* feed, uint32_t field, const FieldValue* value) noexcept nogil:
    """Index an object in a text field by tokenizing its JSON."""
    cdef FieldValue text = value[0]
    cdef Output json
    cdef int code
    output_init(&json, 0)
    json_write(&json, &value.blittable)
    text.kind, text.text, text.size = FIELD_STRING, json.data, json.size
    code = json.failure if json.failure != OK else feed_emit(feed, field, &text)
    output_release(&json)
    return code


cdef int feed_end_entry(void* context) noexcept nogil:
    return feed_entry(<Feed*>context, NULL, 0)


cdef int feed_entry(Feed* feed, const uint8_t* stored, size_t stored_size) noexcept nogil:
    if feed.positions != NULL:
        memset(feed.positions, 0, feed.trees.fields.count * sizeof(uint32_t))
    return batch_entry(feed.batch, stored, stored_size)


# ---- walking

cdef void error_keep(Feed* feed, const Item* item, const ErrorDetail* error) noexcept nogil:
    cdef uint16_t size
    feed.failed += 1
    if feed.errors_kept == FEED_ERRORS_MAX:
        return
    feed.errors_kept += 1
    size = item.header.id_size
    output_append(&feed.errors, &size, 2)
    output_append(&feed.errors, item.id, size)
    size = 0
    while size < ERROR_TEXT_SIZE_MAX and error.text[size]:
        size += 1
    output_append(&feed.errors, &size, 2)
    output_append(&feed.errors, error.text, size)


cdef int feed_one(Feed* feed, const Item* item) noexcept nogil:
    cdef FeedDocument document
    cdef FieldSink sink
    cdef ErrorDetail error
    cdef int code
    document.snapshot = feed.snapshot
    document.item = item
    code = batch_document(feed.batch, item.id, item.header.id_size)
    if code != OK:
        return code
    if blittable_root(item.body, item.body_size, &document.root) != OK:
        error_set(&feed.snapshot.txn.error, E_CORRUPT, b"the document with etag %llu is malformed",
                  <unsigned long long>item.etag)
        return E_CORRUPT
    sink.context = feed
    sink.emit = feed_emit
    sink.end_entry = feed_end_entry
    error.code = OK
    error.text[0] = 0
    code = feed.evaluate(feed.state, &document, &sink, &error)
    if code == OK:
        batch_document_end(feed.batch)
        return OK
    if code == E_NO_MEMORY:
        return code
    batch_document_drop(feed.batch)
    if code == E_BUSY:
        feed.batch.count -= 1
        return code
    error_keep(feed, item, &error)
    return OK


cdef Chosen chosen_of(object etags, uint64_t count_max) except *:
    if etags is None:
        return Chosen(NULL, 0)
    if type(etags) is not memoryview or etags.format != "Q" or not etags.c_contiguous or len(etags) == 0:
        raise ValueError("etags must be a memoryview of format 'Q' that is not empty")
    return Chosen(<const uint64_t*>PyMemoryView_GET_BUFFER(etags).buf, min(<uint64_t>len(etags), count_max))


# Advance to the next row, or to the next of the chosen etags. Chosen rows that are gone are counted and skipped.
cdef int feed_next(RowScan* scan, const Chosen* chosen, uint64_t* documents) noexcept nogil:
    cdef int code
    if chosen.etags == NULL:
        return scan_next(scan)
    while documents[0] < chosen.count:
        code = scan_start(scan, scan.table, scan.set_id, chosen.etags[documents[0]], False) or scan_next(scan)
        if code != E_NOT_FOUND and (code != OK or scan.row_id == chosen.etags[documents[0]]):
            return code
        documents[0] += 1
    return E_NOT_FOUND


cdef int feed_items(Feed* feed, uint64_t set_id, uint8_t kind) noexcept nogil:
    cdef RowScan scan
    cdef Item item
    cdef int code = scan_start(&scan, &feed.snapshot.tables.items, set_id, feed.since + 1, False)
    feed.last_etag = feed.since
    while code == OK:
        code = feed_next(&scan, &feed.chosen, &feed.documents)
        if code == OK:
            code = item_decode(&feed.snapshot.txn, scan.row_id, &scan.row, &item)
        if code != OK:
            break
        if item.header.kind == kind:
            if feed.documents >= feed.documents_max or batch_bytes(feed.batch) >= feed.bytes_max:
                feed.more = True
                break
            if kind_traits(kind).indexed and snapshot_indexes(feed.snapshot, &item):
                code = feed_one(feed, &item)
            else:
                code = batch_document(feed.batch, item.id, item.header.id_size)
            if code == E_BUSY:
                feed.more = feed.declined = True
                return OK
            feed.documents += 1
        feed.last_etag = item.etag
    return OK if code == E_NOT_FOUND else code
