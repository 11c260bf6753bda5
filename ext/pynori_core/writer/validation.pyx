"""Finds the documents of a batch that a schema has to validate. The validator itself is Python's (pynori/schemas).

These are the puts into certain collections, except what the cluster has agreed on, the results of indexes, and interim
versions that the same batch replaces. Replicated versions and resolved conflicts are commands of other kinds.
"""

cimport cython
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp

from pynori_core.base cimport (
    OK, Output, copied_bytes, let_others_run, load32, output_byte, output_init, output_release,
)
from pynori_core.documents cimport (
    COMMAND_DELETE, COMMAND_PUT, ITEM_FROM_INDEX, ITEM_INTERIM, AgreedOrder, Batch, Command, command_decode,
)
from pynori_core.encoding cimport (
    BlittableTable, BlittableValue, blittable_name, blittable_open, blittable_root, blittable_slot, json_write,
    json_write_string,
)

from pynori_core.encoding import blittable_bytes

cdef enum:
    CONTENT_NOGIL_BYTES = 65536        # the JSON of a larger document is written without the GIL


@cython.final
cdef class CollectionFilter:
    """Selects the puts into some collections, which are given by their keys (`key_of`). Immutable."""

    cdef bytes keys                    # each with its size (u32) before it; a size of 0 ends them

    def __cinit__(self, keys not None):
        self.keys = b"".join([len(key).to_bytes(4, "little") + key for key in keys]) + bytes(4)

    def size_bytes(self, Batch batch not None):
        """Return the size of the selected commands. It is 0 if there is none."""
        return self.selected_size(batch)

    cdef size_t selected_size(self, Batch batch) noexcept:
        cdef size_t position = 0
        cdef size_t size = 0
        cdef Command command
        while position < batch.records.size:
            command_decode(batch.records.data + position, &command)
            position += command.header.size
            if is_selected(self.keys, &command):
                size += command.header.size
        return size

    def documents(self, Batch batch not None):
        """Return the id, the collection's key and the JSON without metadata of each selected put, by position."""
        cdef dict documents = {}
        cdef dict interim_positions = {}   # by the key of the id
        cdef size_t position = 0
        cdef size_t order_size
        cdef Command command
        while position < batch.records.size:
            command_decode(batch.records.data + position, &command)
            position += command.header.size
            if interim_positions and command.header.kind in (COMMAND_PUT, COMMAND_DELETE):
                documents.pop(interim_positions.pop(command.key[:command.header.key_size], None), None)
            if not is_selected(self.keys, &command):
                continue
            if command.header.flags & ITEM_INTERIM and not command.header.make_id:
                interim_positions[command.key[:command.header.key_size]] = position
            order_size = sizeof(AgreedOrder) if command.header.timed else 0
            documents[position] = (
                (<const char*>command.id)[:command.header.id_size].decode(),
                command.collection_key[:command.header.collection_key_size],
                content_text(command.body + order_size, command.header.body_size - order_size),
            )
            let_others_run(len(documents))
        return list(documents.values())


def without_metadata(bytes json not None):
    """Return the JSON of a document without its `@metadata`."""
    cdef bytes document = blittable_bytes(json, document=True)
    return content_text(document, len(document))


cdef inline bint is_selected(const uint8_t* keys, const Command* command) noexcept nogil:
    if command.header.kind != COMMAND_PUT or command.header.exact or command.header.flags & ITEM_FROM_INDEX:
        return False
    return is_in_collections(keys, command)


cdef bint is_in_collections(const uint8_t* keys, const Command* command) noexcept nogil:
    """Whether the collection of a put is among the `keys` of a CollectionFilter."""
    cdef uint32_t size = load32(keys)
    while size:
        if size == command.header.collection_key_size and not memcmp(keys + 4, command.collection_key, size):
            return True
        keys += 4 + size
        size = load32(keys)
    return False


cdef bytes content_text(const uint8_t* document, size_t size):
    cdef Output output
    cdef int code
    output_init(&output, 0)
    try:
        if size < CONTENT_NOGIL_BYTES:
            code = content_write(&output, document, size)
        else:
            with nogil:
                code = content_write(&output, document, size)
        if code != OK:
            raise MemoryError
        return copied_bytes(output.data, output.size)
    finally:
        output_release(&output)


cdef int content_write(Output* output, const uint8_t* document, size_t size) noexcept nogil:
    """Write the JSON of a binary document without its `@metadata`."""
    cdef BlittableValue root, value
    cdef BlittableTable table
    cdef const uint8_t* name
    cdef size_t name_size = 0
    cdef uint32_t index
    cdef int code = blittable_root(document, size, &root)
    output_byte(output, c'{')
    if code == OK and root.offset:
        blittable_open(&root, &table)
        for index in range(table.count):
            name = blittable_name(&table, index, &name_size)
            if name_size == 9 and not memcmp(name, b"@metadata", 9):
                continue
            if output.size > 1:
                output_byte(output, c',')
            json_write_string(output, name, name_size)
            output_byte(output, c':')
            blittable_slot(&root, &table, index, &value)
            json_write(output, &value)
    output_byte(output, c'}')
    return code or output.failure
