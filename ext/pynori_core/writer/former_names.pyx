"""Refuses a put that would hide a value under the former name of a field.

A class reads a renamed field from its former name only in an object that lacks the current one. So an object with both
has a *hidden* value, which the class ignores, and drops at its next write. An increment of the missing current name
would be enough for that.

**Invariant:** a write of a client leaves the hidden values of a stored document as they are, or leaves fewer. Values
that were hidden before the name was recorded thus stay until a migration chooses.

The former names are among the unique rules, under the empty key (pynori/documents/TABLES.md).
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport E_INVALID, OK, Output, error_set, output_byte, output_clear
from pynori_core.documents cimport ITEM_FROM_INDEX, Command, CommandFailure, Item, Text, key_order
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_NULL, BLITTABLE_OBJECT, BlittableValue, blittable_count, blittable_equal, blittable_get,
    blittable_property, blittable_string, json_write,
)

cdef enum:
    REFUSAL_HIDDEN = 31                # ErrorDetail.offset of an E_INVALID; `refusal_name` lists all refusals
    FIRST_STATE = 1                    # the bit of state 0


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
    cdef size_t new_count = hidden_values_append(new_values, former, &document, FIRST_STATE)
    if new_count == 0:
        return OK
    cdef int code = subject_row(writer, subject, &stored)
    if code != OK:
        return code
    document = root_of(stored.body, stored.body_size)
    output_clear(old_values)
    cdef size_t old_count = hidden_values_append(old_values, former, &document, FIRST_STATE)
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
                                 uint64_t states) noexcept nogil:
    """Write the JSON of the hidden values within a value, and count them. Each object is visited at most once.

    `states` has a bit for each state of the former name's automaton that the way to the value leads to.
    """
    cdef BlittableValue steps = member_of(former, b"Steps")
    cdef BlittableValue inner
    cdef Text name = Text(NULL, 0)
    cdef uint32_t index = 0
    cdef size_t count = 0
    if states and value.type == BLITTABLE_ARRAY:
        for index in range(blittable_count(value)):
            inner = element_of(value, index)
            count += hidden_values_append(output, former, &inner, states)
    if not states or value.type != BLITTABLE_OBJECT:
        return count
    if states & bit_of(member_of(former, b"Goal")) and has_tag(former, value):
        count = hidden_value_append(output, former, value)
    while blittable_count(&steps) and blittable_property(value, index, &name.data, &name.size, &inner) == OK:
        if inner.type >= BLITTABLE_OBJECT:
            count += hidden_values_append(output, former, &inner, states_after(&steps, states, name))
        index += 1
    return count


cdef inline uint64_t bit_of(BlittableValue state) noexcept nogil:
    return <uint64_t>1 << state.integer if 0 <= state.integer < 64 else 0


cdef uint64_t states_after(const BlittableValue* steps, uint64_t states, Text name) noexcept nogil:
    """Return the states that a property leads to. A step with an asterisk takes any."""
    cdef BlittableValue step, step_name
    cdef Text text = Text(NULL, 0)
    cdef uint64_t later_states = 0
    cdef uint32_t index
    for index in range(blittable_count(steps)):
        step = element_of(steps, index)
        step_name = element_of(&step, 1)
        blittable_string(&step_name, &text.data, &text.size)
        if not states & bit_of(element_of(&step, 0)):
            continue
        if (text.size == 1 and text.data[0] == c'*') or key_order(text.data, text.size, name.data, name.size) == 0:
            later_states |= bit_of(element_of(&step, 2))
    return later_states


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


cdef bint hidden_value_append(Output* output, const BlittableValue* former,
                              const BlittableValue* holder) noexcept nogil:
    """A null under the current name hides a value too, whereas one under the former name is no loss."""
    cdef BlittableValue current_name = member_of(former, b"Field")
    cdef BlittableValue former_name = member_of(former, b"Name")
    cdef BlittableValue hidden = property_named(holder, &former_name)
    if hidden.type <= BLITTABLE_NULL or property_named(holder, &current_name).type == 0:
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
