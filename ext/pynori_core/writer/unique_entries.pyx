"""Keeps the *entries* of unique rules, which lead from the hash of a value to the documents that have it.

**Invariant:** every document up to the *position* of a rule, which is an etag, has its entry. An entry is only a hint,
and whoever finds one reads its document. A version of Pynori that knows no entries may thus write to the files, and a
backup may leave them out: `unique_rules.pyx` adds the missing ones before the next batch.

Nothing is refused here. A write that takes a value whose hash has other entries becomes a *suspect*, which
`unique_checks.pyx` examines at the end of the batch. Two documents can thus swap their values.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport E_NOT_FOUND, OK, Output, atomic_load32, atomic_load64, hash64, load64, output_append
from pynori_core.documents cimport (
    COLLECTION_NAME_SIZE_MAX, ID_KEY_SIZE_MAX, TICKS_MAX, CollectionRecord, Item, collection_read, identifier_key,
)
from pynori_core.encoding cimport BLITTABLE_TRUE, BlittableValue, blittable_count, blittable_get
from pynori_core.trees cimport PUT_UPSERT, Cursor, Tree, cursor_init, cursor_next, cursor_seek, tree_delete, tree_put

cdef enum:                             # sizes of the beginnings of an EntryKey
    UNIQUE_PREFIX_SIZE = 7
    RULE_KEY_SIZE = 15                 # alone, it is the key of the rule's position
    KIND_KEY_SIZE = 16
    VALUE_KEY_SIZE = 24                # alone, it is the key of a mark

cdef enum EntryKind:
    ENTRY_OF_DOCUMENT = 1
    ENTRY_MARK = 2                     # The hash has several entries. Reports of duplicates read only these.

cdef packed struct EntryKey:           # part of the format
    uint8_t prefix[UNIQUE_PREFIX_SIZE]
    uint64_t rule_id
    uint8_t kind                       # EntryKind
    uint64_t value_hash
    uint8_t document_key[ID_KEY_SIZE_MAX]

cdef packed struct Suspect:            # in UniqueState.suspects; the key of its document follows
    uint32_t collection
    uint32_t rule_index                # among the rules of the collection
    uint32_t command_index
    uint32_t key_size


cdef inline uint64_t rule_id_of(const BlittableValue* rule) noexcept nogil:
    return <uint64_t>member_of(rule, b"Id").integer


cdef void entry_key_start(EntryKey* key, const BlittableValue* rule, const Output* value) noexcept nogil:
    """Fill in all but the document's key. `value` may be NULL."""
    memcpy(key.prefix, b"unique/", UNIQUE_PREFIX_SIZE)
    key.rule_id = rule_id_of(rule)
    key.kind = ENTRY_OF_DOCUMENT
    key.value_hash = 0 if value == NULL else hash64(value.data, value.size, 0)


cdef inline int stay_within(int code, const Cursor* cursor, const EntryKey* key, size_t size) noexcept nogil:
    """Return the code of a cursor's step, or E_NOT_FOUND if its key no longer begins with `size` bytes of `key`."""
    if code == OK and (cursor.key_size < size or memcmp(cursor.key, key, size)):
        return E_NOT_FOUND
    return code


cdef inline int seek_within(Cursor* cursor, Tree* tree, const EntryKey* key, size_t size) noexcept nogil:
    cursor_init(cursor, tree)
    return stay_within(cursor_seek(cursor, key, size), cursor, key, size)


cdef int entries_count(Tree* tree, const EntryKey* key, int* count) noexcept nogil:
    """Count the entries with the hash of a key, up to two."""
    cdef Cursor cursor
    cdef int code = seek_within(&cursor, tree, key, VALUE_KEY_SIZE)
    count[0] = 0
    while code == OK and count[0] < 2:
        count[0] += 1
        code = stay_within(cursor_next(&cursor), &cursor, key, VALUE_KEY_SIZE)
    return OK if code == E_NOT_FOUND else code


cdef int entry_add(Tree* tree, const BlittableValue* rule, const Output* value, const uint8_t* document_key,
                   size_t key_size, bint* is_shared) noexcept nogil:
    cdef EntryKey key
    cdef int count = 0
    entry_key_start(&key, rule, value)
    memcpy(key.document_key, document_key, key_size)
    cdef int code = tree_put(tree, &key, VALUE_KEY_SIZE + key_size, <const char*>b"", 0, PUT_UPSERT)
    if code == OK:
        code = entries_count(tree, &key, &count)
    is_shared[0] = count > 1
    if code != OK or count < 2:
        return code
    key.kind = ENTRY_MARK
    return tree_put(tree, &key, VALUE_KEY_SIZE, <const char*>b"", 0, PUT_UPSERT)


cdef int entry_remove(Tree* tree, const BlittableValue* rule, const Output* value, const uint8_t* document_key,
                      size_t key_size) noexcept nogil:
    cdef EntryKey key
    cdef int count = 0
    entry_key_start(&key, rule, value)
    memcpy(key.document_key, document_key, key_size)
    cdef int code = tree_delete(tree, &key, VALUE_KEY_SIZE + key_size)
    if code == OK:
        code = entries_count(tree, &key, &count)
    if code == OK and count == 1:
        key.kind = ENTRY_MARK
        code = tree_delete(tree, &key, VALUE_KEY_SIZE)
    return OK if code == E_NOT_FOUND else code


cdef int rule_position_write(Tree* tree, const BlittableValue* rule, uint64_t etag) noexcept nogil:
    cdef EntryKey key
    entry_key_start(&key, rule, NULL)
    return tree_put(tree, &key, RULE_KEY_SIZE, &etag, sizeof(uint64_t), PUT_UPSERT)


cdef bint is_set_aside(const Writer* writer, uint64_t rule_id) noexcept nogil:
    """Return whether the entries of a rule could not be completed (`unique_rules.pyx`)."""
    cdef size_t index
    for index in range(writer.unique.aside_ids.size // sizeof(uint64_t)):
        if load64(writer.unique.aside_ids.data + index * sizeof(uint64_t)) == rule_id:
            return True
    return False


cdef inline bint is_suspended(const BlittableValue* rule) noexcept nogil:
    """Return whether other writers take writes too, so that this one cannot tell whether a value is free."""
    return member_of(rule, b"IsSuspended").type == BLITTABLE_TRUE


cdef inline bint are_same_bytes(const Output* first, const Output* second) noexcept nogil:
    return first.size == second.size and not memcmp(first.data, second.data, first.size)


cdef inline uint64_t expiration_now(Writer* writer) noexcept nogil:
    """Return the time for `has_expired`."""
    if not atomic_load32(&writer.expires):
        return 0
    return atomic_load64(&writer.host_now) or writer.now


# ---- following the writes of documents

cdef int unique_rules_of(Writer* writer, uint32_t collection, BlittableValue* rules) noexcept nogil:
    """Find the array with the rules of a collection. It has the type 0 if there are none."""
    cdef BlittableValue all_rules
    cdef CollectionRecord record
    cdef uint8_t key[ID_KEY_SIZE_MAX + 8]
    cdef const uint8_t* name
    cdef size_t size
    cdef int code = OK
    cdef WriterCollection* slot = collection_slot(writer, collection, &code)
    if slot == NULL:
        return code
    if not slot.unique_rules_known:
        code = collection_read(&writer.tables, collection, &record, &name, &size)
        if code != OK:
            return code
        size = identifier_key(name, min(size, <size_t>COLLECTION_NAME_SIZE_MAX), key)
        all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
        memset(&slot.unique_rules, 0, sizeof(BlittableValue))
        blittable_get(&all_rules, <const char*>key, size, &slot.unique_rules)
        slot.unique_rules_known = True
    rules[0] = slot.unique_rules
    return OK


cdef int unique_release(Writer* writer, Subject* subject) noexcept nogil:
    """Remove the entries of the stored document, which is about to leave its collection."""
    if writer.unique.rules.size == 0 or not subject.exists:
        return OK
    return entries_replace(writer, subject, subject.cover.collection, root_of(NULL, 0), False)


cdef int unique_follow(Writer* writer, Subject* subject, uint32_t collection, bint may_refuse) noexcept nogil:
    """Change the entries for a document or tombstone that is about to be written."""
    cdef int code = OK
    if subject.exists and subject.cover.collection != collection:
        code = unique_release(writer, subject)
    return code or entries_replace(writer, subject, collection, root_of(subject.body, subject.body_size), may_refuse)


cdef int entries_replace(Writer* writer, Subject* subject, uint32_t collection, BlittableValue after,
                         bint may_refuse) noexcept nogil:
    cdef BlittableValue before = root_of(NULL, 0)
    cdef BlittableValue rules, rule
    cdef Item item
    cdef uint32_t index
    cdef bint is_suspect
    cdef int code = unique_rules_of(writer, collection, &rules)
    if code != OK or rules.type == 0:
        return code
    if subject.exists and subject.cover.collection == collection:
        code = subject_row(writer, subject, &item)
        if code != OK:
            return code
        before = root_of(item.body, item.body_size)  # It stays valid, since only another tree is changed.
    for index in range(blittable_count(&rules)):
        rule = element_of(&rules, index)
        code = entry_replace(writer, subject, &rule, &before, &after, &is_suspect)
        if code == OK and after.type != 0 and not is_set_aside(writer, rule_id_of(&rule)):
            code = rule_position_write(&writer.tables.database, &rule, subject.etag)
        if code == OK and is_suspect and may_refuse:
            code = suspect_add(writer, subject, collection, index)
        if code != OK:
            return code
    return OK


cdef int entry_replace(Writer* writer, const Subject* subject, const BlittableValue* rule,
                       const BlittableValue* before, const BlittableValue* after, bint* is_suspect) noexcept nogil:
    """A write that keeps its value is no suspect, so that existing duplicates can be changed in other ways."""
    cdef Output* old_value = &writer.unique.other_value
    cdef Output* new_value = &writer.unique.value
    cdef Holding held = unique_value_read(rule, before, old_value)
    cdef Holding holds = unique_value_read(rule, after, new_value)
    cdef uint64_t now = expiration_now(writer)
    cdef int code = old_value.failure or new_value.failure
    is_suspect[0] = holds == HOLDS_CONTAINER and held != HOLDS_CONTAINER
    if code != OK:
        return code
    if held == holds == HOLDS_VALUE and are_same_bytes(old_value, new_value):
        # An expired document has given up its value, so a renewal takes it again.
        is_suspect[0] = has_expired(before, now) and not has_expired(after, now)
        writer.unique.has_taken_value |= now != 0 and has_expired(before, TICKS_MAX)  # perhaps just after a trial
        return OK
    if held == HOLDS_VALUE:
        code = entry_remove(&writer.tables.database, rule, old_value, subject.key, subject.key_size)
    if code == OK and holds == HOLDS_VALUE:
        code = entry_add(&writer.tables.database, rule, new_value, subject.key, subject.key_size, is_suspect)
        is_suspect[0] |= is_set_aside(writer, rule_id_of(rule))
        # A conflict must remain resolvable, since the conversion that resumes the rule waits for that.
        is_suspect[0] |= is_suspended(rule) and not subject.conflicted
        writer.unique.has_taken_value = True
    return code


cdef int suspect_add(Writer* writer, const Subject* subject, uint32_t collection, uint32_t rule_index) noexcept nogil:
    cdef Suspect suspect = Suspect(collection, rule_index, writer.unique.command_index, <uint32_t>subject.key_size)
    output_append(&writer.unique.suspects, &suspect, sizeof(Suspect))
    output_append(&writer.unique.suspects, subject.key, subject.key_size)
    return writer.unique.suspects.failure
