"""Refuses a batch that gives a document the unique value of another one, its *owner*.

The description of a refusal is too long for an ErrorDetail, so it takes the place of the batch's results, as JSON.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport (
    E_BUSY, E_INVALID, E_NOT_FOUND, OK, Output, error_set, output_append, output_byte, output_clear,
)
from pynori_core.documents cimport INDEX_ID, ITEM_DOCUMENT, CommandFailure, DocumentTables, Item, Text, item_decode
from pynori_core.encoding cimport (
    BLITTABLE_NULL, BlittableValue, blittable_count, blittable_string, json_write, json_write_string,
)
from pynori_core.trees cimport Cursor, IndexEntry, Value, cursor_init, cursor_next, cursor_seek, table_find, tree_get64
from pynori_core.values cimport (
    Entry, IndexedVersion, IndexRecord, entries_read, entry_document, entry_key, stay_within, value_key_size,
)

cdef enum:
    REFUSAL_UNIQUE = 14                # ErrorDetail.offset of an E_INVALID; `refusal_name` lists all refusals
    REFUSAL_AFTER_TAKING = 17          # of the note that ends a trial, if its batch would take a unique value
    REFUSAL_OUTDATED = 18              # The rule, the owner or the order that a batch expects is gone.
    REFUSAL_UNBUILT = 19               # of an E_BUSY

cdef struct Owners:                    # the other documents that have a value
    int live_count                     # up to two
    Item live                          # the first of them


cdef int document_find(DocumentTables* tables, const uint8_t* key, size_t key_size, Item* item) noexcept nogil:
    """Return E_NOT_FOUND unless the key belongs to a document."""
    cdef IndexEntry entry
    cdef Value row
    cdef int code = table_find(&tables.items, INDEX_ID, key, key_size, &entry)
    code = code or tree_get64(&tables.items.rows, entry.row_id, &row)
    code = code or item_decode(tables.items.txn, entry.row_id, &row, item)
    return E_NOT_FOUND if code == OK and item.header.kind != ITEM_DOCUMENT else code


cdef int value_key_read(Writer* writer, const BlittableValue* rule, uint32_t collection, Text body,
                        Text* key) noexcept nogil:
    """Find the beginning of all entries that have the value of a document. E_NOT_FOUND: the rule has no index."""
    cdef ValueState* values = &writer.values
    cdef const IndexRecord* index
    cdef const Entry* entry
    cdef Text no_id = Text(body.data, 0)
    cdef size_t offset = 0
    cdef int code = records_load(writer, collection) if collection else E_NOT_FOUND
    while code == OK and offset < values.records.size:
        index = <const IndexRecord*>(values.records.data + offset)
        offset += index.size
        if index.rule_id == rule_id_of(rule):
            code = entries_read(&values.new_entries, index, IndexedVersion(body, no_id, 0), no_id, &values.work)
            entry = <const Entry*>values.new_entries.data
            if code == OK:
                key[0] = Text(entry_key(entry), value_key_size(entry.key_size, 0))
            return code
    return code or E_NOT_FOUND


cdef int owners_find(Writer* writer, const BlittableValue* rule, uint32_t collection, Text body, uint64_t taker_etag,
                     Owners* owners) noexcept nogil:
    """Find the owners of `writer.unique.value`, other than the document that takes it."""
    cdef Text key
    owners.live_count = 0
    cdef int code = value_key_read(writer, rule, collection, body, &key)
    code = code or owners_seek(writer, rule, key, taker_etag, owners)
    return OK if code == E_NOT_FOUND else code


cdef int owners_seek(Writer* writer, const BlittableValue* rule, Text key, uint64_t taker_etag,
                     Owners* owners) noexcept nogil:
    """Do the same among the entries that begin with a key."""
    cdef Cursor cursor
    cdef Item item
    owners.live_count = 0
    cursor_init(&cursor, &writer.values.tree)
    cdef int code = stay_within(cursor_seek(&cursor, key.data, key.size), &cursor, key.data, key.size)
    while code == OK and owners.live_count < 2:
        code = entry_document(&writer.tables, &cursor, &item)
        if code == OK and item.etag != taker_etag:
            code = owner_count(writer, rule, &item, owners)
        code = code or stay_within(cursor_next(&cursor), &cursor, key.data, key.size)
    return OK if code == E_NOT_FOUND else code


cdef int owner_count(Writer* writer, const BlittableValue* rule, const Item* item, Owners* owners) noexcept nogil:
    """Add a document to the owners if it really has the value."""
    cdef BlittableValue document = root_of(item.body, item.body_size)
    cdef Output* value = &writer.unique.other_value
    if unique_value_read(rule, &document, value) != HOLDS_VALUE or not are_same_bytes(value, &writer.unique.value):
        return value.failure
    if owners.live_count == 0:
        owners.live = item[0]
    owners.live_count += 1
    return OK


cdef int suspect_read(Writer* writer, const Suspect* suspect, const BlittableValue* rule, Item* item, Output* results,
                      CommandFailure* failure) noexcept nogil:
    """Read the last version that the batch has given a document, and its `writer.unique.value`, or else E_NOT_FOUND."""
    cdef int code = document_find(&writer.tables, <const uint8_t*>(suspect + 1), suspect.key_size, item)
    if code != OK or item.header.collection != suspect.collection:
        return code or E_NOT_FOUND
    cdef BlittableValue document = root_of(item.body, item.body_size)
    cdef Holding holding = unique_value_read(rule, &document, &writer.unique.value)
    if holding == HOLDS_NOTHING:
        return writer.unique.value.failure or E_NOT_FOUND
    if holding == HOLDS_CONTAINER:
        return unique_refuse(rule, &document, NULL, results, failure)
    if is_set_aside(writer, rule_id_of(rule)):
        return refuse_unbuilt(writer, rule, failure)
    return writer.unique.value.failure


cdef int suspect_check(Writer* writer, const Suspect* suspect, const BlittableValue* rule, Output* results,
                       CommandFailure* failure) noexcept nogil:
    """Examine a suspect in a database without shards."""
    cdef BlittableValue document
    cdef Owners owners
    cdef Item item
    cdef int code = suspect_read(writer, suspect, rule, &item, results, failure)
    code = code or owners_find(writer, rule, suspect.collection, Text(item.body, item.body_size), item.etag, &owners)
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    if owners.live_count == 0:
        return refuse_suspended(rule, failure) if is_suspended(rule) else OK
    document = root_of(item.body, item.body_size)
    return unique_refuse(rule, &document, &owners, results, failure)


cdef int refuse_unbuilt(Writer* writer, const BlittableValue* rule, CommandFailure* failure) noexcept nogil:
    cdef BlittableValue name = member_of(rule, b"Name")
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    blittable_string(&name, &text, &size)
    error_set(&failure.detail, E_BUSY, b"the rule '%.*s' takes no new values until it can be built or is deleted: %s",
              shown_size(text, size), text, writer.unique.aside_cause.text)
    failure.detail.offset = REFUSAL_UNBUILT
    unique_retry_if_due(writer)
    return E_BUSY


cdef int refuse_suspended(const BlittableValue* rule, CommandFailure* failure) noexcept nogil:
    cdef BlittableValue name = member_of(rule, b"Name")
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    blittable_string(&name, &text, &size)
    if member_of(rule, b"IsConverting").type == BLITTABLE_TRUE:
        error_set(&failure.detail, E_BUSY, b"the rule '%.*s' takes no new values until the database is converted to "
                  b"strong. To see what that waits for, run: pynori database consistency NAME", shown_size(text, size),
                  text)
        return E_BUSY
    error_set(&failure.detail, E_INVALID, b"the rule '%.*s' takes no new values while the database is multi-master. "
              b"Run: pynori database consistency NAME strong", shown_size(text, size), text)
    return E_INVALID


cdef int unique_refuse(const BlittableValue* rule, const BlittableValue* taker, const Owners* owners, Output* results,
                       CommandFailure* failure) noexcept nogil:
    """Without `owners`, a field holds a list or an object."""
    cdef BlittableValue name = member_of(rule, b"Name")
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    refusal_describe(rule, taker, owners, results)
    if results.failure != OK:
        return results.failure
    blittable_string(&name, &text, &size)
    if owners == NULL:
        error_set(&failure.detail, E_INVALID, b"a field of the rule '%.*s' must hold a string or a number",
                  shown_size(text, size), text)
    else:
        error_set(&failure.detail, E_INVALID, b"the rule '%.*s' refuses a value that document '%.*s' already has",
                  shown_size(text, size), text, shown_size(owners.live.id, owners.live.header.id_size), owners.live.id)
    failure.detail.offset = REFUSAL_UNIQUE
    return E_INVALID


cdef void refusal_describe(const BlittableValue* rule, const BlittableValue* taker, const Owners* owners,
                           Output* output) noexcept nogil:
    """Write an array: the rule, the values, the owner's id, and whether there are more owners."""
    cdef BlittableValue paths = member_of(rule, b"Paths")
    cdef BlittableValue value
    cdef uint32_t index
    output_clear(output)
    output_byte(output, c'[')
    json_write(output, rule)
    output_byte(output, c',')
    for index in range(blittable_count(&paths)):
        value = field_value(rule, index, taker)
        value.type = value.type or BLITTABLE_NULL
        output_byte(output, c',' if index else c'[')
        json_write(output, &value)
    output_append(output, <const char*>b"],", 2)
    if owners == NULL:
        json_write_string(output, b"", 0)
    else:
        json_write_string(output, owners.live.id, owners.live.header.id_size)
    if owners != NULL and owners.live_count > 1:
        output_append(output, <const char*>b",true]", 6)
    else:
        output_append(output, <const char*>b",false]", 7)


cdef inline bint is_unique_refusal(const CommandFailure* failure) noexcept nogil:
    return failure.code == E_INVALID and failure.detail.offset == REFUSAL_UNIQUE


cdef inline bint is_rule_refusal(const CommandFailure* failure) noexcept nogil:
    if failure.code == E_BUSY:
        return failure.detail.offset == REFUSAL_UNBUILT
    return failure.code == E_INVALID and failure.detail.offset == REFUSAL_OUTDATED
