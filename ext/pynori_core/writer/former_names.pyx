"""Refuses a put that would hide a value under the former name of a field.

A class reads a renamed field from its former name only in an object that lacks the current one. So an object with both
has a *hidden* value, which the class ignores, and drops at its next write. An increment of the missing current name
would be enough for that.

**Invariant:** a write of a client leaves the hidden values of a stored document as they are, or leaves fewer. Values
that were hidden before the name was recorded thus stay until a migration chooses.

The former names are among the unique rules, under the empty key (pynori/documents/TABLES.md).
"""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp

from pynori_core.base cimport E_INVALID, OK, Output, error_set, output_byte, output_clear
from pynori_core.documents cimport ITEM_FROM_INDEX, Command, CommandFailure, Item, Text
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_NULL, BLITTABLE_OBJECT, BlittableValue, blittable_count, blittable_equal, blittable_get,
    blittable_property, blittable_string, json_write,
)

cdef enum:
    REFUSAL_HIDDEN = 31                # ErrorDetail.offset of an E_INVALID; `refusal_name` lists all refusals


cdef inline bint is_hidden_refusal(const CommandFailure* failure) noexcept nogil:
    return failure.code == E_INVALID and failure.detail.offset == REFUSAL_HIDDEN


cdef int check_former_names(Writer* writer, const Command* command, Subject* subject,
                            CommandFailure* failure) noexcept nogil:
    """Examine a put of a document that exists."""
    if command.header.exact or command.header.flags & ITEM_FROM_INDEX or writer.unique.is_committed:
        return OK
    cdef BlittableValue all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
    cdef BlittableValue by_collection = member_of(&all_rules, b"")
    cdef BlittableValue former_names = root_of(NULL, 0)
    cdef BlittableValue former
    cdef uint32_t index
    cdef int code = OK
    blittable_get(&by_collection, <const char*>command.collection_key, command.header.collection_key_size,
                  &former_names)
    for index in range(blittable_count(&former_names)):
        former = element_of(&former_names, index)
        code = code or check_former_name(writer, subject, &former, failure)
    return code


cdef int check_former_name(Writer* writer, Subject* subject, const BlittableValue* former,
                           CommandFailure* failure) noexcept nogil:
    cdef Output* new_values = &writer.unique.value
    cdef Output* old_values = &writer.unique.other_value
    cdef BlittableValue document = root_of(subject.body, subject.body_size)
    cdef Item stored
    output_clear(new_values)
    cdef size_t new_count = hidden_values_append(new_values, former, &document, 0)
    if new_count == 0:
        return OK
    cdef int code = subject_row(writer, subject, &stored)
    if code != OK:
        return code
    document = root_of(stored.body, stored.body_size)
    output_clear(old_values)
    cdef size_t old_count = hidden_values_append(old_values, former, &document, 0)
    code = new_values.failure or old_values.failure
    if code != OK or new_count < old_count or are_same_bytes(new_values, old_values):
        return code
    cdef BlittableValue refusal = member_of(former, b"Refusal")
    cdef Text text = Text(NULL, 0)
    blittable_string(&refusal, &text.data, &text.size)
    error_set(&failure.detail, E_INVALID, b"document '%.*s' %.*s", shown_size(subject.id, subject.id_size), subject.id,
              <int>text.size, text.data)
    failure.detail.offset = REFUSAL_HIDDEN
    return E_INVALID


cdef size_t hidden_values_append(Output* output, const BlittableValue* former, const BlittableValue* value,
                                 uint32_t depth) noexcept nogil:
    """Write the JSON of the hidden values within a value that `depth` names of the path lead to, and count them."""
    cdef BlittableValue path = member_of(former, b"Path")
    cdef BlittableValue repeats = member_of(former, b"Repeats")
    cdef BlittableValue step = element_of(&path, depth)
    cdef bint is_holder = depth + 1 == blittable_count(&path)
    cdef BlittableValue inner
    cdef Text name = Text(NULL, 0)
    cdef uint32_t index = 0
    cdef size_t count = 0
    if value.type == BLITTABLE_ARRAY:
        for index in range(blittable_count(value)):
            inner = element_of(value, index)
            count += hidden_values_append(output, former, &inner, depth)
        return count
    if value.type != BLITTABLE_OBJECT:
        return 0
    if is_holder and has_tag(former, value):
        count = hidden_value_append(output, value, &step, member_of(former, b"Name"))
    if is_holder and blittable_count(&repeats) == 0:
        return count
    while blittable_property(value, index, &name.data, &name.size, &inner) == OK:
        if not is_holder and is_step_to(&step, name):
            count += hidden_values_append(output, former, &inner, depth + 1)
        elif has_step_to(&repeats, name):
            count += hidden_values_append(output, former, &inner, depth)
        index += 1
    return count


cdef bint has_tag(const BlittableValue* former, const BlittableValue* holder) noexcept nogil:
    """Return whether an object is of a class that a former name concerns."""
    cdef BlittableValue tags = member_of(former, b"Tags")
    cdef BlittableValue tag_name = member_of(former, b"TagName")
    cdef BlittableValue own_tag = property_named(holder, &tag_name)
    cdef BlittableValue tag
    cdef uint32_t index
    for index in range(blittable_count(&tags)):
        tag = element_of(&tags, index)
        if (tag.type == BLITTABLE_NULL) if own_tag.type <= BLITTABLE_NULL else blittable_equal(&tag, &own_tag):
            return True
    return blittable_count(&tags) == 0


cdef bint is_step_to(const BlittableValue* step, Text name) noexcept nogil:
    """Return whether a name of a path stands for a property. An asterisk stands for any."""
    cdef Text text = Text(NULL, 0)
    blittable_string(step, &text.data, &text.size)
    if text.size == 1 and text.data[0] == c'*':
        return True
    return text.size == name.size and (name.size == 0 or not memcmp(text.data, name.data, name.size))


cdef bint has_step_to(const BlittableValue* steps, Text name) noexcept nogil:
    cdef BlittableValue step
    cdef uint32_t index
    for index in range(blittable_count(steps)):
        step = element_of(steps, index)
        if is_step_to(&step, name):
            return True
    return False


cdef bint hidden_value_append(Output* output, const BlittableValue* holder, const BlittableValue* current_name,
                              BlittableValue former_name) noexcept nogil:
    """A null under the current name hides a value too, whereas one under the former name is no loss."""
    cdef BlittableValue hidden = property_named(holder, &former_name)
    if hidden.type <= BLITTABLE_NULL or property_named(holder, current_name).type == 0:
        return False
    json_write(output, &hidden)
    output_byte(output, c',')
    return True


cdef BlittableValue property_named(const BlittableValue* holder, const BlittableValue* name) noexcept nogil:
    """The result has the type 0 if there is no such property."""
    cdef BlittableValue value = root_of(NULL, 0)
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    blittable_string(name, &text, &size)
    blittable_get(holder, <const char*>text, size, &value)
    return value
