"""Checks that the counters or time series which a script has read are unchanged. They change without their document.

Such a check is a COMMAND_CHECK whose body is an `ExtensionCheck`.
"""

from libc.stdint cimport uint8_t, uint64_t

from pynori_core.base cimport E_CONCURRENCY, E_NOT_FOUND, OK, Output, error_set
from pynori_core.documents cimport (
    COMMAND_CHECK, Batch, Command, CommandFailure, ExtensionWalk, command_decode, extension_next, extension_walk,
)

cdef packed struct ExtensionCheck:
    uint64_t etag                      # the last one of the snapshot that was read
    uint8_t kind


def add_extension_check(Batch batch not None, str id not None, uint8_t kind, uint64_t etag):
    """Make a batch fail if an id has a row of this kind that was written or deleted after `etag`."""
    cdef ExtensionCheck order = ExtensionCheck(etag, kind)
    batch.add_ordered(COMMAND_CHECK, id, (<const char*>&order)[:sizeof(ExtensionCheck)], NULL)


def has_extension_checks(Batch batch not None) -> bool:
    cdef size_t offset = 0
    cdef Command command
    while offset < batch.records.size:
        command_decode(batch.records.data + offset, &command)
        offset += command.header.size
        if command.header.kind == COMMAND_CHECK and command.header.body_size == sizeof(ExtensionCheck):
            return True
    return False


def exported_extension_checks(list commands not None) -> list:
    """Return (id, kind, etag) for each check among exported commands. `import_commands` keeps only its id."""
    cdef const ExtensionCheck* order
    cdef bytes body
    cdef list checks = []
    for kind, id, _, _, _, _, _, _, body in commands:
        if <int>kind == COMMAND_CHECK and <size_t>len(body) == sizeof(ExtensionCheck):
            order = <const ExtensionCheck*><const char*>body
            checks.append((id, order.kind, order.etag))
    return checks


cdef int check_extensions(Writer* writer, const Command* command, Output* results,
                          CommandFailure* failure) noexcept nogil:
    cdef const ExtensionCheck* order = <const ExtensionCheck*>command.body
    cdef ExtensionWalk walk
    extension_walk(&walk, &writer.tables, order.kind, command.key, command.header.key_size, NULL, 0)
    walk.keys_only = True
    walk.deletions = True
    cdef int code = extension_next(&walk)
    while code == OK and walk.item.etag <= order.etag:
        code = extension_next(&walk)
    if code != OK:
        return result_nothing(command, results) if code == E_NOT_FOUND else code
    error_set(&failure.detail, E_CONCURRENCY, b"a counter or time series of '%.*s' has changed since it was read",
              shown_size(command.id, command.header.id_size), command.id)
    failure.detail.offset = REFUSAL_COUNTER_MOVED
    return E_CONCURRENCY
