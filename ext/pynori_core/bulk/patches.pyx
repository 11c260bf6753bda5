"""Applies a patch command, which is a simple script or a JSON patch, to a document in the writer's thread.

The writer calls `patch_apply` through a pointer in the command. The command's body is a `PatchOrder`, the script's
steps if it has any, and the JSON of the arguments or operations. The document is written as JSON, changed with the
values of script_values.pyx, and turned into a put if it differs.

Wherever the general path (`pynori/documents/prepare.py`) might give another result or fail, the outcome is
PATCH_DECLINED, and nothing is written.
"""

from libc.string cimport memmove

from pynori_core.documents cimport EXPECT_ANY, FORM_FULL, Command, item_write

cdef extern from "pynori_patch.h":
    enum:
        COMMAND_PATCH "PYN_COMMAND_PATCH"
        PATCH_DECLINED "PYN_PATCH_DECLINED"
        PATCH_UNCHANGED "PYN_PATCH_UNCHANGED"
        PATCH_CHANGED "PYN_PATCH_CHANGED"
    ctypedef struct PatchOrder "pyn_patch_order":
        int (*apply)(const void* command, const void* tables, const void* item, void* records) noexcept nogil
        uint32_t returns_document
        uint32_t step_count
        uint32_t texts_size

cdef enum:
    PATCH_TEXT_BYTES_MAX = 262144      # of the JSON of a document, before and after
    PATCH_VALUES_BYTES_MAX = 1048576   # of the values of one patch, which bounds its time
    OPERATIONS_MAX = 256               # of a JSON patch
    POSITION_DIGITS_MAX = 9


cdef int patch_apply(const void* given, const void* tables, const void* item, void* records) noexcept nogil:
    cdef const Command* command = <const Command*>given
    cdef Change change = Change(<const DocumentTables*>tables, <const Item*>item, Span(NULL, 0), Span(NULL, 0))
    cdef char vector[VECTOR_TEXT_MAX]
    cdef size_t vector_size = 0
    cdef Output before, after
    cdef int outcome = PATCH_DECLINED
    output_init(&before, PATCH_TEXT_BYTES_MAX)
    output_init(&after, PATCH_TEXT_BYTES_MAX)
    if item_write(change.tables, change.item, FORM_FULL, &before, vector, &vector_size) == OK and (
            command.header.expected == EXPECT_ANY
            or spells(Span(command.expected_text, command.header.expected_text_size), vector, vector_size)):
        change.before = Span(before.data, before.size)
        patch_run(command, &change, &after)
        change.after = Span(after.data, after.size)
        if after.size and after.failure == OK:
            outcome = patch_put(&change, <Output*>records)
    output_release(&before)
    output_release(&after)
    return outcome


cdef void patch_run(const Command* command, const Change* change, Output* output) noexcept nogil:
    """Writes the patched document, or nothing."""
    cdef const Item* item = change.item
    cdef Span document = change.before
    cdef const uint8_t* stored_steps = command.body + sizeof(PatchOrder)
    cdef const uint8_t* json
    cdef const Step* root
    # For the script engine, `id(this)` is the id as the command spells it.
    cdef bint is_own_id = spells(Span(item.id, item.header.id_size), <const char*>command.id, command.header.id_size)
    cdef PatchOrder order
    cdef Span given
    cdef Run run
    memcpy(&order, command.body, sizeof(PatchOrder))
    json = stored_steps + order.step_count * sizeof(StoredStep) + order.texts_size
    given = Span(json, command.body + command.header.body_size - json)
    memset(&run, 0, sizeof(Run))
    run.tables = <DocumentTables*>change.tables
    arena_init(&run.arena, PATCH_VALUES_BYTES_MAX)
    if order.step_count == 0:
        if has_plain_strings(document) and has_plain_strings(given):
            operations_run(&run, given, document, output)
    elif is_own_id and is_plain_json(document) and is_plain_json(given):
        root = steps_restore(&run, stored_steps, order.step_count)
        if root != NULL:
            document_run(&run, root, document, given, output)
    arena_release(&run.arena)


cdef int patch_put(const Change* change, Output* records) noexcept nogil:
    cdef Builders builders = Builders(builder_borrow(), builder_borrow())
    cdef CommandParts parts
    cdef ErrorDetail error
    cdef int outcome = PATCH_DECLINED
    cdef Difference difference = NOT_A_DOCUMENT
    if builders.document != NULL and builders.other != NULL:
        difference = change_parse(change, &builders)
    if difference == SAME:
        outcome = PATCH_UNCHANGED
    elif difference == DIFFERENT:
        memset(&parts, 0, sizeof(CommandParts))
        error_clear(&error)
        parts.kind = COMMAND_PUT
        parts.id, parts.id_size = change.item.id, change.item.header.id_size
        if put_body(&parts, builders.document) and command_make(records, &parts, &error) == OK:
            outcome = PATCH_CHANGED
    builders_return(&builders)
    return outcome


# ---- JSON Patch: add, replace and remove

cdef bint has_plain_strings(Span text) noexcept nogil:
    """Whether each string has only one spelling, so that names can be compared as they stand."""
    cdef const uint8_t* here = text.data
    cdef const uint8_t* end = here + text.size
    while here != NULL:
        here = <const uint8_t*>memchr(here, c'"', end - here)
        if here == NULL:
            return True
        here = string_end(here, end)
    return False


cdef void operations_run(Run* run, Span text, Span document, Output* output) noexcept nogil:
    cdef Value root = value_of(run, document)
    cdef Value listed = value_of(run, text)
    cdef Container* operations
    cdef Value operation
    cdef size_t index
    if listed.kind != ARRAY or root.kind != OBJECT:
        return
    operations = opened(run, listed)
    if operations.count > OPERATIONS_MAX:
        return
    for index in range(operations.count):
        operation = member_value(run, &operations.members[index])
        if operation.kind != OBJECT or not operation_run(run, opened(run, operation), root) or run.given_up:
            return
    value_write(run, output, root, 0)
    if run.given_up:
        output.size = 0


cdef bint operation_run(Run* run, Container* operation, Value holder) noexcept nogil:
    cdef Value kind = member_value(run, member_find(operation, Span(<const uint8_t*>b"op", 2)))
    cdef Value path = member_value(run, member_find(operation, Span(<const uint8_t*>b"path", 4)))
    cdef Member* value = member_find(operation, Span(<const uint8_t*>b"value", 5))
    cdef const uint8_t* end = path.text.data + path.text.size
    cdef const uint8_t* slash = path.text.data
    cdef Member* member
    cdef Span name
    if kind.kind != STRING or path.text.size == 0 or slash[0] != c'/' or memchr(slash, c'~', path.text.size) != NULL:
        return False
    while True:
        if holder.kind < ARRAY:
            return False
        name.data = slash + 1
        slash = <const uint8_t*>memchr(name.data, c'/', end - name.data)
        name.size = (end if slash == NULL else slash) - name.data
        member = pointed_member(opened(run, holder), <Kind>holder.kind, name)
        if slash == NULL:
            break
        holder = member_value(run, member)
    if spells(kind.text, "remove", 6) and member != NULL:
        holder.container.count -= 1
        memmove(member, member + 1, (holder.container.members + holder.container.count - member) * sizeof(Member))
        return True
    if spells(kind.text, "add", 3):
        member = member if member != NULL and holder.kind == OBJECT else added_member(run, holder, name)
    elif not spells(kind.text, "replace", 7):
        return False
    if member == NULL or value == NULL:
        return False
    member[0] = Member(member.name, value.text, scalar(UNREAD, 0))
    return True


cdef Member* pointed_member(Container* container, Kind kind, Span name) noexcept nogil:
    if kind == OBJECT:
        return member_find(container, name)
    return &container.members[position_of(name)] if position_of(name) < container.count else NULL


cdef Member* added_member(Run* run, Value holder, Span name) noexcept nogil:
    """A new property, or room in an array. NULL: there is no such position."""
    cdef Container* container = holder.container
    cdef size_t count = container.count
    cdef size_t position = count if holder.kind == OBJECT or spells(name, "-", 1) else position_of(name)
    if position > count or member_add(run, container, name, Span(NULL, 0)) == NULL:
        return NULL
    memmove(container.members + position + 1, container.members + position, (count - position) * sizeof(Member))
    return container.members + position


cdef size_t position_of(Span text) noexcept nogil:
    """Parse an array index of a JSON pointer. Return the largest size_t if the text is not one."""
    cdef size_t position = 0
    cdef size_t index
    if not 0 < text.size <= POSITION_DIGITS_MAX or (text.data[0] == c'0' and text.size > 1):
        return <size_t>-1
    for index in range(text.size):
        if not c'0' <= text.data[index] <= c'9':
            return <size_t>-1
        position = 10 * position + text.data[index] - c'0'
    return position
