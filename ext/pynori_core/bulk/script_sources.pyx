"""The values of a simple script that come from outside its document: the time, and the documents that it loads.

There are two kinds of load. A query's script reads documents of its snapshot in place (`snapshot_document`). A patch
in the writer reads the writer's tables, and gets a copy as JSON (`document_load`). Any unusual case gives the run
up; see script_values.pyx.
"""

from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memchr, memcpy

from pynori_core.base cimport E_NOT_FOUND, OK, Output, output_init, output_release
from pynori_core.documents cimport (
    FORM_FULL, ID_KEY_SIZE_MAX, ID_SIZE_MAX, INDEX_ID, ITEM_DOCUMENT, TIMESTAMP_TEXT_SIZE, Cover, Item, entry_row,
    identifier_key, is_foreign, item_keep, item_write, snapshot_find, timestamp_format, timestamp_now,
)
from pynori_core.trees cimport IndexEntry, Value as RowValue, table_find

cdef enum:
    TICKS_PER_MS = 10000
    ISO_TEXT_SIZE = 24             # of `toISOString()`, which has three digits of a second
    LOADED_BYTES_MAX = 65536       # of a stored document
    READ_IN_PLACE_BYTES_MAX = 1048576  # of one that a query loads, which is written as JSON only if it is a result
    LOAD_WORK = 64                 # what a query's load adds to `Run.work`

cdef uint64_t UNIX_EPOCH_TICKS = 621355968000000000


cdef Value time_now(Run* run, Span form) noexcept nogil:
    """Return the time as a `Date`, as its "toISOString", or as its "getTime"."""
    cdef uint64_t ticks = timestamp_now() // TICKS_PER_MS * TICKS_PER_MS
    cdef uint8_t* text
    if spells(form, "getTime", 7):
        return scalar(NUMBER, (ticks - UNIX_EPOCH_TICKS) // TICKS_PER_MS)
    text = <uint8_t*>take(run, TIMESTAMP_TEXT_SIZE)
    if text == NULL:
        return give_up(run)
    timestamp_format(ticks, <char*>text)
    if spells(form, "toISOString", 11):
        text[ISO_TEXT_SIZE - 1] = c'Z'
        return string(text, ISO_TEXT_SIZE)
    return Value(STRING, 1, Span(text, TIMESTAMP_TEXT_SIZE), NULL)


cdef inline bint is_date(Value value) noexcept nogil:
    """A Date can only be stored, which writes its JSON. Any other use needs the script engine."""
    return value.kind == STRING and value.number != 0


cdef inline bint is_plain_id(Value id) noexcept nogil:
    return id.kind == STRING and 0 < id.text.size <= ID_SIZE_MAX and memchr(id.text.data, c'\\', id.text.size) == NULL


cdef Value snapshot_document(Run* run, Value id) noexcept nogil:
    """Return a new object for the document with an id in a query's snapshot, or null if there is none."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Item* item
    cdef int code
    if id.kind <= NULL_VALUE or (id.kind == STRING and id.text.size == 0):
        return scalar(NULL_VALUE, 0)
    item = <Item*>take(run, sizeof(Item))
    run.work += LOAD_WORK
    if run.documents == NULL or not is_plain_id(id) or not may_go_on(run):
        return give_up(run)
    code = snapshot_find(run.documents, key, identifier_key(id.text.data, id.text.size, key), item)
    if code == E_NOT_FOUND:
        return scalar(NULL_VALUE, 0)
    if code != OK or item.body_size > READ_IN_PLACE_BYTES_MAX or not item_keep(item, &run.arena):
        return give_up(run)
    return stored_root(run, item)


cdef Value shared_snapshot_document(Run* run, Value id) noexcept nogil:
    """As `snapshot_document`, but a second load of an id gives the same object, as `load()` does."""
    cdef Member* earlier = member_find(&run.loaded, id.text) if id.kind == STRING else NULL
    cdef Value document
    run.work += run.loaded.count
    if earlier != NULL:
        return earlier.value
    document = snapshot_document(run, id)
    if document.kind == OBJECT:
        member_keep(run, &run.loaded, id.text, document)
    return document


cdef Value document_load(Run* run, Value id) noexcept nogil:
    """Return the document with an id, or null if there has never been one."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t key_size
    cdef IndexEntry entry
    cdef RowValue row
    cdef Item item
    cdef int code
    if run.tables == NULL:
        return give_up(run)
    if id.kind <= NULL_VALUE:
        return scalar(NULL_VALUE, 0)
    if not is_plain_id(id):
        return give_up(run)
    key_size = identifier_key(id.text.data, id.text.size, key)
    code = table_find(&run.tables.items, INDEX_ID, key, key_size, &entry)
    if code == E_NOT_FOUND and not is_foreign(run.tables.buckets, key, key_size):
        return scalar(NULL_VALUE, 0)
    if code != OK or (<Cover*>entry.cover).kind != ITEM_DOCUMENT or entry_row(run.tables, &entry, &row, &item) != OK:
        return give_up(run)
    if item.body_size > LOADED_BYTES_MAX or not load_note(run, item.etag):
        return give_up(run)
    return document_value(run, &item)


cdef bint load_note(Run* run, uint64_t etag) noexcept nogil:
    """Return whether a document may be loaded. A second load would have to give the same object, with its changes."""
    cdef size_t index
    if run.loaded_count == LOADS_MAX:
        return False
    for index in range(run.loaded_count):
        if run.loaded_etags[index] == etag:
            return False
    run.loaded_etags[run.loaded_count] = etag
    run.loaded_count += 1
    return True


cdef Value document_value(Run* run, const Item* item) noexcept nogil:
    cdef Output json
    cdef Span text = Span(NULL, 0)
    output_init(&json, 4 * LOADED_BYTES_MAX)
    if item_write(run.tables, item, FORM_FULL, &json, NULL, NULL) == OK and is_plain_json(Span(json.data, json.size)):
        text = Span(<const uint8_t*>take(run, json.size), json.size)
    if text.data != NULL:
        memcpy(<uint8_t*>text.data, json.data, json.size)
    output_release(&json)
    return give_up(run) if text.data == NULL else value_of(run, text)
