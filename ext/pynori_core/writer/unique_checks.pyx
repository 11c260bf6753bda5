"""Refuses a batch that gives a document the unique value of another one, its *owner*, and reports existing duplicates.

An expired owner has given up its value, and is deleted with the batch. After a trial, which is rolled back, the next
sweep deletes it. The description of a refusal is too long for an ErrorDetail, so it takes the place of the batch's
results, as JSON.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport (
    E_BUSY, E_INVALID, E_NOT_FOUND, OK, Output, error_set, hash64, output_append, output_byte, output_clear,
    output_init, output_release,
)
from pynori_core.documents cimport (
    COMMAND_CHECK, COMMAND_PUT, ID_KEY_SIZE_MAX, INDEX_ID, ITEM_ARCHIVED, ITEM_DOCUMENT, Batch, Command, CommandFailure,
    CommandHeader, DocumentSnapshot, DocumentTables, Item, ResultHeader, Snapshot, command_decode, identifier_key,
    item_decode, snapshot_exception, snapshot_view,
)
from pynori_core.encoding cimport (
    BLITTABLE_NULL, BLITTABLE_TRUE, BlittableValue, blittable_count, blittable_string, json_write, json_write_string,
)
from pynori_core.trees cimport Cursor, IndexEntry, Value, cursor_next, table_find, tree_get64

from pynori_core.encoding import blittable_bytes

cdef enum:
    REFUSAL_UNIQUE = 14                # ErrorDetail.offset of an E_INVALID; `refusal_name` lists all refusals
    REFUSAL_AFTER_TAKING = 17          # of the note that ends a trial, if its batch would take a unique value
    REFUSAL_OUTDATED = 18              # The rule, the owner or the order that a batch expects is gone.
    REFUSAL_UNBUILT = 19               # of an E_BUSY
    COMMAND_OWNER = 66                 # beside the CommandKinds of documents/command.pxd; no result has this kind
    REPORT_READS_MAX = 1000            # documents that a report reads for one rule, since it may run on an event loop

cdef struct Owners:                    # the other documents that have a value
    int live_count                     # up to two
    Item live                          # the first of them
    size_t expired_key_size            # 0: none has expired
    uint8_t expired_key[ID_KEY_SIZE_MAX]


cdef int document_find(DocumentTables* tables, const uint8_t* key, size_t key_size, Item* item) noexcept nogil:
    """Return E_NOT_FOUND unless the key belongs to a document."""
    cdef IndexEntry entry
    cdef Value row
    cdef int code = table_find(&tables.items, INDEX_ID, key, key_size, &entry)
    code = code or tree_get64(&tables.items.rows, entry.row_id, &row)
    code = code or item_decode(tables.items.txn, entry.row_id, &row, item)
    return E_NOT_FOUND if code == OK and item.header.kind != ITEM_DOCUMENT else code


cdef inline int entry_document(DocumentTables* tables, const Cursor* entry, Item* item) noexcept nogil:
    if not VALUE_KEY_SIZE < entry.key_size <= sizeof(EntryKey):
        return E_NOT_FOUND
    return document_find(tables, entry.key + VALUE_KEY_SIZE, entry.key_size - VALUE_KEY_SIZE, item)


cdef int owners_find(Writer* writer, const BlittableValue* rule, uint32_t collection, uint64_t taker_etag,
                     Owners* owners) noexcept nogil:
    """Find the owners of `writer.unique.value`, other than the document that takes it. Stop at an expired one."""
    cdef EntryKey key
    cdef Cursor cursor
    cdef Item item
    owners.live_count = 0
    owners.expired_key_size = 0
    entry_key_start(&key, rule, &writer.unique.value)
    cdef int code = seek_within(&cursor, &writer.tables.database, &key, VALUE_KEY_SIZE)
    while code == OK and owners.live_count < 2 and owners.expired_key_size == 0:
        code = entry_document(&writer.tables, &cursor, &item)
        if code == OK and item.etag != taker_etag and item.header.collection == collection:
            code = owner_count(writer, rule, &item, owners)
        if code == OK or code == E_NOT_FOUND:
            code = stay_within(cursor_next(&cursor), &cursor, &key, VALUE_KEY_SIZE)
    return OK if code == E_NOT_FOUND else code


cdef int owner_count(Writer* writer, const BlittableValue* rule, const Item* item, Owners* owners) noexcept nogil:
    """Add a document to the owners if it really has the value."""
    cdef BlittableValue document = root_of(item.body, item.body_size)
    cdef Output* value = &writer.unique.other_value
    if unique_value_read(rule, &document, value) != HOLDS_VALUE or not are_same_bytes(value, &writer.unique.value):
        return value.failure
    if has_expired(&document, expiration_now(writer)):
        owners.expired_key_size = identifier_key(item.id, item.header.id_size, owners.expired_key)
        return OK
    if owners.live_count == 0:
        owners.live = item[0]
    owners.live_count += 1
    return OK


cdef int expired_delete(Writer* writer, const uint8_t* key, size_t key_size) noexcept nogil:
    cdef Subject subject
    subject_begin(writer, &subject, key, key_size, key, key_size)
    subject.flags = ITEM_ARCHIVED          # On a deletion, it marks an expiry.
    cdef int code = subject_find(writer, &subject) or subject_keep_spelling(writer, &subject)
    if code != OK:
        return code
    cdef int vector_count = vector_own(writer, &subject, NULL, 0)
    if vector_count < 0:
        return -vector_count
    return document_write(writer, &subject, subject.cover.collection, vector_count, MADE_HERE)


cdef int unique_check(Writer* writer, Output* results, CommandFailure* failure) noexcept nogil:
    """Examine the suspects of the batch, and forget them."""
    cdef Output* suspects = &writer.unique.suspects
    cdef const Suspect* suspect
    cdef size_t offset = 0
    cdef int code = OK
    while code == OK and offset < suspects.size:
        suspect = <const Suspect*>(suspects.data + offset)  # The deletions below add none.
        offset += sizeof(Suspect) + suspect.key_size
        failure.command = suspect.command_index
        code = suspect_check(writer, suspect, results, failure)
    output_clear(suspects)
    return code


cdef int suspect_check(Writer* writer, const Suspect* suspect, Output* results, CommandFailure* failure) noexcept nogil:
    """Examine the last version that the batch has given the document."""
    cdef BlittableValue rules, rule, document
    cdef Holding holding
    cdef Owners owners
    cdef Item item
    cdef int code = unique_rules_of(writer, suspect.collection, &rules)
    while code == OK:                      # once more after each expired owner
        code = document_find(&writer.tables, <const uint8_t*>(suspect + 1), suspect.key_size, &item)
        if code != OK or item.header.collection != suspect.collection:
            return OK if code == E_NOT_FOUND else code
        rule = element_of(&rules, suspect.rule_index)
        document = root_of(item.body, item.body_size)
        holding = unique_value_read(&rule, &document, &writer.unique.value)
        if holding == HOLDS_NOTHING:
            return OK
        if holding == HOLDS_CONTAINER:
            return unique_refuse(&rule, &document, NULL, results, failure)
        if is_set_aside(writer, rule_id_of(&rule)):
            return refuse_unbuilt(writer, &rule, failure)
        code = writer.unique.value.failure or owners_find(writer, &rule, suspect.collection, item.etag, &owners)
        if code != OK:
            return code
        if owners.expired_key_size == 0:
            return unique_refuse(&rule, &document, &owners, results, failure) if owners.live_count else OK
        code = expired_delete(writer, owners.expired_key, owners.expired_key_size)
    return code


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
    cdef BlittableValue path, value
    cdef uint32_t index
    output_clear(output)
    output_byte(output, c'[')
    json_write(output, rule)
    output_byte(output, c',')
    for index in range(blittable_count(&paths)):
        path = element_of(&paths, index)
        value = value_at(taker, &path)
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


# ---- the condition of an upsert

def add_owner_check(Batch batch not None, bytes condition_json not None):
    """Add a command that checks who owns the value of the put after it. `pynori/documents/upserting.py` has the JSON.

    As the last command it is always refused, with a reason that tells whether its rule is set aside.
    """
    cdef bytes condition = blittable_bytes(condition_json)
    cdef CommandHeader header
    memset(&header, 0, sizeof(CommandHeader))
    header.kind = COMMAND_OWNER
    batch.check_handed_over()
    batch.add_plain(&header, NULL, condition, len(condition))


cdef int owner_check(Writer* writer, const Command* command, size_t size_left, Output* results,
                     CommandFailure* failure) noexcept nogil:
    """The payload of the result is the JSON of the kept field, so that a receipt has it."""
    cdef BlittableValue condition = root_of(command.body, command.header.body_size)
    cdef BlittableValue rule = member_of(&condition, b"Rule")
    cdef bint is_unbuilt = is_set_aside(writer, rule_id_of(&rule))
    cdef size_t start = results.size
    cdef ResultHeader header
    cdef Command following
    if command.header.size == size_left:
        return refuse_unbuilt(writer, &rule, failure) if is_unbuilt else refuse_outdated(failure)
    command_decode(<const uint8_t*>command.header + command.header.size, &following)
    if following.header.kind != COMMAND_PUT or is_unbuilt or not has_rule(writer, rule_id_of(&rule)):
        return refuse_outdated(failure)
    cdef int code = put_owner_check(writer, &condition, &following, results, failure)
    if code != OK:
        return code
    memset(&header, 0, sizeof(ResultHeader))
    header.kind = COMMAND_CHECK
    output_append(results, &header, sizeof(ResultHeader))
    kept_field_write(&condition, root_of(following.body, following.header.body_size), results)
    if results.failure == OK:
        (<ResultHeader*>(results.data + start)).size = <uint32_t>(results.size - start)
    return results.failure


cdef int put_owner_check(Writer* writer, const BlittableValue* condition, const Command* command, Output* results,
                         CommandFailure* failure) noexcept nogil:
    """Refuse a put unless its document owns the value, or else nobody does and the put need not replace an owner."""
    cdef BlittableValue rule = member_of(condition, b"Rule")
    cdef BlittableValue document = root_of(command.body, command.header.body_size)
    cdef bint replaces = member_of(condition, b"Replaces").type == BLITTABLE_TRUE
    cdef uint32_t collection = 0
    cdef Subject subject
    cdef Owners owners
    cdef Item stored
    cdef int code = subject_start(writer, command, &subject) or collection_resolve(writer, command, &collection)
    if code != OK or unique_value_read(&rule, &document, &writer.unique.value) != HOLDS_VALUE:
        return code
    owners.live_count = 0
    stored.etag = 0
    code = writer.unique.value.failure
    if code == OK and subject.exists and subject.cover.collection == collection:
        code = subject_row(writer, &subject, &stored) or owner_count(writer, &rule, &stored, &owners)
    if code == OK and owners.live_count:
        return kept_field_check(writer, condition, root_of(stored.body, stored.body_size), document, failure)
    if code == OK and replaces:
        return refuse_outdated(failure)
    while code == OK:                      # once more after each expired owner
        unique_value_read(&rule, &document, &writer.unique.value)
        code = writer.unique.value.failure or owners_find(writer, &rule, collection, stored.etag, &owners)
        if code == OK and owners.expired_key_size == 0:
            return unique_refuse(&rule, &document, &owners, results, failure) if owners.live_count else OK
        code = code or expired_delete(writer, owners.expired_key, owners.expired_key_size)
    return code


cdef void kept_field_write(const BlittableValue* condition, BlittableValue document, Output* json) noexcept nogil:
    cdef BlittableValue path = member_of(condition, b"KeptPath")
    cdef BlittableValue value = value_at(&document, &path)
    if blittable_count(&path) and value.type != 0:
        json_write(json, &value)


cdef int kept_field_check(Writer* writer, const BlittableValue* condition, BlittableValue stored,
                          BlittableValue document, CommandFailure* failure) noexcept nogil:
    """Refuse a document that would change the kept field of the stored one."""
    cdef Output* before = &writer.unique.other_value
    cdef Output* after = &writer.unique.value
    output_clear(before)
    output_clear(after)
    kept_field_write(condition, stored, before)
    kept_field_write(condition, document, after)
    if before.failure or after.failure or before.size == 0 or are_same_bytes(before, after):
        return before.failure or after.failure
    return refuse_outdated(failure)


cdef int refuse_outdated(CommandFailure* failure) noexcept nogil:
    error_set(&failure.detail, E_INVALID, b"the unique rule or the owner of its value has changed")
    failure.detail.offset = REFUSAL_OUTDATED
    return E_INVALID


# ---- reports

def first_duplicate(DocumentSnapshot snapshot not None, bytes rule_json not None, uint64_t now):
    """Return the ids of two documents that have the same value under a rule, or None.

    Documents that have expired by `now` do not count. That is in ticks, or 0 while expiration is disabled.
    """
    cdef bytes encoded = blittable_bytes(rule_json)
    cdef BlittableValue rule = root_of(encoded, len(encoded))
    cdef int reads_left = REPORT_READS_MAX
    cdef list ids = []
    cdef Snapshot view
    cdef EntryKey key
    cdef Cursor marks
    cdef int code
    entry_key_start(&key, &rule, NULL)
    key.kind = ENTRY_MARK
    snapshot.enter()
    try:
        snapshot_view(&snapshot.snapshot, &view)
        code = seek_within(&marks, &view.tables.database, &key, KIND_KEY_SIZE)
        while code == OK and len(ids) < 2 and reads_left > 0:
            ids = marked_ids(&view, &rule, &marks, now, &reads_left)
            code = stay_within(cursor_next(&marks), &marks, &key, KIND_KEY_SIZE)
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        snapshot.leave()
    return tuple(ids) if len(ids) == 2 else None


cdef list marked_ids(Snapshot* view, const BlittableValue* rule, const Cursor* mark, uint64_t now, int* reads_left):
    """Return the ids of up to two documents whose values have the hash of a mark."""
    cdef list ids = []
    cdef BlittableValue document
    cdef EntryKey key
    cdef Cursor cursor
    cdef Output value
    cdef Item item
    entry_key_start(&key, rule, NULL)
    memcpy(&key, mark.key, min(mark.key_size, <size_t>VALUE_KEY_SIZE))
    key.kind = ENTRY_OF_DOCUMENT
    cdef int code = seek_within(&cursor, &view.tables.database, &key, VALUE_KEY_SIZE)
    output_init(&value, 0)
    try:
        while code == OK and len(ids) < 2 and reads_left[0] > 0:
            reads_left[0] -= 1
            code = entry_document(&view.tables, &cursor, &item)
            document = root_of(item.body, item.body_size) if code == OK else root_of(NULL, 0)
            if unique_value_read(rule, &document, &value) == HOLDS_VALUE and not has_expired(&document, now):
                if hash64(value.data, value.size, 0) == key.value_hash:
                    ids.append((<const char*>item.id)[:item.header.id_size].decode())
            if code == OK or code == E_NOT_FOUND:
                code = stay_within(cursor_next(&cursor), &cursor, &key, VALUE_KEY_SIZE)
    finally:
        output_release(&value)
    if code != OK and code != E_NOT_FOUND:
        raise snapshot_exception(view, code)
    return ids


def suspected_ids(DocumentSnapshot snapshot not None, bytes rule_json not None, Py_ssize_t count_max):
    """Return the ids of the documents whose entries share a hash, or None if there are more such entries."""
    cdef bytes encoded = blittable_bytes(rule_json)
    cdef BlittableValue rule = root_of(encoded, len(encoded))
    cdef list ids = []
    cdef Snapshot view
    cdef EntryKey key
    cdef Cursor marks
    cdef int code
    entry_key_start(&key, &rule, NULL)
    key.kind = ENTRY_MARK
    snapshot.enter()
    try:
        snapshot_view(&snapshot.snapshot, &view)
        code = seek_within(&marks, &view.tables.database, &key, KIND_KEY_SIZE)
        while code == OK and len(ids) <= count_max:
            code = entry_keys_append(&view, &marks, ids, count_max)
            code = code or stay_within(cursor_next(&marks), &marks, &key, KIND_KEY_SIZE)
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        snapshot.leave()
    return ids if len(ids) <= count_max else None


cdef int entry_keys_append(Snapshot* view, const Cursor* mark, list ids, Py_ssize_t count_max) except -1:
    """Append the lower-case ids in the entries of a mark, without reading their documents. Return an error code."""
    cdef EntryKey key
    cdef Cursor cursor
    memset(&key, 0, VALUE_KEY_SIZE)
    memcpy(&key, mark.key, min(mark.key_size, <size_t>VALUE_KEY_SIZE))
    key.kind = ENTRY_OF_DOCUMENT
    cdef int code = seek_within(&cursor, &view.tables.database, &key, VALUE_KEY_SIZE)
    while code == OK and len(ids) <= count_max:
        ids.append((<const char*>cursor.key)[VALUE_KEY_SIZE:cursor.key_size].decode())
        code = stay_within(cursor_next(&cursor), &cursor, &key, VALUE_KEY_SIZE)
    return OK if code == E_NOT_FOUND else code
