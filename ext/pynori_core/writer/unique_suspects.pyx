"""Notes the writes that may break a unique rule, which is a value index with at most one document for each value.

Nothing is refused here. A write that takes a value which has other entries becomes a *suspect*, which
`unique_checks.pyx` examines at the end of the batch. Two documents can thus swap their values.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memset

from pynori_core.base cimport OK, Output, load64, output_append
from pynori_core.documents cimport ID_KEY_SIZE_MAX
from pynori_core.encoding cimport BLITTABLE_TRUE, BlittableValue, blittable_count, blittable_get
from pynori_core.values cimport collection_key_read

cdef packed struct Suspect:            # in UniqueState.suspects; the key of its document follows
    uint32_t collection
    uint32_t rule_index                # among the rules of the collection
    uint32_t command_index
    uint32_t key_size


cdef inline uint64_t rule_id_of(const BlittableValue* rule) noexcept nogil:
    return <uint64_t>member_of(rule, b"Id").integer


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


cdef inline bint is_sharded(const BlittableValue* rule) noexcept nogil:
    """Return whether other shards may have a value too (`unique_claims.pyx`)."""
    return member_of(rule, b"IsSharded").type == BLITTABLE_TRUE


cdef inline bint are_same_bytes(const Output* first, const Output* second) noexcept nogil:
    return first.size == second.size and (first.size == 0 or not memcmp(first.data, second.data, first.size))


cdef int unique_rules_of(Writer* writer, uint32_t collection, BlittableValue* rules) noexcept nogil:
    """Find the array with the rules of a collection. It has the type 0 if there are none."""
    cdef BlittableValue all_rules
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t size
    cdef int code = OK
    cdef WriterCollection* slot = collection_slot(writer, collection, &code)
    if slot == NULL:
        return code
    if not slot.unique_rules_known:
        code = collection_key_read(&writer.tables, collection, key, &size)
        if code != OK:
            return code
        all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
        memset(&slot.unique_rules, 0, sizeof(BlittableValue))
        blittable_get(&all_rules, <const char*>key, size, &slot.unique_rules)
        slot.unique_rules_known = True
    rules[0] = slot.unique_rules
    return OK


cdef int suspects_note(Writer* writer, const Subject* subject, uint32_t collection, const BlittableValue* rules,
                       BlittableValue before, bint is_shared, bint may_refuse) noexcept nogil:
    """Apply each rule to a document that is about to be written. `is_shared`: a new entry of it has a rival."""
    cdef BlittableValue after = root_of(subject.body, subject.body_size)
    cdef BlittableValue rule
    cdef Suspect suspect
    cdef uint32_t index
    for index in range(blittable_count(rules)):
        rule = element_of(rules, index)
        if is_suspect(writer, subject, &rule, &before, &after, is_shared) and may_refuse:
            suspect = Suspect(collection, index, writer.unique.command_index, <uint32_t>subject.key_size)
            output_append(&writer.unique.suspects, &suspect, sizeof(Suspect))
            output_append(&writer.unique.suspects, subject.key, subject.key_size)
        if writer.unique.value.failure != OK or writer.unique.other_value.failure != OK:
            return writer.unique.value.failure or writer.unique.other_value.failure
    return writer.unique.suspects.failure


cdef bint is_suspect(Writer* writer, const Subject* subject, const BlittableValue* rule, const BlittableValue* before,
                     const BlittableValue* after, bint is_shared) noexcept nogil:
    """A write that keeps its value is no suspect, so that existing duplicates can be changed in other ways."""
    cdef Holding held = unique_value_read(rule, before, &writer.unique.other_value)
    cdef Holding holds = unique_value_read(rule, after, &writer.unique.value)
    if holds != HOLDS_VALUE:
        return holds == HOLDS_CONTAINER and held != HOLDS_CONTAINER
    if held == HOLDS_VALUE and are_same_bytes(&writer.unique.other_value, &writer.unique.value):
        return False
    writer.unique.has_taken_value = True
    # The value before may have had the same key, and then no entry has changed.
    if is_shared or before.type != 0 or is_set_aside(writer, rule_id_of(rule)) or is_sharded(rule):
        return True
    # A conflict must remain resolvable, since the conversion that resumes the rule waits for that.
    return is_suspended(rule) and not subject.conflicted
