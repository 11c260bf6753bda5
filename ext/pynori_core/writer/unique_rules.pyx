"""Makes the writer *adopt* unique rules: it stores them, drops the indexes of other rules, and builds the missing ones.

**Invariant:** no batch is executed until the rules that were given before it are adopted. The merger sees to that with
transactions of their own, each of which does one bounded step. A step finds its place in the tables, so a crash loses
nothing. A writer that is given no rules, such as that of the C API, adopts the stored ones.

Each step is about one rule. If it fails, as on a damaged page, that rule is *set aside*: it refuses
every new value, while all other writes go on.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport (
    E_NOT_FOUND, OK, ErrorDetail, atomic_load_pointer, atomic_store_pointer, load32, output_append, output_clear,
)
from pynori_core.documents cimport ID_KEY_SIZE_MAX, Text, collection_find, monotonic_ns
from pynori_core.encoding cimport (
    BlittableValue, blittable_count, blittable_get, blittable_property, blittable_validate,
)
from pynori_core.trees cimport (
    KEY_SIZE_MAX, PUT_UPSERT, Cursor, Value, cursor_init, cursor_seek, tree_delete, tree_get, tree_put,
)
from pynori_core.values cimport (
    INDEX_BUILT, INDEX_DROPPING, EntryValue, IndexRecord, Keyed, KeyList, RecordWalk, entry_add, index_define,
    index_drop_step, key_list_count, key_list_init, key_list_release, key_list_sort, output_text, record_read,
    record_write, records_first, records_next, rule_columns_append, run_extend, stay_within,
)

cdef enum:
    ADOPTION_CHANGES_MAX = 131072      # documents that one step reads, or entries that it drops
    ADOPTION_PAUSE_FACTOR = 100        # so that steps which keep failing take a hundredth of the writer's time
    UPKEEP_ID = 0                      # in place of a rule's id, for storing the rules and dropping entries

cdef const char* UNIQUE_RULES_KEY = b"unique"
cdef size_t UNIQUE_RULES_KEY_SIZE = 6
cdef const char* FORMER_ENTRIES_PREFIX = b"unique/"  # of the keys that enforced rules before table format 8
cdef size_t FORMER_ENTRIES_PREFIX_SIZE = 7


cdef inline bint unique_is_adopted(Writer* writer) noexcept nogil:
    return writer.unique.is_adopted and atomic_load_pointer(&writer.unique.given) == writer.unique.taken


cdef int unique_adopt_step(Writer* writer, uint32_t* change_count) noexcept nogil:
    """Do the next step. The rules are adopted when one finds nothing to change."""
    cdef void* given = atomic_load_pointer(&writer.unique.given)
    if writer.unique.wants_retry or given != writer.unique.taken:
        output_clear(&writer.unique.aside_ids)
    writer.unique.wants_retry = False
    atomic_store_pointer(&writer.unique.taken, given)
    writer.unique.step_rule_id = UPKEEP_ID
    cdef int code = rules_take(writer, <const uint8_t*>given, change_count)
    if code == OK and not is_set_aside(writer, UPKEEP_ID):
        code = former_entries_drop(writer, change_count) or orphaned_index_drop(writer, change_count)
    return code or indexes_complete(writer, change_count)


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


cdef bint is_among_rules(const BlittableValue* rules, uint64_t rule_id) noexcept nogil:
    cdef BlittableValue rule
    cdef uint32_t index
    for index in range(blittable_count(rules)):
        rule = element_of(rules, index)
        if rule_id_of(&rule) == rule_id:
            return True
    return False


cdef bint has_rule(Writer* writer, uint64_t rule_id) noexcept nogil:
    cdef BlittableValue all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
    cdef BlittableValue rules
    cdef Text name
    cdef uint32_t index = 0
    while blittable_property(&all_rules, index, &name.data, &name.size, &rules) == OK:
        if name.size != 0 and is_among_rules(&rules, rule_id):
            return True
        index += 1
    return False


cdef int former_entries_drop(Writer* writer, uint32_t* change_count) noexcept nogil:
    cdef const uint8_t* prefix = <const uint8_t*>FORMER_ENTRIES_PREFIX
    cdef uint8_t key[KEY_SIZE_MAX]
    cdef Cursor cursor
    cdef int code = OK
    while code == OK and change_count[0] < ADOPTION_CHANGES_MAX:
        cursor_init(&cursor, &writer.tables.database)
        code = cursor_seek(&cursor, prefix, FORMER_ENTRIES_PREFIX_SIZE)
        code = stay_within(code, &cursor, prefix, FORMER_ENTRIES_PREFIX_SIZE)
        if code == OK:
            memcpy(key, cursor.key, cursor.key_size)
            code = tree_delete(&writer.tables.database, key, cursor.key_size)
            change_count[0] += 1
    return OK if code == E_NOT_FOUND else code


cdef bint is_orphan(Writer* writer, const RecordWalk* walk) noexcept nogil:
    """Return whether an index has belonged to a rule that is gone."""
    cdef BlittableValue all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
    cdef BlittableValue rules = root_of(NULL, 0)
    if walk.record.rule_id == 0:
        return False
    blittable_get(&all_rules, <const char*>walk.collection_key.data, walk.collection_key.size, &rules)
    return walk.record.state == INDEX_DROPPING or not is_among_rules(&rules, walk.record.rule_id)


cdef int orphaned_index_drop(Writer* writer, uint32_t* change_count) noexcept nogil:
    """Delete some entries of the first index whose rule is gone."""
    cdef Text all_collections = Text(NULL, 0)
    cdef Output* record = &writer.values.record
    cdef uint8_t key[KEY_SIZE_MAX]
    cdef RecordWalk walk
    cdef int code = values_tree_open(writer) or records_first(&walk, &writer.values.tree, all_collections)
    while code == OK and not is_orphan(writer, &walk):
        code = records_next(&walk, all_collections)
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    change_count[0] += 1
    memcpy(key, walk.collection_key.data, walk.collection_key.size)
    output_clear(record)
    output_append(record, walk.record, walk.record.size)
    return record.failure or index_drop_step(&writer.values.tree, Text(&key[0], walk.collection_key.size),
                                             <IndexRecord*>record.data, ADOPTION_CHANGES_MAX)


cdef int indexes_complete(Writer* writer, uint32_t* change_count) noexcept nogil:
    """Go on with the first rule whose index is not built, unless the step has changed something else."""
    cdef BlittableValue all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
    cdef BlittableValue rules, rule
    cdef Text collection_key
    cdef uint32_t collection_index = 0
    cdef uint32_t index
    cdef int code = OK
    while blittable_property(&all_rules, collection_index, &collection_key.data, &collection_key.size, &rules) == OK:
        collection_index += 1
        if collection_key.size == 0:   # of the former names
            continue
        collection_key.size = min(collection_key.size, <size_t>ID_KEY_SIZE_MAX)
        for index in range(blittable_count(&rules)):
            rule = element_of(&rules, index)
            if code == OK and change_count[0] == 0 and not is_set_aside(writer, rule_id_of(&rule)):
                writer.unique.step_rule_id = rule_id_of(&rule)
                code = rule_build_step(writer, &rule, collection_key, change_count)
    return code


cdef int rule_build_step(Writer* writer, const BlittableValue* rule, Text collection_key,
                         uint32_t* change_count) noexcept nogil:
    cdef ValueState* values = &writer.values
    cdef int code = values_tree_create(writer)
    code = code or record_read(&values.tree, collection_key, 0, rule_id_of(rule), &values.record)
    if code == E_NOT_FOUND:
        output_clear(&values.work)
        rule_columns_append(&values.work, rule)
        code = values.work.failure or index_define(&values.tree, collection_key, output_text(&values.work),
                                                   rule_id_of(rule), &values.record)
    cdef IndexRecord* index = <IndexRecord*>values.record.data
    if code != OK or index.state == INDEX_BUILT:
        return code
    change_count[0] += 1
    return index_catch_up(writer, index, collection_key) or record_write(&values.tree, collection_key, index)


cdef int index_catch_up(Writer* writer, IndexRecord* index, Text collection_key) noexcept nogil:
    """Add the entries of the next documents after the position of an index."""
    cdef uint32_t collection = 0
    cdef bint is_shared = False
    cdef const Keyed* entry
    cdef KeyList run
    cdef size_t position
    key_list_init(&run)
    cdef int code = collection_find(&writer.tables, collection_key.data, collection_key.size, &collection)
    code = code or run_extend(&run, &writer.tables, collection, index, ADOPTION_CHANGES_MAX)
    if code == E_NOT_FOUND:
        index.state = INDEX_BUILT
        code = OK
    code = code or key_list_sort(&run)
    for position in range(key_list_count(&run)):
        entry = <const Keyed*>run.items.data + position
        code = code or entry_add(&writer.values.tree, index, Text(entry.key, entry.key_size),
                                 EntryValue(entry.id_size, <uint8_t>entry.flags), &is_shared)
    key_list_release(&run)
    return code
