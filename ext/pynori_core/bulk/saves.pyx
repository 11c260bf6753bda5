"""The fast path of a session's save: reads its JSON commands straight into one batch for the writer.

It handles puts, deletes, simple patches, increments of counters, and appends and increments of time series. Like the
reader in `commands.pyx`, it reports no errors: it stops before a command that it does not handle, and Python reads
that one.
"""

from libc.stdint cimport uint16_t

from pynori_core.base cimport load32
from pynori_core.documents cimport COMMAND_EXTEND, ITEM_SERIES, SERIES_APPEND, SERIES_INCREMENT, ExtensionOrder
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_FALSE, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING,
    BLITTABLE_TRUE, JSON_UNIQUE_NAMES, blittable_at, blittable_count, json_write,
)

from pynori_core.documents import pack_sent_entries

cdef enum:
    LOOPING_PATCHES_MAX = 32           # of one save; each may hold the writer for a millisecond
    CHANGE_BYTES_MAX = 65536           # of the JSON of one command that is neither put nor delete
    CHANGES_MAX = 1024                 # such commands in one save
    # Appends beyond these two bounds are left to the general path, which enforces the limits of pynori/limits.py.
    SERIES_NAME_BYTES_MAX = 256
    SERIES_VALUES_MAX = 32

cdef extern from "pynori_counters.h":
    enum:
        COUNTER_INCREMENT "PYN_COUNTER_INCREMENT"
    ctypedef struct CounterOperation "pyn_counter_operation":
        uint8_t action
        uint16_t name_size
        int64_t number

# The `Type` of an append and of an increment in `Save.changes`.
cdef bytes APPENDED = b"TimeSeries"
cdef bytes INCREMENTED = b"TimeSeriesWithIncrements"


@cython.final
cdef class Save:
    """The commands of one save. `steps_of` compiles a patch's source to ScriptSteps, or returns None."""

    cdef readonly Batch batch
    cdef readonly bint has_patches     # the batch has patches, which the writer may decline
    cdef object steps_of
    # For each command that is neither put nor delete, by position: its `Type`, or for counters (id, names).
    cdef dict changes
    cdef Py_ssize_t count              # of the commands that were read
    cdef Py_ssize_t looping_count      # of the patches among them whose scripts have loops

    def __cinit__(self, steps_of):
        self.batch = Batch.__new__(Batch)
        self.steps_of = steps_of
        self.changes = {}

    def read(self, bytes text not None, size_t start):
        """Read commands from `start` on, and return the offset at which it stopped, as `add_commands` does.

        Unlike that function, it keeps the GIL.
        """
        cdef CommandReader reader
        cdef const uint8_t* first = text
        cdef size_t size = len(text)
        if start >= size:
            return size
        self.batch.check_handed_over()
        builders_borrow(&reader.builders)
        reader.here = first + start
        reader.end = first + size
        output_expect(&self.batch.records, min(2 * size, <size_t>BATCH_BYTES_MAX))
        try:
            while not commands_read(&reader, self.batch) and change_read(self, &reader) and next_byte(&reader) == c',':
                pass
        finally:
            builders_return(&reader.builders)
        self.count = self.batch.count
        return reader.here - first

    def answer(self, list results not None):
        """Return the body of the response. `results` may end with that of a receipt, which is left out."""
        cdef dict last_results = {}
        cdef CommandResult result
        cdef Py_ssize_t index
        cdef Output output
        output_init(&output, 0)
        try:
            word_write(&output, '{"Results":[')
            for index in range(min(self.count, len(results))):
                result = results[index]
                if result is None:
                    raise TypeError("a result must be a CommandResult, got None")
                if index:
                    output_byte(&output, c',')
                change = self.changes.get(index) if self.changes else None
                if change is None:
                    result_write(&output, result.header())
                elif change is APPENDED or change is INCREMENTED:
                    appended_write(&output, result.header(), change)
                elif type(change) is bytes:
                    patched_write(&output, result.header(), change)
                else:
                    counted_write(&output, result.header(), change[0], change[1], results, last_results)
            word_write(&output, "]}")
            return output_bytes(&output)
        finally:
            output_release(&output)


# ---- reading

cdef bint change_read(Save save, CommandReader* reader) except -1:
    """Add the patch, counter or time series command after the bracket or comma at the reader, and move past it.

    Return False, without moving, if the fast path does not handle that command.
    """
    cdef Builder* builder = reader.builders.other
    cdef const uint8_t* text = reader.here + 1
    cdef BlittableValue command
    cdef CommandParts parts
    cdef Output body
    cdef size_t size = min(<size_t>(reader.end - text), <size_t>CHANGE_BYTES_MAX)
    cdef Span kind, id, expected
    if len(save.changes) == CHANGES_MAX \
            or json_parse(builder, text, size, JSON_PREFIX | JSON_UNIQUE_NAMES, &size, NULL) != OK:
        return False
    blittable_root(builder.data, builder.size, &command)
    if not (text_at(&command, "Type", &kind) and text_at(&command, "Id", &id)
            and text_at(&command, "ChangeVector", &expected)):
        return False
    memset(&parts, 0, sizeof(CommandParts))
    output_init(&body, 0)
    try:
        if spells(kind, "Counters", 8):
            change = counters_read(&command, &parts, &body)
        elif spells(kind, "TimeSeries", 10):
            parts.kind, parts.id, parts.id_size = COMMAND_EXTEND, id.data, id.size
            change = APPENDED if id.size and appends_read(&command, False, &body) else None
        elif spells(kind, "TimeSeriesWithIncrements", 24):
            parts.kind, parts.id, parts.id_size = COMMAND_EXTEND, id.data, id.size
            change = INCREMENTED if id.size and appends_read(&command, True, &body) else None
        else:
            parts.id, parts.id_size = id.data, id.size
            parts.expected, parts.expected_size = <const char*>expected.data, expected.size
            change = patch_read(save, &command, kind, &parts, &body)
        parts.body, parts.body_size = body.data, body.size
        if change is None or body.failure != OK or not batch_add(save.batch, &parts, NULL):
            return False
    finally:
        output_release(&body)
    save.changes[save.batch.count - 1] = change
    save.has_patches |= parts.kind == COMMAND_PATCH
    reader.here = text + size
    return True


cdef inline uint32_t type_at(const BlittableValue* owner, const char* name, BlittableValue* value) noexcept nogil:
    """Look up a property and return its type. A missing property counts as null."""
    return value.type if blittable_get(owner, name, strlen(name), value) == OK else BLITTABLE_NULL


cdef bint text_at(const BlittableValue* owner, const char* name, Span* text) noexcept nogil:
    """Read a string property, of which null gives NULL. Return False if it has another type."""
    cdef BlittableValue value
    cdef uint32_t found = type_at(owner, name, &value)
    text[0] = Span(NULL, 0)
    return found == BLITTABLE_NULL or (found == BLITTABLE_STRING
                                       and blittable_string(&value, &text.data, &text.size) == OK)


cdef bytes patch_read(Save save, const BlittableValue* command, Span kind, CommandParts* parts, Output* body):
    """Encode a simple patch into `parts` and `body`, and return its `Type`. Return None for any other command."""
    cdef BlittableValue patch, given
    cdef uint32_t found = type_at(command, "ReturnDocument", &given)
    cdef PatchOrder order
    cdef ScriptSteps steps
    cdef Span source
    if found not in (BLITTABLE_NULL, BLITTABLE_FALSE, BLITTABLE_TRUE):
        return None
    memset(&order, 0, sizeof(PatchOrder))
    order.apply, order.returns_document = patch_apply, found == BLITTABLE_TRUE
    parts.kind = COMMAND_PATCH
    if spells(kind, "JsonPatch", 9) and type_at(command, "JsonPatch", &patch) == BLITTABLE_OBJECT:
        if type_at(&patch, "Operations", &given) != BLITTABLE_ARRAY:
            return None
        output_append(body, &order, sizeof(PatchOrder))
        json_write(body, &given)
        return b"JsonPatch"
    if not spells(kind, "PATCH", 5) or type_at(command, "PatchIfMissing", &given) != BLITTABLE_NULL:
        return None
    if type_at(command, "Patch", &patch) != BLITTABLE_OBJECT or not text_at(&patch, "Script", &source):
        return None
    found = type_at(&patch, "Values", &given)
    if found not in (BLITTABLE_NULL, BLITTABLE_OBJECT) or source.size == 0:
        return None
    steps = save.steps_of(source.data[:source.size])
    if steps is None or (steps.has_loops and save.looping_count == LOOPING_PATCHES_MAX):
        return None
    save.looping_count += steps.has_loops
    order.step_count = <uint32_t>len(steps.texts)
    order.texts_size = <uint32_t>(len(steps.stored) - order.step_count * sizeof(StoredStep))
    output_append(body, &order, sizeof(PatchOrder))
    output_append(body, <const char*>steps.stored, len(steps.stored))
    if found == BLITTABLE_NULL:
        word_write(body, "{}")
    else:
        json_write(body, &given)
    return b"PATCH"


cdef tuple counters_read(const BlittableValue* command, CommandParts* parts, Output* body):
    """Encode increments of counters, and return the id and the names as sent. Return None for other operations."""
    cdef BlittableValue counters, operations, operation, delta
    cdef CounterOperation increment
    cdef ExtensionOrder order
    cdef list names = []
    cdef uint32_t index, found
    cdef Span id, kind, name
    if type_at(command, "Counters", &counters) != BLITTABLE_OBJECT or not text_at(&counters, "DocumentId", &id):
        return None
    if type_at(&counters, "Operations", &operations) != BLITTABLE_ARRAY or blittable_count(&operations) == 0:
        return None
    parts.kind, parts.id, parts.id_size = COMMAND_EXTEND, id.data, id.size
    order = ExtensionOrder(ITEM_COUNTER, blittable_count(&operations) == 1)
    output_append(body, &order, sizeof(ExtensionOrder))
    for index in range(blittable_count(&operations)):
        blittable_at(&operations, index, &operation)
        if not (text_at(&operation, "Type", &kind) and spells(kind, "Increment", 9)):
            return None
        if not text_at(&operation, "CounterName", &name) or not 0 < name.size <= COUNTER_NAME_BYTES_MAX:
            return None
        found = type_at(&operation, "Delta", &delta)
        if name.data[0] <= c' ' or found not in (BLITTABLE_NULL, BLITTABLE_INTEGER):
            return None
        increment.action = COUNTER_INCREMENT
        increment.name_size = <uint16_t>name.size
        increment.number = 1 if found == BLITTABLE_NULL else delta.integer
        output_append(body, &increment, sizeof(CounterOperation))
        output_append(body, name.data, name.size)
        names.append(name.data[:name.size])
    return (id.data[:id.size], names) if id.size else None


cdef bint appends_read(const BlittableValue* command, bint increments, Output* body) except -1:
    """Encode appends, or with `increments` those, as `SeriesChange` does.

    Return False unless the command has nothing else, its entries are in order, and its series is of the right kind.
    """
    cdef const char* entries_name = "Appends"
    cdef const char* other_name = "Increments"
    cdef ExtensionOrder order = ExtensionOrder(ITEM_SERIES, False)
    cdef BlittableValue series, appends
    cdef uint16_t name_size
    cdef uint32_t size
    cdef bytes entries
    cdef Span name
    if increments:
        entries_name, other_name = other_name, entries_name
    if type_at(command, "TimeSeries", &series) != BLITTABLE_OBJECT or not text_at(&series, "Name", &name):
        return False
    if not is_raw_series(name, increments) or type_at(&series, entries_name, &appends) != BLITTABLE_ARRAY:
        return False
    if <int>blittable_count(&series) != 2 + has_nothing_at(&series, "Deletes") + has_nothing_at(&series, other_name):
        return False
    json_write(body, &appends)
    entries = pack_sent_entries(output_bytes(body), SERIES_VALUES_MAX, 0, 0)
    if entries is None:
        return False
    body.size, name_size, size = 0, <uint16_t>name.size, <uint32_t>len(entries)
    output_append(body, &order, sizeof(ExtensionOrder))
    output_byte(body, True)            # the series may be created
    output_append(body, &name_size, sizeof(name_size))
    span_write(body, name)
    output_byte(body, SERIES_INCREMENT if increments else SERIES_APPEND)
    output_append(body, &size, sizeof(size))
    output_append(body, <const char*>entries, size)
    return True


cdef bint is_raw_series(Span name, bint is_incremental) noexcept nogil:
    """Whether the name is surely valid, is not that of a rollup, and is that of an incremental series or not."""
    cdef size_t index
    for index in range(name.size):
        if name.data[index] < c' ' or name.data[index] == c'@':
            return False
    if not (0 < name.size <= SERIES_NAME_BYTES_MAX and c' ' < name.data[0] < 0x7F):
        return False
    if name.size < 4 or name.data[3] != c':':
        return not is_incremental
    return is_incremental and name.data[0] in b"Ii" and name.data[1] in b"Nn" and name.data[2] in b"Cc"


cdef bint has_nothing_at(const BlittableValue* owner, const char* name) noexcept nogil:
    """Whether the property is there, as null or as an empty array."""
    cdef BlittableValue value
    return blittable_get(owner, name, strlen(name), &value) == OK and (
        value.type == BLITTABLE_NULL or (value.type == BLITTABLE_ARRAY and blittable_count(&value) == 0))


# ---- answering

cdef inline const VectorEntry* result_vector(const ResultHeader* header) noexcept nogil:
    return <const VectorEntry*>(<const uint8_t*>(header + 1) + header.id_size + header.collection_size)


cdef inline Span result_payload(const ResultHeader* header) noexcept nogil:
    cdef const uint8_t* start = <const uint8_t*>(result_vector(header) + header.vector_count)
    return Span(start, <const uint8_t*>header + header.size - start)


cdef void vector_write(Output* output, const char* before, const VectorEntry* entries, int count) noexcept nogil:
    cdef char text[VECTOR_TEXT_MAX]
    field_write(output, before, text, vector_format(entries, count, text))


cdef void patched_write(Output* output, const ResultHeader* header, const char* kind) noexcept nogil:
    cdef char time[TIMESTAMP_TEXT_SIZE]
    cdef Span document = result_payload(header)
    timestamp_format(header.last_modified, time)
    field_write(output, '{"Id":', header + 1, header.id_size)
    vector_write(output, ',"ChangeVector":', result_vector(header), header.vector_count)
    field_write(output, ',"LastModified":', time, TIMESTAMP_TEXT_SIZE)
    field_write(output, ',"Type":', kind, strlen(kind))
    word_write(output, ',"PatchStatus":"Patched"' if header.kind == COMMAND_PUT else ',"PatchStatus":"NotModified"')
    word_write(output, ',"Debug":null')
    if document.size:
        word_write(output, ',"ModifiedDocument":')
        span_write(output, document)
    output_byte(output, c'}')


cdef void appended_write(Output* output, const ResultHeader* header, const char* kind) noexcept nogil:
    field_write(output, '{"Id":', header + 1, header.id_size)
    if header.vector_count:
        vector_write(output, ',"ChangeVector":', result_vector(header), header.vector_count)
    else:
        word_write(output, ',"ChangeVector":null')
    field_write(output, ',"Type":', kind, strlen(kind))
    output_byte(output, c'}')


cdef int counted_write(Output* output, const ResultHeader* header, bytes id, list names, list results,
                       dict last_results) except -1:
    """Write the result of a counters command, as `ChangeCounters.answer` does.

    last_results: the cache of `last_result`, by the key of a document.
    """
    cdef Span payload = result_payload(header)
    cdef const uint8_t* here = payload.data + 1
    cdef bint changes_document = payload.size != 0 and payload.data[0] != 0
    cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
    cdef CounterRow row = CounterRow(NULL, 0, NULL, 0)
    cdef const ResultHeader* last
    cdef size_t index
    cdef bytes name
    field_write(output, '{"Id":', <const char*>id, len(id))
    word_write(output, ',"Type":"Counters","CountersDetail":{"Counters":[')
    for name in names:
        if here + 4 > payload.data + payload.size or not counter_decode(here + 4, load32(here), &row):
            raise ValueError("these are not the results of this save")
        if here != payload.data + 1:
            output_byte(output, c',')
        counter_write(output, Span(id, len(id)), Span(name, len(name)), &row)
        here += 4 + load32(here)
    if changes_document:
        last = last_result(Span(id, len(id)), results, last_results)
        vector_write(output, ']},"ChangeVector":', result_vector(header), header.vector_count)
        vector_write(output, ',"DocumentChangeVector":', result_vector(last), last.vector_count)
    else:
        row.count = min(row.count, <size_t>VECTOR_ENTRIES_MAX)
        for index in range(row.count):
            entries[index] = row.shares[index].made
        vector_write(output, ']},"ChangeVector":', entries, <int>row.count)
        word_write(output, ',"DocumentChangeVector":null')
    output_byte(output, c'}')
    return 0


cdef const ResultHeader* last_result(Span id, list results, dict last_results) except NULL:
    """Return the last result with a change vector for a document, which is its vector when the batch ends."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef const ResultHeader* header
    cdef CommandResult result
    for result in results if not last_results else ():
        header = result.header()
        if header.vector_count:
            last_results[key[:identifier_key(<const uint8_t*>(header + 1), header.id_size, key)]] = result
    return (<CommandResult?>last_results[key[:identifier_key(id.data, id.size, key)]]).header()
