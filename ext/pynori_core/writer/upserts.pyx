"""Checks the condition of an upsert: its put replaces the owner of a unique value, or there is no owner."""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memset

from pynori_core.base cimport E_INVALID, OK, Output, error_set, output_append, output_clear
from pynori_core.documents cimport (
    COMMAND_CHECK, COMMAND_PUT, Batch, Command, CommandFailure, CommandHeader, Item, ResultHeader, Text,
    command_decode,
)
from pynori_core.encoding cimport BLITTABLE_TRUE, BlittableValue, blittable_count, json_write

from pynori_core.encoding import blittable_bytes

cdef enum:
    COMMAND_OWNER = 66                 # beside the CommandKinds of documents/command.pxd; no result has this kind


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
    cdef Text body = Text(command.body, command.header.body_size)
    cdef bint replaces = member_of(condition, b"Replaces").type == BLITTABLE_TRUE
    cdef uint32_t collection = 0
    cdef Subject subject
    cdef Owners owners
    cdef Item stored
    cdef int code = collection_resolve(writer, command, &collection) or subject_start(writer, command, &subject)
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
    code = code or owners_find(writer, &rule, collection, body, stored.etag, &owners)
    return unique_refuse(&rule, &document, &owners, results, failure) if code == OK and owners.live_count else code


cdef void kept_field_write(const BlittableValue* condition, BlittableValue document, Output* json) noexcept nogil:
    cdef BlittableValue path = member_of(condition, b"KeptPath")
    cdef bint has_holder = False
    cdef BlittableValue value = value_at(&document, &path, &has_holder)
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
