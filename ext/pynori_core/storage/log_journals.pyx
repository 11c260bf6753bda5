"""Tracks which journals still hold pieces of the log of the log-structured stores (`log.pyx`).

Each journal remembers the transaction of its first piece and the position of its last. It is needed until the log is
released up to that position. A checkpoint records the oldest needed journal in the file header, and recycles only
the journals before it.
"""

from libc.errno cimport ENOMEM
from libc.stdint cimport UINT64_MAX, uint64_t
from libc.stdlib cimport calloc

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, OK, ErrorDetail, error_clear, mutex_lock, mutex_unlock


cdef void log_note(Journal* journal, uint64_t txn_id, uint64_t position) noexcept nogil:
    """Record that a piece of the log was appended to the current journal."""
    mutex_lock(&journal.mutex)
    journal.current.log_txn = journal.current.log_txn or txn_id
    journal.current.log_position = position
    mutex_unlock(&journal.mutex)


cdef inline bint log_needs(const Journal* journal, const JournalFile* entry) noexcept nogil:
    return entry != NULL and entry.log_position > journal.log_released


cdef (uint64_t, uint64_t) log_oldest(Journal* journal) noexcept nogil:
    """Return the oldest needed journal and the transaction of its first piece, or (0, 0), for the file header."""
    cdef (uint64_t, uint64_t) oldest = (0, 0)
    cdef JournalFile* entry
    mutex_lock(&journal.mutex)
    if log_needs(journal, journal.current):
        oldest = (journal.current.number, journal.current.log_txn)
    entry = journal.finished
    while entry != NULL:
        if log_needs(journal, entry):
            oldest = (entry.number, entry.log_txn)
        entry = entry.next
    mutex_unlock(&journal.mutex)
    return oldest


cdef int log_keep(Journal* journal, uint64_t first, uint64_t txn_id, uint64_t last, ErrorDetail* error) noexcept nogil:
    """Keep journals after a recovery. The first holds back the rest, until `log_settle` sets its position."""
    cdef JournalFile* entry
    cdef JournalReader reader
    cdef ErrorDetail cause
    cdef uint64_t number = first
    while number <= last:
        entry = journal.current
        if entry == NULL or entry.number != number:
            error_clear(&cause)
            if reader_open(&reader, journal.disk, number, &cause) != OK:
                error[0] = cause
                error.code = E_CORRUPT if cause.code == E_NOT_FOUND else cause.code
                return error.code
            entry = <JournalFile*>calloc(1, sizeof(JournalFile))
            if entry == NULL:
                reader_close(&reader)
                return disk_error(error, ENOMEM, b"open", b"the journals", 0)
            entry.file = reader.file       # it stays open, so that it can be restored if it is deleted
            reader.file = NULL
            reader_close(&reader)
            entry.number, entry.size_bytes, entry.next = number, reader.size_bytes, journal.finished
            journal.finished = entry
            journal.finished_bytes += entry.size_bytes
        if number == first:
            entry.log_txn, entry.log_position = txn_id, UINT64_MAX
        number += 1
    return OK
