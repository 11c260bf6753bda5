"""Counters as clients read them: `Counter.detail` of `pynori/documents/counters.py`, without the shares."""

from libc.stdint cimport INT64_MAX, INT64_MIN

from pynori_core.base cimport E_NOT_FOUND
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ID_SIZE_MAX, ITEM_COUNTER, CounterRow, DocumentSnapshot, ExtensionWalk, Snapshot, counter_decode,
    extension_find, extension_next, extension_walk, identifier_key, snapshot_exception, snapshot_view,
)

cdef extern from *:
    ctypedef long long Int128 "__int128"

cdef enum:
    COUNTER_NAME_BYTES_MAX = 512       # NAME_SIZE_BYTES_MAX


def write_counters(DocumentSnapshot documents not None, str id not None, names not None, Py_ssize_t count_max):
    """(the array of the named counters of a document, their number). Without names: all, but at most count_max + 1."""
    cdef bytes id_text = id.encode()
    cdef bytes name
    cdef Py_ssize_t count = 0
    cdef Snapshot view
    cdef Output output
    cdef int code = OK
    documents.enter()
    output_init(&output, 0)
    try:
        snapshot_view(&documents.snapshot, &view)
        output_byte(&output, c'[')
        for each in names:
            name = (<str?>each).encode()
            if count:
                output_byte(&output, c',')
            code = code or counter_find(&view, Span(id_text, len(id_text)), Span(name, len(name)), &output)
            count += 1
        if count == 0:
            code = counters_list(&view, Span(id_text, len(id_text)), count_max, &count, &output)
        if code != OK:
            raise snapshot_exception(&view, code)
        output_byte(&output, c']')
        return output_bytes(&output), count
    finally:
        output_release(&output)
        documents.leave()


cdef int counter_find(Snapshot* snapshot, Span id, Span name, Output* output) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef uint8_t name_key[ID_KEY_SIZE_MAX]
    cdef CounterRow row
    cdef Item item
    cdef int code = E_NOT_FOUND
    if id.size <= ID_SIZE_MAX and memchr(id.data, 0, id.size) == NULL and 0 < name.size <= COUNTER_NAME_BYTES_MAX:
        code = extension_find(&snapshot.tables, ITEM_COUNTER, key, identifier_key(id.data, id.size, key), name_key,
                              identifier_key(name.data, name.size, name_key), &item)
    if code == OK and counter_decode(item.body, item.body_size, &row):
        counter_write(output, id, name, &row)
    else:
        word_write(output, "null")
    return OK if code == E_NOT_FOUND else code


cdef int counters_list(Snapshot* snapshot, Span id, Py_ssize_t count_max, Py_ssize_t* count,
                       Output* output) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef ExtensionWalk walk
    cdef CounterRow row
    cdef int code
    if id.size > ID_SIZE_MAX or memchr(id.data, 0, id.size) != NULL:
        return OK
    extension_walk(&walk, &snapshot.tables, ITEM_COUNTER, key, identifier_key(id.data, id.size, key), key, 0)
    while count[0] <= count_max:
        code = extension_next(&walk)
        if code != OK:
            return OK if code == E_NOT_FOUND else code
        if counter_decode(walk.item.body, walk.item.body_size, &row):
            if count[0]:
                output_byte(output, c',')
            counter_write(output, id, Span(row.name, row.name_size), &row)
            count[0] += 1
    return OK


cdef void counter_write(Output* output, Span id, Span name, const CounterRow* row) noexcept nogil:
    cdef uint8_t digits[NUMBER_TEXT_MAX]
    cdef Int128 total = 0
    cdef size_t index
    for index in range(row.count):
        total += row.shares[index].value
    total = INT64_MAX if total > INT64_MAX else INT64_MIN if total < INT64_MIN else total
    field_write(output, '{"DocumentId":', id.data, id.size)
    field_write(output, ',"CounterName":', name.data, name.size)
    word_write(output, ',"TotalValue":')
    output_append(output, digits, put_integer(<int64_t>total, digits))
    word_write(output, ',"CounterValues":null}')
