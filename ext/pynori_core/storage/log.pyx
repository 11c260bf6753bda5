"""Writes and replays the write-ahead log of the log-structured stores, inside the environment's journal.

A *piece* of the log is committed like a transaction, but its record holds the given bytes in place of pages. Each
piece has a growing *position*. The stores *release* the log up to a position when they no longer need it. Until then
its journals are kept, even across checkpoints (`log_journals.pyx`), and `env_log_replay` reads the pieces back after
a restart.
"""

from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_NOT_FOUND, OK, atomic_load64, atomic_or32, error_clear, error_set, mutex_lock, mutex_unlock,
)

cdef struct LogReplay:
    Env* env
    JournalReader reader
    uint64_t offset                # of the next record
    uint64_t txn_id                # of the last one; before the first, FileHeader.log_txn
    uint64_t chain
    bint begun


cdef int env_log_enable(Env* env, ErrorDetail* error) noexcept nogil:
    atomic_or32(&env.features_wanted, FEATURE_STORES)
    return env_checkpoint(env, error)


cdef int env_log_prepare(Env* env, uint64_t size, ErrorDetail* error) noexcept nogil:
    cdef Journal* journal = &env.journal
    cdef SealedTxn sealed
    cdef Txn txn
    cdef bint fits
    mutex_lock(&journal.mutex)
    fits = journal.reserved_bytes + record_bound(log_pages(size)) <= room(journal.current, journal.offset)
    mutex_unlock(&journal.mutex)
    if fits:
        return OK
    sealed.log_size = size
    if env_begin_write(env, &txn) == OK and seal_room(&txn, 0, &sealed) == OK:
        journal_unreserve(journal, sealed.bound_bytes)
    env_abort(&txn)
    if txn.error.code != OK:
        error[0] = txn.error
    return txn.error.code


cdef int env_log_append(Env* env, const uint8_t* piece, uint64_t size, uint64_t position,
                        ErrorDetail* error) noexcept nogil:
    cdef SealedTxn sealed
    cdef Txn txn
    if env_begin_write(env, &txn) != OK:
        error[0] = txn.error
        return error.code
    memset(&sealed, 0, sizeof(sealed))
    sealed.log, sealed.log_size, sealed.log_position = piece, size, position
    return commit_sealed(&txn, &sealed, error)


cdef void env_log_release(Env* env, uint64_t position) noexcept nogil:
    cdef JournalFile* entry
    cdef bint frees = False
    mutex_lock(&env.journal.mutex)
    env.journal.log_released = position
    entry = env.journal.finished
    while entry != NULL:
        frees = not log_needs(&env.journal, entry)     # the oldest decides
        entry = entry.next
    mutex_unlock(&env.journal.mutex)
    if frees and not env.read_only:
        checkpoint_start(env)


cdef uint64_t env_journal_bytes(Env* env) noexcept nogil:
    cdef Journal* journal = &env.journal
    cdef JournalFile* entry
    cdef uint64_t size_bytes
    mutex_lock(&journal.mutex)
    size_bytes = journal.finished_bytes + (journal.current.size_bytes if journal.current != NULL else 0) \
        + (journal.following.size_bytes if journal.following != NULL else 0)
    entry = journal.spares
    while entry != NULL:
        size_bytes += entry.size_bytes
        entry = entry.next
    mutex_unlock(&journal.mutex)
    return size_bytes


cdef int env_log_replay(Env* env, LogReader reader, void* context, ErrorDetail* error) noexcept nogil:
    cdef LogReplay replay
    cdef RecordHeader header
    cdef uint64_t last_txn = atomic_load64(&env.published_txn)
    cdef uint64_t position = 0
    cdef uint64_t number
    cdef int result
    memset(&replay, 0, sizeof(replay))
    replay.env = env
    number, replay.txn_id = log_oldest(&env.journal)
    if number == 0:
        return OK
    result = reader_open(&replay.reader, env.disk, number, error)
    while result == OK and not (replay.begun and replay.txn_id == last_txn):
        result = log_next_header(&replay, &header, error)
        if result != OK:
            break
        if header.flags & JOURNAL_FLAG_LOG:
            result = log_deliver(&replay, header, reader, context, &position, error)
        replay.offset += record_size(header.stored_size)
        replay.txn_id, replay.chain, replay.begun = header.txn_id, header.header_hash, True
        if header.flags & JOURNAL_FLAG_NEXT:
            number, replay.offset = replay.reader.number + 1, 0
            reader_close(&replay.reader)
            result = reader_open(&replay.reader, env.disk, number, error)
    reader_close(&replay.reader)
    if result == OK:
        log_settle(&env.journal, position)
    return result


cdef bint log_continues(const LogReplay* replay, const RecordHeader* header) noexcept nogil:
    if not record_header_valid(header, replay.env.pager.env_id) or header.journal != replay.reader.number \
            or not record_sizes_valid(header):
        return False
    if not replay.begun:
        return header.txn_id <= replay.txn_id
    return header.previous_hash == replay.chain \
        and header.txn_id == replay.txn_id + (0 if header.flags & JOURNAL_FLAG_NEXT else 1)


cdef int log_next_header(LogReplay* replay, RecordHeader* header, ErrorDetail* error) noexcept nogil:
    """Read the next header. Recovery ends a journal without a marker, so the starts of later ones are tried too."""
    cdef uint64_t first = replay.reader.number
    cdef uint64_t offset = replay.offset
    cdef uint64_t number = first
    cdef const uint8_t* data
    cdef ErrorDetail cause
    error_clear(&cause)
    while cause.code == OK:
        if replay.offset + SECTOR_SIZE <= replay.reader.size_bytes:
            data = reader_bytes(&replay.reader, replay.offset, SECTOR_SIZE, error)
            if data == NULL:
                return error.code
            memcpy(header, data, sizeof(RecordHeader))
            if log_continues(replay, header):
                return OK
        number += 1
        replay.offset = 0
        reader_close(&replay.reader)
        reader_open(&replay.reader, replay.env.disk, number, &cause)
    if cause.code != E_NOT_FOUND:
        error[0] = cause
        return cause.code
    return log_damaged(first, offset, error)


cdef int log_deliver(LogReplay* replay, RecordHeader header, LogReader reader, void* context, uint64_t* position,
                     ErrorDetail* error) noexcept nogil:
    cdef const Cipher* cipher = replay.env.pager.cipher
    cdef uint8_t* data = <uint8_t*>reader_bytes(&replay.reader, replay.offset, record_size(header.stored_size), error)
    if data == NULL:
        return error.code
    data += sizeof(RecordHeader)
    if not record_payload_valid(&header, data) or (cipher != NULL and not record_unseal(cipher, &header, data)):
        return log_damaged(replay.reader.number, replay.offset, error)
    return reader(context, data, header.stored_size, position, error)


cdef int log_damaged(uint64_t number, uint64_t offset, ErrorDetail* error) noexcept nogil:
    error_set(error, E_CORRUPT, "journal.%016llx is damaged at offset %llu, and the stores need its records",
              <unsigned long long>number, <unsigned long long>offset)
    error.offset = offset
    return E_CORRUPT


cdef void log_settle(Journal* journal, uint64_t position) noexcept nogil:
    """The journal that `log_keep` has marked is needed up to the last piece that was replayed."""
    cdef JournalFile* entry
    mutex_lock(&journal.mutex)
    if journal.current != NULL and journal.current.log_position == UINT64_MAX:
        journal.current.log_position = position
    entry = journal.finished
    while entry != NULL:
        if entry.log_position == UINT64_MAX:
            entry.log_position = position
        entry = entry.next
    mutex_unlock(&journal.mutex)
