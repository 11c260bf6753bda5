"""Executes an *edit*: it tests a condition on some documents, and sets fields in those that match or deletes them.

**Invariant:** the condition is tested on the very version that is changed. An edit is a batch of its own. Its first
command has the *plan* (`pynori/documents/edits.py`), and each further one the id of a *candidate*, so that locks and
transactions know which documents it may change. The whole edit has two results: one whose payload is an
`EditSummary`, and that of the last match. A *fence* is a candidate that expects a change vector, and is only checked.

The writer *declines* an edit if one evaluation is undecided, or if it would keep other writes waiting for long. Nothing
is written then, and the client does the work. An edit without a match is refused too, which saves its sync.
"""

from libc.math cimport fabs, signbit
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memchr, memcmp, memmove, memset, strlen

from pynori_core.base cimport (
    E_INVALID, OK, ErrorDetail, Output, atomic_load_pointer, error_clear, error_set, output_append, output_byte,
    output_decimal, output_init, output_release,
)
from pynori_core.conditions cimport (
    SCALAR_DECIMAL, SCALAR_FLOAT, SCALAR_INTEGER, TEXT_BYTES_PER_STEP, Evaluation, Scalar, condition_holds, element_of,
    give_up, is_word, may_go_on, member_of, number_compute, root_of, type_fits,
)
from pynori_core.documents cimport (
    COMMAND_CHECK, COMMAND_DELETE, COMMAND_PUT, EXPECT_ANY, FORM_FULL, ITEM_FROM_INDEX, Batch, Command, CommandFailure,
    CommandHeader, CommandParts, Item, ResultHeader, builder_borrow, builder_return, command_collection, command_decode,
    command_make, item_write,
)
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_NUMBER_TEXT, BLITTABLE_OBJECT, BLITTABLE_STRING, BLITTABLE_TRUE, JSON_DOCUMENT,
    JSON_FINITE, BlittableValue, Builder, blittable_count, blittable_get, blittable_property, blittable_string,
    json_parse, json_write, json_write_double, json_write_string,
)
from pynori_core.storage cimport PAGE_SIZE, Env

from pynori_core.encoding import blittable_bytes

cdef enum:
    COMMAND_EDIT = 65                  # beside the CommandKinds of documents/command.pxd; no result has this kind
    EDIT_RESULT_COUNT = 2
    REFUSAL_DECLINED = 15              # ErrorDetail.offset of an E_INVALID; see pynori/documents/editing.py
    REFUSAL_NO_MATCH = 16
    EDIT_STEPS_MAX = 2000000           # of all evaluations, which is some tens of milliseconds
    RENAME_DEPTH_MAX = 32              # of a path, which bounds a recursion
    FLOAT_DIGITS_MAX = 17
    PLAIN_SCALE_MAX = 6                # With more digits after the point, a Decimal may be written with an exponent.
    EDITED_BYTES_MAX = 1048576         # of a document that is updated
    EDIT_TXN_BYTES_MAX = 33554432      # of the pages that the transaction has changed before an update

cdef packed struct EditSummary:        # Receipts store it, and pynori/documents/editing.py reads it.
    uint32_t match_count
    uint32_t later_count               # of the candidates after the last match

cdef struct Edit:                      # while its batch is executed
    BlittableValue plan
    BlittableValue old_path            # of a rename, or else of the type 0
    BlittableValue new_path
    Evaluation evaluation
    Claim claim
    uint32_t candidates_left
    uint32_t match_count
    int64_t match_count_max
    size_t match_offset                # in the results, where that of the last match follows the summary
    bint has_changed                   # the current document


def edit_batch(bytes plan_json not None, str collection not None, list ids not None):
    """Return the batch of an edit. Documents outside the collection never match, unless that is ""."""
    cdef Batch batch = Batch()
    cdef bytes plan = blittable_bytes(plan_json)
    cdef BlittableValue root = root_of(plan, len(plan))
    cdef BlittableValue fence = member_of(&root, b"Fence")
    cdef bint has_fence = fence.type == BLITTABLE_ARRAY
    cdef bytes name = collection.encode()
    cdef CommandHeader header
    memset(&header, 0, sizeof(CommandHeader))
    header.kind = COMMAND_EDIT
    header.spelling = len(ids) + has_fence  # A command without an id has no other use for it.
    batch.add_plain(&header, NULL, plan, len(plan))
    if has_fence:
        batch.add(COMMAND_EDIT, string_at(&fence, 0), string_at(&fence, 1), None, NULL, NULL, 0, NULL, 0)
    for id in ids:
        batch.add(COMMAND_EDIT, id, None, None, NULL, NULL, 0, name, len(name))
    if member_of(&root, b"Deletes").type != BLITTABLE_TRUE:
        batch.body_bytes += len(plan)      # so that a full disk refuses it
    return batch


cdef str string_at(const BlittableValue* strings, size_t index):
    """Return an item of a list, or "" if it is not a string."""
    cdef BlittableValue item = element_of(strings, index)
    cdef const uint8_t* text
    cdef size_t size
    return (<const char*>text)[:size].decode() if blittable_string(&item, &text, &size) == OK else ""


def result_count(Batch batch not None):
    """Return the number of results of a batch without guards. If it is an edit, nothing may follow the candidates."""
    if batch.records.size and (<const CommandHeader*>batch.records.data).kind == COMMAND_EDIT:
        return EDIT_RESULT_COUNT
    return len(batch)


cdef int edit_execute(Writer* writer, Edit* edit, const Command* command, Output* results,
                      CommandFailure* failure) noexcept nogil:
    cdef size_t start = results.size
    cdef BlittableValue rename
    cdef int code = OK
    if command.header.id_size == 0:
        memset(edit, 0, sizeof(Edit))
        edit.plan = root_of(command.body, command.header.body_size)
        rename = member_of(&edit.plan, b"Rename")
        edit.old_path = element_of(&rename, 0)
        edit.new_path = element_of(&rename, 1)
        edit.claim = claim_begin(writer, &edit.plan, &edit.evaluation)
        edit.candidates_left = <uint32_t>command.header.spelling
        edit.evaluation.has_class = member_of(&edit.plan, b"Type").type == BLITTABLE_ARRAY
        edit.evaluation.steps_left = EDIT_STEPS_MAX
        edit.match_count_max = member_of(&edit.plan, b"Limit").integer
        summary_begin(edit, results)
    elif edit.candidates_left == 0:
        return edit_refuse(failure, REFUSAL_DECLINED)
    else:
        edit.candidates_left -= 1
        if command.header.expected != EXPECT_ANY:
            code = fence_check(writer, command, failure)
        elif edit.match_count < edit.match_count_max:
            code = edit_candidate(writer, edit, command, results, failure) or results.failure
        if code == OK and results.size > start:
            summary_add_match(edit, results, start)
    if code == OK and edit.evaluation.is_undecided:
        return edit_refuse(failure, REFUSAL_DECLINED)
    if code == OK and edit.candidates_left == 0 and edit.match_count == 0:
        return edit_refuse(failure, REFUSAL_OUTDATED if has_lost_candidate(edit) else REFUSAL_NO_MATCH)
    return code


cdef int fence_check(Writer* writer, const Command* command, CommandFailure* failure) noexcept nogil:
    """Decline the edit unless a document has the expected change vector."""
    cdef Subject subject
    cdef CommandFailure mismatch
    memset(&mismatch, 0, sizeof(CommandFailure))
    cdef int code = subject_start(writer, command, &subject) or check_expected(writer, command, &subject, &mismatch)
    free(mismatch.actual)
    return code if mismatch.detail.code == OK else edit_refuse(failure, REFUSAL_DECLINED)


cdef void summary_begin(Edit* edit, Output* results) noexcept nogil:
    cdef EditSummary summary = EditSummary(0, 0)
    cdef ResultHeader header
    memset(&header, 0, sizeof(ResultHeader))
    header.kind = COMMAND_CHECK
    header.size = sizeof(ResultHeader) + sizeof(EditSummary)
    output_append(results, &header, sizeof(ResultHeader))
    output_append(results, &summary, sizeof(EditSummary))
    edit.match_offset = results.size


cdef void summary_add_match(const Edit* edit, Output* results, size_t start) noexcept nogil:
    """Let the result at `start` replace that of the match before."""
    cdef EditSummary* summary = <EditSummary*>(results.data + edit.match_offset - sizeof(EditSummary))
    summary.match_count = edit.match_count
    summary.later_count = edit.candidates_left
    memmove(results.data + edit.match_offset, results.data + start, results.size - start)
    results.size -= start - edit.match_offset


cdef int edit_refuse(CommandFailure* failure, int refusal) noexcept nogil:
    error_set(&failure.detail, E_INVALID, b"the edit has changed nothing")
    failure.detail.offset = refusal
    return E_INVALID


cdef inline bint is_edit_refusal(const CommandFailure* failure) noexcept nogil:
    return failure.code == E_INVALID and failure.detail.offset in (REFUSAL_DECLINED, REFUSAL_NO_MATCH)


cdef inline bint has_lost_candidate(const Edit* edit) noexcept nogil:
    return edit.claim.is_given and not edit.claim.is_unchanged


cdef int edit_candidate(Writer* writer, Edit* edit, const Command* command, Output* results,
                        CommandFailure* failure) noexcept nogil:
    cdef size_t start = results.size
    cdef uint32_t collection = 0
    cdef bint is_first = True
    cdef bint has_other_spelling = False
    cdef Subject subject
    cdef Item item
    cdef int code = subject_start(writer, command, &subject)
    if code == OK and subject.conflicted:
        give_up(&edit.evaluation)
    if code == OK and subject.exists and command.header.collection_size:
        code = collection_resolve(writer, command, &collection)
    if code == OK and edit.old_path.type == 0:     # The migration that renames a field lists its ids in lower case.
        code = spelling_compare(writer, command, &subject, &has_other_spelling)
    if code != OK or not subject.exists or has_other_spelling or (
            command.header.collection_size and collection != subject.cover.collection):
        edit.claim.is_unchanged = False
        return code
    code = subject_row(writer, &subject, &item)
    if code != OK:
        return code
    if edit.claim.is_given and item.etag > edit.claim.etag:
        edit.claim.is_unchanged = False    # `claim_check` finds it again if it still matters.
        return OK
    if not edit_matches(writer, edit, &item):
        return OK
    if edit.claim.is_given:
        code = claim_check(writer, &edit.claim, &edit.plan, &edit.evaluation, &item, &is_first)
    if code != OK or edit.evaluation.is_undecided:
        return code
    if not is_first:
        return edit_refuse(failure, REFUSAL_OUTDATED)
    edit.match_count += 1
    if member_of(&edit.plan, b"Deletes").type == BLITTABLE_TRUE:
        return edit_write(writer, edit, &item, NULL, results, failure)
    code = edit_update(writer, edit, &subject, &item, results, failure)
    if code == OK and results.size > start and edit.match_count_max == 1:
        code = subject_start(writer, command, &subject) or subject_row(writer, &subject, &item)
        code = code or item_write(&writer.tables, &item, FORM_FULL, results, NULL, NULL)
        (<ResultHeader*>(results.data + start)).size = <uint32_t>(results.size - start)
    return code


cdef bint edit_matches(Writer* writer, Edit* edit, const Item* item) noexcept nogil:
    cdef Evaluation* evaluation = &edit.evaluation
    evaluation_turn_to(evaluation, item)
    if item.header.flags & ITEM_FROM_INDEX:
        return give_up(evaluation)
    if not edit_fits(edit, evaluation.document):
        return False
    if edit.old_path.type != 0 and renamed_value(edit).type == 0:
        return False
    return condition_holds(evaluation, member_of(&edit.plan, b"Where")) and not evaluation.is_undecided


cdef bint edit_fits(Edit* edit, BlittableValue document) noexcept nogil:
    cdef Evaluation* evaluation = &edit.evaluation
    if evaluation.has_class and not type_fits(evaluation, member_of(&edit.plan, b"Type"), document):
        give_up(evaluation)
    return not evaluation.is_undecided


cdef int edit_update(Writer* writer, Edit* edit, Subject* subject, const Item* item, Output* results,
                     CommandFailure* failure) noexcept nogil:
    cdef uint64_t page_count = (<Env*>writer_txn(writer).env).writer.touched_pages
    cdef Builder* builder = builder_borrow()
    cdef int code = OK
    if builder == NULL or item.body_size > EDITED_BYTES_MAX or page_count * PAGE_SIZE > EDIT_TXN_BYTES_MAX:
        give_up(&edit.evaluation)
    elif edit_build(edit, builder):
        if edit.has_changed or member_of(&edit.plan, b"Rewrites").type == BLITTABLE_TRUE:
            code = edit_write(writer, edit, item, builder, results, failure)
        else:
            code = result_unchanged(writer, subject, item, results)
    if builder != NULL:
        builder_return(builder)
    return code


cdef bint edit_build(Edit* edit, Builder* builder) noexcept nogil:
    """Build the new version by way of its JSON, so that it passes the checks of any put. False: it is undecided."""
    cdef BlittableValue assignments = member_of(&edit.plan, b"Set")
    cdef Output json
    output_init(&json, 2 * EDITED_BYTES_MAX)
    edit.has_changed = edit.old_path.type != 0
    if edit.old_path.type != 0:
        renamed_write(edit, edit.evaluation.document, 0, True, True, &json)
    else:
        assigned_write(edit, &edit.evaluation.document, &assignments, True, &json)
    if may_go_on(&edit.evaluation, json.size // TEXT_BYTES_PER_STEP):
        if json.failure or json_parse(builder, json.data, json.size, JSON_DOCUMENT | JSON_FINITE, NULL, NULL) != OK:
            give_up(&edit.evaluation)
    output_release(&json)
    return not edit.evaluation.is_undecided and edit_fits(edit, root_of(builder.data, builder.size))


cdef int edit_write(Writer* writer, Edit* edit, const Item* item, const Builder* builder, Output* results,
                    CommandFailure* failure) noexcept nogil:
    """Execute an ordinary put of a builder's document or, without one, a delete."""
    cdef const uint8_t* validated_keys = <const uint8_t*>atomic_load_pointer(&writer.validated_keys)
    cdef CommandParts parts
    cdef ErrorDetail error
    cdef Command command
    cdef Output records
    memset(&parts, 0, sizeof(CommandParts))
    parts.kind = COMMAND_DELETE if builder == NULL else COMMAND_PUT
    parts.id = item.id
    parts.id_size = item.header.id_size
    if builder != NULL:
        command_collection(builder, &parts.collection, &parts.collection_size)
        parts.body = builder.data
        parts.body_size = builder.size
    error_clear(&error)
    output_init(&records, 0)
    cdef int code = OK
    if command_make(&records, &parts, &error) != OK:
        give_up(&edit.evaluation)
    else:
        command_decode(records.data, &command)
        if builder == NULL:
            code = delete(writer, &command, results, failure)
        elif command.header.make_id or (validated_keys != NULL and is_in_collections(validated_keys, &command)):
            give_up(&edit.evaluation)      # The validator of a schema needs the GIL.
        else:
            code = put(writer, &command, results, failure)
    output_release(&records)
    return code


# ---- the JSON of the new version

cdef inline bint is_named(const uint8_t* name, size_t size, const char* word) noexcept nogil:
    return size == strlen(word) and not memcmp(name, word, size)


cdef void name_write(Output* json, const uint8_t* name, size_t size) noexcept nogil:
    if json.size and json.data[json.size - 1] != c'{':
        output_byte(json, c',')
    json_write_string(json, name, size)
    output_byte(json, c':')


cdef void assigned_write(Edit* edit, const BlittableValue* stored, const BlittableValue* assignments, bint is_document,
                         Output* json) noexcept nogil:
    """Write an object with its assignments. Fields keep their places, and new ones follow."""
    cdef size_t lookup_steps = 1 + (blittable_count(stored) + blittable_count(assignments)) // TEXT_BYTES_PER_STEP
    cdef BlittableValue value, assignment
    cdef const uint8_t* name
    cdef size_t size
    cdef uint32_t index = 0
    if stored.type != BLITTABLE_OBJECT or assignments.type != BLITTABLE_OBJECT:
        give_up(&edit.evaluation)
    output_byte(json, c'{')
    while may_go_on(&edit.evaluation, lookup_steps) and blittable_property(stored, index, &name, &size, &value) == OK:
        index += 1
        if is_document and is_named(name, size, b"@metadata"):
            continue
        name_write(json, name, size)
        if blittable_get(assignments, <const char*>name, size, &assignment) == OK:
            assignment_write(edit, &assignment, value, json)
        else:
            json_write(json, &value)
    index = 0
    while blittable_property(assignments, index, &name, &size, &assignment) == OK:
        index += 1
        if not may_go_on(&edit.evaluation, lookup_steps) or (is_document and is_named(name, size, b"@metadata")):
            give_up(&edit.evaluation)
            return
        if blittable_get(stored, <const char*>name, size, &value) != OK:
            if not is_word(element_of(&assignment, 0), b"absent"):
                name_write(json, name, size)
                assignment_write(edit, &assignment, root_of(NULL, 0), json)
    if is_document:
        metadata_write(edit, json)
    output_byte(json, c'}')


cdef void assignment_write(Edit* edit, const BlittableValue* assignment, BlittableValue stored,
                           Output* json) noexcept nogil:
    cdef BlittableValue name = element_of(assignment, 0)
    cdef BlittableValue argument = element_of(assignment, 1)
    cdef size_t start = json.size
    cdef size_t size
    if is_word(name, b"fields"):
        assigned_write(edit, &stored, &argument, False, json)
        return
    if is_word(name, b"value") and argument.type != 0:
        json_write(json, &argument)
    elif is_word(name, b"number"):
        computed_write(&edit.evaluation, number_compute(&edit.evaluation, argument), &stored, json)
    elif is_word(name, b"items"):
        items_write(&edit.evaluation, assignment, &stored, json)
    else:
        give_up(&edit.evaluation)
    size = json.size - start
    if stored.type != 0:
        json_write(json, &stored)          # only to compare it
    if json.size != start + 2 * size or (size and memcmp(json.data + start, json.data + start + size, size)):
        edit.has_changed = True
    json.size = start + size


cdef bint is_long_number(const BlittableValue* value) noexcept nogil:
    """Return whether a number has more significant digits than any float is written with."""
    cdef Scalar number
    cdef size_t index
    cdef size_t count = 0
    if value.type != BLITTABLE_NUMBER_TEXT:
        return False
    number.size = 0
    blittable_string(value, &number.text, &number.size)
    for index in range(number.size):
        if number.text[index] == c'e' or number.text[index] == c'E':
            break
        if c'1' <= number.text[index] <= c'9' or (count and number.text[index] == c'0'):
            count += 1
    return count > FLOAT_DIGITS_MAX


cdef void computed_write(
    Evaluation* evaluation, Scalar result, const BlittableValue* stored, Output* json
) noexcept nogil:
    """Write a number as Python would. One that it might give an exponent or more digits is left to it."""
    cdef size_t start = json.size
    cdef bint is_zero = result.number == 0 and not signbit(result.number)
    if result.kind in (SCALAR_INTEGER, SCALAR_DECIMAL) and result.size <= PLAIN_SCALE_MAX:
        digits_write(result.integer, result.size, json)
    elif result.kind == SCALAR_FLOAT and (is_zero or 1e-4 <= fabs(result.number) < 1e15) and not is_long_number(stored):
        json_write_double(json, result.number)
        if json.failure == OK and memchr(json.data + start, c'.', json.size - start) == NULL:
            output_append(json, <const char*>b".0", 2)
    else:
        give_up(evaluation)


cdef void digits_write(int64_t digits, size_t scale, Output* json) noexcept nogil:
    """Write a number that has `scale` of its digits after the point."""
    cdef uint64_t magnitude = 0 - <uint64_t>digits if digits < 0 else <uint64_t>digits
    cdef uint64_t unit = 1
    for _ in range(scale):
        unit *= 10
    if digits < 0:
        output_byte(json, c'-')
    output_decimal(json, magnitude // unit)
    if scale:
        output_byte(json, c'.')
    while unit > 1:
        unit //= 10
        output_byte(json, c'0' + magnitude // unit % 10)


cdef void items_write(Evaluation* evaluation, const BlittableValue* assignment, const BlittableValue* stored,
                      Output* json) noexcept nogil:
    """Write a list without the items for which a condition holds, and with some others at its end."""
    cdef BlittableValue document = evaluation.document
    cdef BlittableValue added = element_of(assignment, 2)
    cdef uint32_t index
    if stored.type != BLITTABLE_ARRAY or added.type != BLITTABLE_ARRAY:
        give_up(evaluation)
        return
    output_byte(json, c'[')
    for index in range(blittable_count(stored)):
        evaluation.document = element_of(stored, index)
        if not condition_holds(evaluation, element_of(assignment, 1)):
            list_item_write(evaluation.document, json)
    evaluation.document = document
    for index in range(blittable_count(&added)):
        list_item_write(element_of(&added, index), json)
    output_byte(json, c']')


cdef void list_item_write(BlittableValue item, Output* json) noexcept nogil:
    if json.size and json.data[json.size - 1] != c'[':
        output_byte(json, c',')
    json_write(json, &item)


cdef void metadata_write(Edit* edit, Output* json) noexcept nogil:
    """Write the stored metadata, with the edit's `@write-id` in place of an earlier one."""
    cdef BlittableValue metadata = member_of(&edit.evaluation.document, b"@metadata")
    cdef BlittableValue write_id = member_of(&edit.plan, b"WriteId")
    cdef BlittableValue value
    cdef const uint8_t* name
    cdef size_t size
    cdef uint32_t index = 0
    name_write(json, b"@metadata", 9)
    output_byte(json, c'{')
    while blittable_property(&metadata, index, &name, &size, &value) == OK:
        index += 1
        if not is_named(name, size, b"@write-id"):
            name_write(json, name, size)
            json_write(json, &value)
    if write_id.type == BLITTABLE_STRING:
        name_write(json, b"@write-id", 9)
        json_write(json, &write_id)
    output_byte(json, c'}')


# ---- renames

cdef struct PathName:
    const uint8_t* data                # NULL: there is no name
    size_t size
    bint is_last


cdef PathName path_name(Edit* edit, const BlittableValue* path, uint32_t depth) noexcept nogil:
    cdef BlittableValue item = element_of(path, depth)
    cdef PathName name = PathName(NULL, 0, depth + 1 == blittable_count(path))
    if depth == RENAME_DEPTH_MAX or blittable_string(&item, &name.data, &name.size) != OK \
            or is_named(name.data, name.size, b"@metadata"):
        give_up(&edit.evaluation)
        name.data = NULL
    return name


cdef inline bint is_path_name(PathName wanted, const uint8_t* name, size_t size) noexcept nogil:
    return wanted.data != NULL and wanted.size == size and not memcmp(wanted.data, name, size)


cdef BlittableValue renamed_value(Edit* edit) noexcept nogil:
    """Return the value at the old path, which has the type 0 if it is missing. A list on the way is undecided."""
    cdef BlittableValue value = edit.evaluation.document
    cdef BlittableValue parent
    cdef PathName name
    cdef uint32_t depth
    for depth in range(blittable_count(&edit.old_path)):
        parent = value
        name = path_name(edit, &edit.old_path, depth)
        if parent.type == BLITTABLE_ARRAY:
            give_up(&edit.evaluation)
        if name.data == NULL or blittable_get(&parent, <const char*>name.data, name.size, &value) != OK:
            return root_of(NULL, 0)
    return value


cdef void renamed_write(Edit* edit, BlittableValue stored, uint32_t depth, bint is_on_old_path, bint is_on_new_path,
                        Output* json) noexcept nogil:
    """Write an object, which may be missing, without the old field and with the new one at its end.

    It is undecided if the new field exists, or if its path leads through something other than objects.
    """
    cdef PathName old = path_name(edit, &edit.old_path, depth) if is_on_old_path else PathName(NULL, 0, False)
    cdef PathName added = path_name(edit, &edit.new_path, depth) if is_on_new_path else PathName(NULL, 0, False)
    cdef BlittableValue value
    cdef const uint8_t* name
    cdef size_t size
    cdef uint32_t index = 0
    cdef bint is_old, is_added
    if stored.type not in (0, BLITTABLE_OBJECT):
        give_up(&edit.evaluation)
    output_byte(json, c'{')
    while may_go_on(&edit.evaluation, 1) and blittable_property(&stored, index, &name, &size, &value) == OK:
        index += 1
        is_old = is_path_name(old, name, size)
        is_added = is_path_name(added, name, size)
        if is_added and added.is_last:
            give_up(&edit.evaluation)
        if (is_old and old.is_last) or (depth == 0 and is_named(name, size, b"@metadata")):
            continue
        name_write(json, name, size)
        if is_old or is_added:
            renamed_write(edit, value, depth + 1, is_old, is_added, json)
        else:
            json_write(json, &value)
        if is_added:
            added.data = NULL
    if added.data != NULL:
        name_write(json, added.data, added.size)
        if added.is_last:
            value = renamed_value(edit)
            json_write(json, &value)
        else:
            renamed_write(edit, root_of(NULL, 0), depth + 1, False, True, json)
    if depth == 0:
        metadata_write(edit, json)
    output_byte(json, c'}')
