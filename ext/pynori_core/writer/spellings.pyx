"""Compares the id of a command with the stored one, for the commands of `pynori.open`, whose keys are case-sensitive.

The index of ids has one entry for all spellings of an id. So the document that a command finds may have *another
spelling*, and is then not the document that the command means. The case of the collection's prefix does not count, as
that of the collection's name does not. `pynori/api/keys.py` has the same rule for reads.
"""

from libc.stdint cimport uint8_t
from libc.string cimport memcmp

from pynori_core.base cimport E_INVALID, OK, error_set, likely
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, REFUSAL_SPELLING, CollectionRecord, Command, CommandFailure, Text, collection_read, identifier_key,
)

cdef enum:
    SPELLING_SHOWN_BYTES_MAX = 140     # of the stored id in a message, which has room for ERROR_TEXT_MAX


cdef int spelling_compare(Writer* writer, const Command* command, Subject* subject, bint* differs) noexcept nogil:
    """Give the subject its stored id, if it has a document, and set `differs` if that has another spelling."""
    cdef size_t given_size = command.header.id_size
    differs[0] = False
    if not subject.exists and not subject.conflicted:
        return OK
    cdef int code = subject_keep_spelling(writer, subject)
    if code != OK or likely(are_same_text(command.id, given_size, subject.id, subject.id_size)):
        return code
    cdef CollectionRecord record
    cdef Text name
    code = collection_read(&writer.tables, subject.cover.collection, &record, &name.data, &name.size)
    if code != OK:
        return code
    cdef size_t slash_count = prefix_slash_count(subject, name.data, name.size)
    cdef size_t given_start = offset_after_slashes(command.id, slash_count)
    cdef size_t stored_start = offset_after_slashes(subject.id, slash_count)
    differs[0] = not are_same_text(command.id + given_start, given_size - given_start, subject.id + stored_start,
                                   subject.id_size - stored_start)
    return OK


cdef inline bint are_same_text(const uint8_t* first, size_t first_size, const uint8_t* second,
                               size_t second_size) noexcept nogil:
    return first_size == second_size and memcmp(first, second, first_size) == 0


cdef size_t prefix_slash_count(const Subject* subject, const uint8_t* name, size_t name_size) noexcept nogil:
    """Return the number of slashes in the prefix of a collection, or 0 if the subject's id lacks that prefix.

    The prefix is measured in slashes because its spellings may have different sizes.
    """
    cdef uint8_t prefix[ID_KEY_SIZE_MAX]
    cdef size_t size = identifier_key(name, name_size, prefix)
    cdef size_t count = 1
    cdef size_t index
    if subject.key_size <= size or subject.key[size] != c'/' or memcmp(subject.key, prefix, size) != 0:
        return 0
    for index in range(size):
        count += prefix[index] == c'/'
    return count


cdef size_t offset_after_slashes(const uint8_t* id, size_t count) noexcept nogil:
    """Return where an id continues after its first `count` slashes, which it must have."""
    cdef size_t offset = 0
    while count:
        count -= id[offset] == c'/'
        offset += 1
    return offset


cdef int refuse_spelling(const Subject* subject, CommandFailure* failure) noexcept nogil:
    """Refuse a put, and name the id that `spelling_compare` has left in the subject."""
    cdef size_t size = min(subject.id_size, <size_t>SPELLING_SHOWN_BYTES_MAX)
    while size < subject.id_size and subject.id[size] & 0xC0 == 0x80:      # Do not cut a character in two.
        size -= 1
    error_set(&failure.detail, E_INVALID,
              b"the id differs only in case from that of document '%.*s'. Use that spelling, or another key.",
              <int>size, subject.id)
    failure.detail.offset = REFUSAL_SPELLING
    return E_INVALID
