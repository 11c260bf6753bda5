"""Fills the next journal with zeros in steps, so that no commit of a stream waits for all of it.

The file is a *draft* until it is complete and becomes `journal.following`. No record can reach it before that. The
writer begins it when a quarter of the current journal is taken, and completes it at three quarters.

Nothing depends on a draft. If it is late or fails, `journal_prepare` replaces its file, as it replaces one that a crash
has left. Closing deletes it, and so does an opening after a crash.
"""

from libc.stdint cimport uint64_t
from libc.stdlib cimport calloc

from pynori_core.base cimport max64, mutex_lock, mutex_unlock

cdef enum:
    DRAFT_AFTER_BYTES_MIN = 1048576    # of the current journal; after a smaller one, the next is filled in one step


cdef void draft_advance(Env* env) noexcept nogil:
    """Write the zeros that are due. For the writer: while no journal follows, only it can end the current one."""
    cdef Journal* journal = &env.journal
    cdef JournalDraft* draft = &(<Member*>env).draft
    cdef uint64_t number, current_bytes, taken_bytes, size_bytes, due_bytes
    cdef bint is_provided
    if journal.allocates_only or not journal.disk.lasting or not takes_small_steps(journal.disk):
        return
    mutex_lock(&journal.mutex)
    number = journal.current.number + 1
    current_bytes = journal.current.size_bytes
    taken_bytes = journal.offset + journal.reserved_bytes
    size_bytes = min(next_size(journal, journal.reserved_bytes), size_limit)
    is_provided = journal.following != NULL or (draft.number != number and has_spare(journal, size_bytes))
    mutex_unlock(&journal.mutex)
    if is_provided or current_bytes < DRAFT_AFTER_BYTES_MIN or taken_bytes <= current_bytes // 4:
        return
    if draft.number != number:
        draft[0] = JournalDraft(number, 0, False)
    if draft.has_ended:
        return
    due_bytes = (taken_bytes - current_bytes // 4) * size_bytes // (current_bytes // 2)
    if due_bytes < min(size_bytes, draft.size_bytes + SHARED_STEP_BYTES) or has_lost_its_name(env):
        return
    if due_bytes >= size_bytes:
        draft_complete(journal, draft, max64(size_bytes, draft.size_bytes))
    else:
        draft_extend(journal, draft, due_bytes - due_bytes % SHARED_STEP_BYTES, DISK_SYNC_DATA)


cdef bint has_spare(const Journal* journal, uint64_t size_bytes) noexcept nogil:
    """Whether a spare has at least this size. The journal's mutex is held."""
    cdef const JournalFile* spare = journal.spares
    while spare != NULL and spare.size_bytes < size_bytes:
        spare = spare.next
    return spare != NULL


cdef void draft_extend(Journal* journal, JournalDraft* draft, uint64_t size_bytes, int sync_kind) noexcept nogil:
    """Fill the draft up to this size and sync it. After any failure it is deleted, and has ended."""
    cdef char name[DISK_NAME_MAX]
    cdef DiskFile* file = NULL
    cdef int result, closed
    journal_name(draft.number, name)
    result = journal.disk.open(journal.disk, name, DISK_CREATE if draft.size_bytes == 0 else 0, &file)
    if result == 0:
        result = write_zeros(file, draft.size_bytes, size_bytes) or journal.disk.sync(file, sync_kind)
        closed = journal.disk.close(file)
        result = result or closed
    draft.size_bytes = size_bytes
    if result != 0:
        journal.disk.unlink(journal.disk, name)
        draft.has_ended = True


cdef void draft_complete(Journal* journal, JournalDraft* draft, uint64_t size_bytes) noexcept nogil:
    """Make the draft the following journal, once its zeros and its name are durable."""
    cdef char name[DISK_NAME_MAX]
    cdef JournalFile* entry
    draft_extend(journal, draft, size_bytes, DISK_SYNC_FULL)
    if draft.has_ended:
        return
    draft.has_ended = True
    entry = <JournalFile*>calloc(1, sizeof(JournalFile))
    if entry == NULL:
        return
    entry.number = draft.number
    entry.size_bytes = size_bytes
    journal_name(draft.number, name)
    if journal.disk.sync_dir(journal.disk) != 0 or journal.disk.open(journal.disk, name, DISK_DIRECT, &entry.file) != 0:
        drop_file(journal, entry)
        return
    mutex_lock(&journal.mutex)
    journal.following = entry
    mutex_unlock(&journal.mutex)


cdef void draft_delete(Journal* journal, const JournalDraft* draft) noexcept nogil:
    """Delete the draft's file, complete or not, unless records have reached it. For closing, after the last write."""
    cdef char name[DISK_NAME_MAX]
    if draft.number == 0 or draft.number != journal.current.number + 1:
        return
    journal_name(draft.number, name)
    journal.disk.unlink(journal.disk, name)
