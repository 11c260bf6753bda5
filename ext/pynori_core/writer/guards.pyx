"""Refuses a batch if a collection has changed since an etag, and tells what a batch would change.

A transaction's queries are confirmed on a snapshot (`pynori/queries/serializable.py`). The *guards* in front of its
commands carry that fact into the commit. A guard has no result, so results and receipts are those of the plain batch.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_CONCURRENCY, E_NOT_FOUND, OK, error_set, output_append
from pynori_core.documents cimport (
    BUCKET_ALL, BUCKET_LOCAL, COMMAND_CHECK, COMMAND_GUARD, ID_KEY_SIZE_MAX, ITEM_FROM_INDEX, Batch, Command,
    CommandHeader, collection_find, command_bucket, command_decode,
)


cdef int guard_check(Writer* writer, const Command* command, CommandFailure* failure) noexcept nogil:
    cdef size_t key_size = command.header.body_size - sizeof(uint64_t)
    cdef uint64_t changed_etag = writer.state.last_etag
    cdef uint64_t read_etag
    cdef uint32_t number = 0
    cdef WriterCollection* slot
    cdef int code
    memcpy(&read_etag, command.body, sizeof(uint64_t))
    if key_size:
        code = collection_find(&writer.tables, command.body + sizeof(uint64_t), key_size, &number)
        if code != OK:
            return OK if code == E_NOT_FOUND else code
        slot = collection_slot(writer, number, &code)
        if slot == NULL:
            return code
        changed_etag = slot.record.last_etag
    if changed_etag <= read_etag:
        return OK
    error_set(&failure.detail, E_CONCURRENCY, b"a collection has changed since the transaction read it")
    return E_CONCURRENCY


def with_guards(Batch batch not None, collection_keys not None, uint64_t etag):
    """Return a copy of a batch that is refused if one of these collections has changed after `etag`.

    The empty key stands for the whole database.
    """
    cdef Batch guarded = Batch()
    cdef CommandHeader header
    cdef bytes body
    batch.check_handed_over()
    for key in collection_keys:
        if len(key) > ID_KEY_SIZE_MAX:
            continue                       # no collection can have that name
        body = (<const char*>&etag)[:sizeof(uint64_t)] + key
        memset(&header, 0, sizeof(CommandHeader))
        header.kind = COMMAND_GUARD
        guarded.add_plain(&header, NULL, body, len(body))
    if batch.count:
        output_append(&guarded.records, batch.records.data, batch.records.size)
    if guarded.records.failure != OK:
        raise MemoryError
    guarded.count += batch.count
    guarded.body_bytes = batch.body_bytes
    return guarded


def changed_keys(Batch batch not None):
    """Return the keys of the documents that a batch changes, in a set for the key of each collection.

    That key is empty for commands that name no collection. The results of indexes are left out. Return None if the
    batch deletes by prefix.
    """
    cdef dict keys = {}
    cdef set document_keys
    cdef size_t offset = 0
    cdef Command command
    cdef int bucket
    while offset < batch.records.size:
        command_decode(batch.records.data + offset, &command)
        offset += command.header.size
        bucket = command_bucket(&command)
        if bucket == BUCKET_ALL:
            return None
        if bucket == BUCKET_LOCAL or command.header.kind == COMMAND_CHECK or command.header.flags & ITEM_FROM_INDEX:
            continue
        collection_key = command.collection_key[:command.header.collection_key_size]
        document_keys = keys.get(collection_key)
        if document_keys is None:
            document_keys = set()
            keys[collection_key] = document_keys
        if not command.header.make_id:
            document_keys.add(command.key[:command.header.key_size])
    return keys
