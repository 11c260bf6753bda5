"""Executes the commands of one batch in order, by dispatching on the kind of each.

The first failure ends the batch, and is reported with the position of its command. The caller (`merger.pyx`) undoes
the commands before it. On a shard, a command for a bucket of another shard is *misplaced*, and fails with E_FOREIGN.
"""

from libc.stdint cimport uint32_t, uint64_t

from pynori_core.base cimport E_FOREIGN, E_TOO_LARGE, OK, error_set, likely, output_clear, unlikely
from pynori_core.documents cimport (
    COMMAND_CHECK, COMMAND_DELETE, COMMAND_DELETE_PREFIX, COMMAND_DEPART, COMMAND_EXTEND, COMMAND_GUARD, COMMAND_KNOWN,
    COMMAND_POSITION, COMMAND_PUT, COMMAND_RECEIPT, COMMAND_RESOLVE, COMMAND_VERSION, ITEM_NOTE, Command,
    ExtensionOrder, command_blamed, command_bucket, command_decode, compression_train, has_bucket,
)
from pynori_core.values cimport COMMAND_INDEX


cdef inline bint is_misplaced(const Writer* writer, const Command* command) noexcept nogil:
    cdef int bucket = command_bucket(command)
    return bucket >= 0 and not has_bucket(writer.tables.buckets, <uint32_t>bucket)


cdef inline bint is_last_note(const Command* command, size_t size_left) noexcept nogil:
    """A trial (`pynori/documents/trial.py`) ends with a note that fails, so all other refusals must come before."""
    return command.header.size == size_left and command.header.kind == COMMAND_EXTEND \
        and (<const ExtensionOrder*>command.body).kind == ITEM_NOTE


cdef int writes_execute(Writer* writer, const uint8_t* commands, size_t size, Output* results,
                        CommandFailure* failure) noexcept nogil:
    cdef size_t position = 0
    cdef uint32_t index = 0
    cdef Command command
    cdef uint64_t etag = writer.state.last_etag
    cdef Span claims = claims_of(commands, size)
    cdef Edit edit
    cdef int code
    edit.candidates_left = 0
    output_clear(&writer.former)
    output_clear(&writer.deferred)
    output_clear(&writer.unique.suspects)
    writer.unique.has_taken_value = False
    writer.unique.is_committed = claims.size == 1      # see COMMITTED
    while position < size:
        command_decode(commands + position, &command)
        writer.unique.command_index = index
        if unlikely(writer.unique.suspects.size != 0 or claims.size != 0) and is_last_note(&command, size - position):
            failure.command = 0
            code = rules_check(writer, claims, results, failure)
            claims.size = 0
            if code != OK:
                return batch_fail(writer, code, commands, failure)
        if unlikely(writer.tables.buckets != NULL) and is_misplaced(writer, &command):
            code = E_FOREIGN
        elif command.header.kind == COMMAND_PUT:
            code = put(writer, &command, results, failure)
        elif command.header.kind == COMMAND_DELETE:
            code = delete(writer, &command, results, failure)
        elif command.header.kind == COMMAND_CHECK and command.header.body_size == sizeof(ExtensionCheck):
            code = check_extensions(writer, &command, results, failure)
        elif command.header.kind == COMMAND_CHECK:
            code = check(writer, &command, results, failure)
        elif command.header.kind == COMMAND_PATCH:
            code = patch(writer, &command, results, failure)
        elif command.header.kind == COMMAND_EDIT:
            code = edit_execute(writer, &edit, &command, results, failure)
        elif command.header.kind == COMMAND_OWNER:
            code = owner_check(writer, &command, size - position, results, failure)
        elif command.header.kind == COMMAND_INDEX:
            code = index_command_execute(writer, &command, results)
        elif command.header.kind == COMMAND_POSITION:
            code = note_position(writer, &command, results)
        elif command.header.kind == COMMAND_VERSION:
            code = version_apply(writer, &command, results, failure)
        elif command.header.kind == COMMAND_KNOWN:
            code = known_merge(writer, &command, results, failure)
        elif command.header.kind == COMMAND_RESOLVE:
            code = version_resolve(writer, &command, results, failure)
        elif is_agreed_note(&command):
            code = agreed_note_execute(writer, &command, results, failure)
        elif command.header.kind == COMMAND_EXTEND:
            code = extension_execute(writer, &command, results, failure)
        elif command.header.kind == COMMAND_RECEIPT:
            code = receipts_execute(writer, &command, results, failure)
        elif command.header.kind == COMMAND_DELETE_PREFIX:
            code = delete_prefix(writer, &command, results, failure)
        elif command.header.kind == COMMAND_DEPART:
            code = depart(writer, &command, results)
        elif command.header.kind == COMMAND_GUARD:
            code = guard_check(writer, &command, failure)
        else:
            code = purge(writer, &command, results)
        if unlikely(writer.deferred.size != 0) and code == OK and position + command.header.size == size:
            code = owners_settle(writer, etag)
        if unlikely(writer.compression.due_collection != 0) and code == OK:
            code = compression_train(&writer.compression)
        if code == OK:
            code = results.failure
        if unlikely(code != OK):
            failure.command = index
            if writer.unique.has_taken_value and is_last_note(&command, size - position):
                failure.detail.offset = REFUSAL_AFTER_TAKING
            return batch_fail(writer, code, commands, failure)
        position += command.header.size
        index += 1
    if likely(writer.unique.suspects.size == 0 and claims.size == 0):
        return OK
    failure.command = 0
    code = rules_check(writer, claims, results, failure)
    return OK if code == OK else batch_fail(writer, code, commands, failure)


cdef int batch_fail(Writer* writer, int code, const uint8_t* commands, CommandFailure* failure) noexcept nogil:
    """Complete the description of a failure, of which the position of the command is set. Return `code`."""
    cdef Command command
    failure.code = code
    if failure.detail.code == OK:
        failure.detail = writer_txn(writer).error
    if code == E_TOO_LARGE:
        error_set(&failure.detail, code, b"a document with its extensions' names is limited to 64 MB "
                  b"(DOCUMENT_SIZE_BYTES_MAX), and a change vector 255 entries (VECTOR_ENTRIES_MAX)")
    if code == E_FOREIGN:
        command_blamed(failure, commands, &command)
        error_set(&failure.detail, code, b"the command for '%.*s' needs a document that another shard holds",
                  shown_size(command.id, command.header.id_size), command.id)
    error_set(&failure.detail, code, b"command %u of the batch failed", failure.command)
    return code
