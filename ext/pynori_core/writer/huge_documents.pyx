"""Remembers huge documents that were stored recently, so that a performance hint can name them.

The process has a small fixed table of notes, with at most one for each database, about its last huge document.
Writers never wait for the table. If another thread holds it, or if it is full, the document is simply not noted.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport atomic_store32, compare_swap32
from pynori_core.documents cimport DATABASE_ID_SIZE, ID_SIZE_MAX

cdef enum:
    HUGE_DOCUMENT_BYTES = 5242880
    HUGE_NOTES = 32

cdef struct HugeNote:
    uint8_t database_id[DATABASE_ID_SIZE]
    uint8_t id[ID_SIZE_MAX]
    size_t id_size
    uint64_t size_bytes            # 0: the note is free

cdef HugeNote huge_notes[HUGE_NOTES]
cdef uint32_t huge_held = 0        # atomic; guards the notes


def take_huge_documents():
    """Empty the notes. Returns the database's id, the document's id and its stored size for each."""
    cdef HugeNote* note
    cdef int position
    found = []
    if not compare_swap32(&huge_held, 0, 1):
        return found
    try:
        for position in range(HUGE_NOTES):
            note = &huge_notes[position]
            if note.size_bytes:
                id = note.id[:note.id_size].decode("utf-8", "replace")
                found.append((note.database_id[:DATABASE_ID_SIZE], id, note.size_bytes))
                note.size_bytes = 0
    finally:
        atomic_store32(&huge_held, 0)
    return found


cdef void huge_note(const uint8_t* database_id, const uint8_t* id, size_t id_size, uint64_t size_bytes) noexcept nogil:
    cdef HugeNote* note
    cdef int position
    if id_size > ID_SIZE_MAX or not compare_swap32(&huge_held, 0, 1):
        return
    for position in range(HUGE_NOTES):
        note = &huge_notes[position]
        if note.size_bytes == 0 or memcmp(note.database_id, database_id, DATABASE_ID_SIZE) == 0:
            memcpy(note.database_id, database_id, DATABASE_ID_SIZE)
            memcpy(note.id, id, id_size)
            note.id_size = id_size
            note.size_bytes = size_bytes
            break
    atomic_store32(&huge_held, 0)
