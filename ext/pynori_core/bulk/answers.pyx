"""Writes the results of a batch's puts and deletes as the JSON that the client gets in response.

Each result is a `ResultHeader`, which the id, the name of the collection and the change vector follow in memory. The
small helpers for writing JSON in this file also serve the later parts of the module.
"""

from libc.string cimport strlen

from pynori_core.base cimport Output, copied_bytes, output_append, output_byte, output_init, output_release
from pynori_core.documents cimport (
    TIMESTAMP_TEXT_SIZE, VECTOR_TEXT_MAX, CommandResult, ResultHeader, VectorEntry, flags_words, timestamp_format,
    vector_format,
)
from pynori_core.encoding cimport json_write_string


def write_results(list results not None):
    """The JSON of the CommandResults of puts and deletes, with commas between them. Keeps the GIL."""
    cdef Output output
    cdef CommandResult result
    output_init(&output, 0)
    try:
        for result in results:
            if result is None:
                raise TypeError("a result must be a CommandResult, got None")
            if output.size:
                output_byte(&output, c',')
            result_write(&output, result.header())
        return output_bytes(&output)
    finally:
        output_release(&output)


cdef bytes output_bytes(const Output* output):
    if output.failure != OK:
        raise MemoryError
    return copied_bytes(output.data, output.size)


cdef void result_write(Output* output, const ResultHeader* header) noexcept nogil:
    cdef char vector[VECTOR_TEXT_MAX]
    cdef char time[TIMESTAMP_TEXT_SIZE]
    cdef const uint8_t* id = <const uint8_t*>header + sizeof(ResultHeader)
    cdef const uint8_t* collection = id + header.id_size
    cdef const char* flags
    cdef size_t size = vector_format(<const VectorEntry*>(collection + header.collection_size), header.vector_count,
                                     vector)
    if header.kind == COMMAND_PUT:
        timestamp_format(header.last_modified, time)
        field_write(output, '{"Type":"PUT","@id":', id, header.id_size)
        field_write(output, ',"@collection":', collection, header.collection_size)
        field_write(output, ',"@change-vector":', vector, size)
        field_write(output, ',"@last-modified":', time, TIMESTAMP_TEXT_SIZE)
        flags = flags_words(header.flags, &size)
        if size:
            field_write(output, ',"@flags":', flags, size)
    else:
        field_write(output, '{"Id":', id, header.id_size)
        word_write(output, ',"Type":"DELETE","Deleted":')
        word_write(output, "true" if header.deleted else "false")
        if size:
            field_write(output, ',"ChangeVector":', vector, size)
        else:
            word_write(output, ',"ChangeVector":null')
    output_byte(output, c'}')


cdef void word_write(Output* output, const char* word) noexcept nogil:
    output_append(output, word, strlen(word))


cdef void field_write(Output* output, const char* before, const void* text, size_t size) noexcept nogil:
    word_write(output, before)
    json_write_string(output, <const uint8_t*>text, size)
