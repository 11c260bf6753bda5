"""Applies a patch inside the writer, so that no other write can come between reading and changing the document.

This is a fast path for the common case. To *decline* a patch is to refuse its batch, whose caller then prepares it
outside the writer. A patch is declined:

- if the document is missing, large or in conflict, or if the patch's own function declines;
- if the results or the changed pages of the transaction have grown too large;
- if the same batch has already written the document, and the patch could observe its change vector. Outside the writer
  such a document has no change vector yet, and both paths must give the same result;
- if it changes a document in a collection with a schema, because the validator needs the GIL.
"""

from libc.string cimport memchr, memcpy

from pynori_core.base cimport E_INVALID, OK, Output, atomic_load_pointer, error_set, output_init, output_release
from pynori_core.documents cimport (
    COMMAND_CHECK, EXPECT_ANY, FORM_FULL, Batch, Command, CommandFailure, CommandHeader, Item, ResultHeader,
    command_decode, item_vector, item_write,
)
from pynori_core.storage cimport PAGE_SIZE, Env

cdef extern from "pynori_patch.h":
    enum:
        COMMAND_PATCH "PYN_COMMAND_PATCH"
        PATCH_DECLINED "PYN_PATCH_DECLINED"
        PATCH_CHANGED "PYN_PATCH_CHANGED"
    ctypedef struct PatchOrder "pyn_patch_order":
        int (*apply)(const void* command, const void* tables, const void* item, void* records) noexcept nogil
        unsigned int returns_document

# A short command may stand for a large document, so the bounds of a merged transaction do not hold for patches.
cdef enum:
    PATCHED_BYTES_MAX = 65536          # of a stored document
    PATCH_RESULTS_BYTES_MAX = 524288   # of the results of a batch before a patch
    PATCH_TXN_BYTES_MAX = 33554432     # of the pages that the transaction has changed before a patch


def first_patched_id(Batch batch not None):
    """Return the id of the first document that a batch patches, or None."""
    cdef size_t position = 0
    cdef Command command
    while position < batch.records.size:
        command_decode(batch.records.data + position, &command)
        if command.header.kind == COMMAND_PATCH:
            return (<const char*>command.id)[:command.header.id_size].decode()
        position += command.header.size
    return None


cdef int patch(Writer* writer, const Command* command, Output* results, CommandFailure* failure) noexcept nogil:
    cdef size_t start = results.size
    cdef PatchOrder order
    cdef Subject subject
    cdef Item item
    cdef int code = subject_start(writer, command, &subject)
    if code == OK and subject.exists:
        code = subject_row(writer, &subject, &item)
    if code != OK:
        return code
    if not subject.exists or item.body_size > PATCHED_BYTES_MAX:
        return patch_decline(failure)
    if item.header.user_txn == writer.user_txn and may_see_version(command):
        return patch_decline(failure)
    if start > PATCH_RESULTS_BYTES_MAX \
            or (<Env*>writer_txn(writer).env).writer.touched_pages * PAGE_SIZE > PATCH_TXN_BYTES_MAX:
        return patch_decline(failure)
    memcpy(&order, command.body, sizeof(PatchOrder))
    code = patch_apply(writer, command, &order, &subject, &item, results, failure)
    if code == OK and order.returns_document:
        code = subject_start(writer, command, &subject) or subject_row(writer, &subject, &item)
        code = code or item_write(&writer.tables, &item, FORM_FULL, results, NULL, NULL)
        (<ResultHeader*>(results.data + start)).size = <uint32_t>(results.size - start)
    return code


cdef int patch_apply(Writer* writer, const Command* command, const PatchOrder* order, Subject* subject,
                     const Item* item, Output* results, CommandFailure* failure) noexcept nogil:
    """Run the patch. A change is written as a put. Otherwise the result is a check's, with the stored version."""
    cdef const uint8_t* validated_keys = <const uint8_t*>atomic_load_pointer(&writer.validated_keys)
    cdef Output records
    cdef Command made
    cdef int outcome, code
    output_init(&records, 0)
    outcome = order.apply(command, &writer.tables, item, &records)
    if outcome == PATCH_CHANGED:
        command_decode(records.data, &made)
        if validated_keys != NULL and is_in_collections(validated_keys, &made):
            code = patch_decline(failure)
        else:
            code = put(writer, &made, results, failure)
    elif outcome == PATCH_DECLINED or item.header.user_txn == writer.user_txn:
        code = patch_decline(failure)
    else:
        code = result_unchanged(writer, subject, item, results)
    output_release(&records)
    return code


cdef int result_unchanged(Writer* writer, Subject* subject, const Item* item, Output* results) noexcept nogil:
    """Append the result of a check, which describes the stored version."""
    cdef CommandHeader header
    cdef Command check
    header.kind = COMMAND_CHECK
    check.header = &header
    subject.id, subject.id_size = item.id, item.header.id_size
    subject.etag, subject.last_modified, subject.flags = item.etag, item.header.last_modified, item.header.flags
    return result_append(writer, &check, subject, item.header.collection,
                         item_vector(&writer.tables, item, writer.vector), results)


cdef bint may_see_version(const Command* command) noexcept nogil:
    """Whether it expects a change vector, or may name something of the metadata."""
    cdef size_t size = command.header.body_size - sizeof(PatchOrder)
    return command.header.expected != EXPECT_ANY or memchr(command.body + sizeof(PatchOrder), c'@', size) != NULL


cdef int patch_decline(CommandFailure* failure) noexcept nogil:
    error_set(&failure.detail, E_INVALID, b"the patch has to be prepared outside the writer")
    return E_INVALID
