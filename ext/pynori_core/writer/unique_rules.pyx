"""Makes the writer *adopt* unique rules: it stores them, drops the entries of other rules, and adds the missing ones.

**Invariant:** no batch is executed until the rules that were given before it are adopted. The merger sees to that with
transactions of their own, each of which does one bounded step. A step finds its place in the tables, so a crash loses
nothing. A writer that is given no rules, such as that of the C API, adopts the stored ones.

Each step is about one rule. If it fails, as on a damaged page, that rule is *set aside*: it refuses
every new value, while all other writes go on.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport (
    E_NOT_FOUND, OK, ErrorDetail, atomic_load_pointer, load32, load64, output_append, output_clear,
)
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ITEM_DOCUMENT, Item, collection_find, identifier_key, monotonic_ns, tables_set,
)
from pynori_core.encoding cimport BlittableValue, blittable_count, blittable_property, blittable_validate
from pynori_core.storage cimport PAGE_SIZE, Env
from pynori_core.trees cimport (
    PUT_UPSERT, Cursor, Value, cursor_init, cursor_seek, set_next, tree_delete, tree_get, tree_put,
)

cdef enum:
    ADOPTION_CHANGES_MAX = 262144      # documents that one step reads, or entries that it drops
    ADOPTION_BYTES_MAX = 67108864      # of the pages that one step changes
    ADOPTION_PAUSE_FACTOR = 100        # so that steps which keep failing take a hundredth of the writer's time
    UPKEEP_ID = 0                      # in place of a rule's id, for storing the rules and dropping entries

cdef const char* UNIQUE_RULES_KEY = b"unique"
cdef size_t UNIQUE_RULES_KEY_SIZE = 6


cdef inline bint unique_is_adopted(Writer* writer) noexcept nogil:
    return writer.unique.is_adopted and atomic_load_pointer(&writer.unique.given) == writer.unique.taken


cdef int unique_adopt_step(Writer* writer, uint32_t* change_count) noexcept nogil:
    """Do the next step. The rules are adopted when one finds nothing to change."""
    cdef void* given = atomic_load_pointer(&writer.unique.given)
    if writer.unique.wants_retry or given != writer.unique.taken:
        output_clear(&writer.unique.aside_ids)
    writer.unique.wants_retry = False
    writer.unique.taken = given
    writer.unique.step_rule_id = UPKEEP_ID
    cdef int code = rules_take(writer, <const uint8_t*>given, change_count)
    if code == OK and not is_set_aside(writer, UPKEEP_ID):
        code = orphans_drop(writer, change_count)
    return code or entries_complete(writer, change_count)


cdef bint unique_set_aside(Writer* writer, const ErrorDetail* cause, uint64_t wasted_ns) noexcept nogil:
    """Let the adoption go on without the subject of a step that has failed. Return False if it cannot."""
    if is_set_aside(writer, writer.unique.step_rule_id):
        writer.unique.wants_retry = True
        return False
    output_append(&writer.unique.aside_ids, &writer.unique.step_rule_id, sizeof(uint64_t))
    writer.unique.aside_cause = cause[0]
    writer.unique.retry_ns = monotonic_ns() + wasted_ns * ADOPTION_PAUSE_FACTOR
    return writer.unique.aside_ids.failure == OK


cdef void unique_retry_if_due(Writer* writer) noexcept nogil:
    if monotonic_ns() >= writer.unique.retry_ns:
        writer.unique.wants_retry = True
        writer.unique.is_adopted = False


cdef inline bint step_has_room(Writer* writer, uint32_t change_count) noexcept nogil:
    cdef uint64_t page_count = (<Env*>writer_txn(writer).env).writer.touched_pages
    return change_count == 0 or (change_count < ADOPTION_CHANGES_MAX and page_count * PAGE_SIZE < ADOPTION_BYTES_MAX)


cdef int rules_take(Writer* writer, const uint8_t* given, uint32_t* change_count) noexcept nogil:
    """Copy the given rules, or else the stored ones, to `writer.unique.rules`. Store them if they are new."""
    cdef Output* rules = &writer.unique.rules
    cdef Value stored
    cdef int code = tree_get(&writer.tables.database, UNIQUE_RULES_KEY, UNIQUE_RULES_KEY_SIZE, &stored)
    if code == E_NOT_FOUND:
        stored.size = 0
    elif code != OK:
        return code
    output_clear(rules)
    if given == NULL and stored.size:
        output_append(rules, stored.data, stored.size)
        return rules.failure or blittable_validate(rules.data, rules.size, &writer_txn(writer).error)
    if given != NULL and load32(given):
        output_append(rules, given + sizeof(uint32_t), load32(given))
    if rules.failure != OK or is_set_aside(writer, UPKEEP_ID):
        return rules.failure
    if rules.size == stored.size and (rules.size == 0 or not memcmp(rules.data, stored.data, rules.size)):
        return OK
    change_count[0] += 1
    if rules.size == 0:
        return tree_delete(&writer.tables.database, UNIQUE_RULES_KEY, UNIQUE_RULES_KEY_SIZE)
    return tree_put(&writer.tables.database, UNIQUE_RULES_KEY, UNIQUE_RULES_KEY_SIZE, rules.data, rules.size,
                    PUT_UPSERT)


cdef bint has_rule(Writer* writer, uint64_t rule_id) noexcept nogil:
    cdef BlittableValue all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
    cdef BlittableValue rules, rule
    cdef const uint8_t* name
    cdef size_t name_size
    cdef uint32_t collection_index = 0
    cdef uint32_t index
    while blittable_property(&all_rules, collection_index, &name, &name_size, &rules) == OK:
        collection_index += 1
        for index in range(blittable_count(&rules)):
            rule = element_of(&rules, index)
            if rule_id_of(&rule) == rule_id:
                return True
    return False


cdef int orphans_drop(Writer* writer, uint32_t* change_count) noexcept nogil:
    """Delete the keys of removed rules. A position goes before its entries, so it never promises too much."""
    cdef EntryKey key
    cdef Cursor cursor
    cdef size_t size = UNIQUE_PREFIX_SIZE
    cdef int code = OK
    memcpy(key.prefix, b"unique/", UNIQUE_PREFIX_SIZE)
    while code == OK and step_has_room(writer, change_count[0]):
        cursor_init(&cursor, &writer.tables.database)
        code = stay_within(cursor_seek(&cursor, &key, size), &cursor, &key, UNIQUE_PREFIX_SIZE)
        if code != OK:
            break
        size = cursor.key_size
        if not RULE_KEY_SIZE <= size <= sizeof(EntryKey) or (size > RULE_KEY_SIZE
                                                             and cursor.key[RULE_KEY_SIZE] > ENTRY_MARK):
            return broken(writer, b"a malformed key of a unique rule")
        memcpy(&key, cursor.key, size)
        if has_rule(writer, key.rule_id):
            key.kind = ENTRY_MARK + 1      # after all keys of this rule
            size = KIND_KEY_SIZE
        else:
            code = tree_delete(&writer.tables.database, &key, size)
            change_count[0] += 1
    return OK if code == E_NOT_FOUND else code


cdef int entries_complete(Writer* writer, uint32_t* change_count) noexcept nogil:
    cdef BlittableValue all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
    cdef BlittableValue rules, rule
    cdef const uint8_t* name
    cdef size_t name_size
    cdef uint32_t collection_index = 0
    cdef uint32_t collection = 0
    cdef uint32_t index
    cdef int code
    while blittable_property(&all_rules, collection_index, &name, &name_size, &rules) == OK:
        collection_index += 1
        code = collection_find(&writer.tables, name, min(name_size, <size_t>ID_KEY_SIZE_MAX), &collection)
        if code == E_NOT_FOUND:
            continue
        for index in range(blittable_count(&rules)):
            rule = element_of(&rules, index)
            if code == OK and change_count[0] == 0 and not is_set_aside(writer, rule_id_of(&rule)):
                writer.unique.step_rule_id = rule_id_of(&rule)
                code = rule_catch_up(writer, &rule, collection, change_count)
        if code != OK:
            return code
    return OK


cdef int rule_position_read(Writer* writer, const BlittableValue* rule, uint64_t* etag) noexcept nogil:
    cdef EntryKey key
    cdef Value stored
    entry_key_start(&key, rule, NULL)
    cdef int code = tree_get(&writer.tables.database, &key, RULE_KEY_SIZE, &stored)
    etag[0] = load64(stored.data) if code == OK and stored.size == sizeof(uint64_t) else 0
    return OK if code == E_NOT_FOUND else code


cdef int rule_catch_up(Writer* writer, const BlittableValue* rule, uint32_t collection,
                       uint32_t* change_count) noexcept nogil:
    """Add the entries of the next documents after the position of a rule."""
    cdef uint64_t position
    cdef int code = rule_position_read(writer, rule, &position)
    cdef uint64_t reached = position
    cdef uint64_t etag = 0
    while code == OK and step_has_room(writer, change_count[0]):
        code = set_next(&writer.tables.items, tables_set(collection, ITEM_DOCUMENT), reached + 1, &etag)
        if code == OK:
            code = entry_add_for_row(writer, rule, etag)
            reached = etag
            change_count[0] += 1
    if code != OK and code != E_NOT_FOUND:
        return code
    return OK if reached == position else rule_position_write(&writer.tables.database, rule, reached)


cdef int entry_add_for_row(Writer* writer, const BlittableValue* rule, uint64_t etag) noexcept nogil:
    cdef Output* value = &writer.unique.value
    cdef BlittableValue document
    cdef bint is_shared
    cdef Item item
    cdef int code = version_row(writer, etag, &item)
    if code != OK:
        return code
    document = root_of(item.body, item.body_size)
    if unique_value_read(rule, &document, value) != HOLDS_VALUE or value.failure != OK:
        return value.failure
    cdef size_t key_size = identifier_key(item.id, item.header.id_size, writer.key)
    return entry_add(&writer.tables.database, rule, value, writer.key, key_size, &is_shared)
