"""Writes counters as JSON for clients, in the form of `Counter.detail` in `pynori/documents/counters.py`.

A counter is stored as several *shares*, and its value is their sum, clamped to 64 bits. Only that total is written
here, and `CounterValues`, which would list the shares, is null.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN

from pynori_core.base cimport E_NOT_FOUND, load32
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ID_SIZE_MAX, ITEM_COUNTER, CounterRow, DocumentSnapshot, ExtensionWalk, Snapshot, counter_decode,
    extension_find, extension_next, extension_walk, identifier_key, snapshot_exception, snapshot_view,
)

cdef extern from *:
    ctypedef long long Int128 "__int128"

cdef enum:
    COUNTER_NAME_BYTES_MAX = 512       # NAME_SIZE_BYTES_MAX


def write_counters(DocumentSnapshot documents not None, str id not None, names not None, Py_ssize_t count_max):
    """Return a JSON array of the named counters, and their number. No names mean all, up to count_max + 1."""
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


def write_returned_counters(bytes payload not None, str id not None, list names not None):
    """Write the counters that a command has returned, with commas between them, and null for a missing one.

    names: one for each operation that returns something. None stands for all counters of the document. The command
    has no operation for an empty name, whose counter is missing.
    """
    cdef bytes id_text = id.encode()
    cdef bytes name
    cdef Span owner = Span(id_text, len(id_text))
    cdef Span rest = Span(payload, len(payload))
    cdef CounterRow row
    cdef Output output
    if rest.size:                      # The first byte says whether the document's list of names has changed.
        rest = Span(rest.data + 1, rest.size - 1)
    output_init(&output, 0)
    try:
        for wanted in names:
            if wanted is None:
                while returned_take(&rest, &row):
                    list_separate(&output)
                    counter_write(&output, owner, Span(row.name, row.name_size), &row)
                continue
            name = (<str?>wanted).encode()
            list_separate(&output)
            if name and returned_take(&rest, &row):
                counter_write(&output, owner, Span(name, len(name)), &row)
            else:
                word_write(&output, "null")
        return output_bytes(&output)
    finally:
        output_release(&output)


cdef bint returned_take(Span* rest, CounterRow* row) except -1:
    """Move past the next counter of a command's result, which is a size and a body. Return whether it exists."""
    cdef const uint8_t* body = rest.data + 4
    cdef size_t size
    if rest.size < 4 or load32(rest.data) > rest.size - 4:
        raise ValueError("the result of a command has fewer counters than its operations return")
    size = load32(rest.data)
    rest[0] = Span(body + size, rest.size - 4 - size)
    return counter_decode(body, size, row)


cdef inline void list_separate(Output* output) noexcept nogil:
    if output.size:
        output_byte(output, c',')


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
