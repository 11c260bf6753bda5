"""Writes the JSON of a query's result documents, without creating a Python object for any of them.

For each entry id, `write_documents` reads the document id from the index, finds the document in a snapshot, and appends
its JSON to one buffer. Documents that were deleted after indexing are skipped and counted. A short list is written with
the GIL held. If it contains a large document, the rest is written with the GIL released.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint64_t

from pynori_core.base cimport COPY_NOGIL_BYTES, E_NOT_FOUND, OK, Output, copied_bytes, output_append
from pynori_core.documents cimport (
    FORM_FULL, ID_KEY_SIZE_MAX, DocumentSnapshot, Item, Snapshot, identifier_key, item_write, snapshot_exception,
    snapshot_find, snapshot_view, store_keep_output, store_take_output,
)
from pynori_core.trees cimport Cursor, cursor_init

cdef enum:
    SHORT_RESULTS = 64             # writing this many is faster than releasing and retaking the GIL


cdef struct Writing:
    size_t start                   # position of the next entry
    size_t missing                 # number of entries whose document is gone
    size_t size_max                # writing stops after the result that reaches this many bytes
    const uint8_t* before          # each result
    size_t before_size
    const uint8_t* behind
    size_t behind_size
    bint keeps_lock                # the GIL is held; a large document clears this and ends documents_write
    int index_code                 # what went wrong in the index


def write_documents(IndexSnapshot index not None, DocumentSnapshot documents not None, ids not None, size_t start,
                    size_t size_max, bytes before not None, bytes behind not None):
    """Return the JSON of the entries' documents from position `start` on, each between `before` and `behind`.

    Writing stops after the result that reaches `size_max` bytes. Returns (JSON, the position to continue from, the
    number of entries without a document). Raises IndexError for a missing entry, and the usual errors for damage.
    """
    cdef const uint64_t* data = NULL
    cdef size_t count = 0
    cdef Snapshot view
    cdef View index_view
    cdef Output* output
    cdef Writing writing
    cdef int code = OK
    ids_of(ids, &data, &count)
    writing.start = start
    writing.missing = 0
    writing.size_max = size_max
    writing.before, writing.before_size = <const uint8_t*><const char*>before, <size_t>len(before)
    writing.behind, writing.behind_size = <const uint8_t*><const char*>behind, <size_t>len(behind)
    writing.index_code = OK
    documents.enter()
    try:
        output = store_take_output(documents.store)
        try:
            index.enter(&index_view)
            snapshot_view(&documents.snapshot, &view)
            writing.keeps_lock = count - start <= SHORT_RESULTS
            if writing.keeps_lock:
                code = documents_write(&index_view, &view, data, count, &writing, output)
            if not writing.keeps_lock:
                with nogil:
                    code = documents_write(&index_view, &view, data, count, &writing, output)
            if writing.index_code == E_NOT_FOUND:
                index.exit()
                raise IndexError(f"the index has no entry {data[writing.start]}")
            index.leave(&index_view, writing.index_code)
            if code != OK:
                raise snapshot_exception(&view, code)
            made = copied_bytes(output.data, output.size)
        finally:
            store_keep_output(documents.store, output)
    finally:
        documents.leave()
    return made, writing.start, writing.missing


cdef int documents_write(View* index, Snapshot* documents, const uint64_t* ids, size_t count, Writing* writing,
                         Output* output) noexcept nogil:
    """Append documents. Return any error of the document store; an error of the index goes into `writing`."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Cursor cursor
    cdef EntryView entry
    cdef Item item
    cdef int code
    cursor_init(&cursor, &index.trees.entries)
    while writing.start < count and output.size < writing.size_max:
        writing.index_code = entry_read(&index.trees, &cursor, ids[writing.start], &entry)
        if writing.index_code != OK:
            return OK
        code = snapshot_find(documents, key, identifier_key(entry.id, entry.id_size, key), &item)
        if code == OK and writing.keeps_lock and item.body_size >= COPY_NOGIL_BYTES:
            writing.keeps_lock = False
            return OK
        if code == OK:
            output_append(output, writing.before, writing.before_size)
            code = item_write(&documents.tables, &item, FORM_FULL, output, NULL, NULL)
            output_append(output, writing.behind, writing.behind_size)
            if code == OK:
                code = output.failure
        elif code == E_NOT_FOUND:
            writing.missing += 1
            code = OK
        if code != OK:
            return code
        writing.start += 1
    return OK
