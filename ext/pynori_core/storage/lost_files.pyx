"""Keeps commits out of files that were deleted, replaced, truncated or overwritten while they were open.

A write to such a file succeeds, but no recovery would find it. So after its sync, and before it is published, every
commit confirms that the next opening would find the open files: that the folder's path does not lead to another folder,
and that the names of the data file, the seals and the needed journals still lead to them. A folder that was only moved
takes its commits along. `overwrites.pyx` tells whether the files still hold what was written to them.

- A journal that has lost its name is copied back from its descriptor, and the commit goes on. A separate folder of
  journals and its links are made again first.
- If that is impossible, the environment takes no more writes. What was committed is still in memory, and a last
  checkpoint saves it.
- Without its data file or seals, the environment takes no more writes and can only be read. If the data file was
  truncated or overwritten, reads fail too, and so does closing.

The `errno` of the failure tells the last two cases apart: ENOLINK for a journal, and EIDRM for the other files.
`confirm_files` and what it calls belong to the journal step.
"""

import os

from libc.errno cimport EIDRM, ENOENT, ENOLINK, ENOMEM
from libc.stdint cimport uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport strlen, strncmp, strncpy

from pynori_core.base cimport (
    E_CORRUPT, OK, ErrorDetail, atomic_add64, atomic_load64, atomic_store64, error_clear, error_set, mutex_lock,
    mutex_unlock,
)

cdef enum FileState:
    FILE_IN_PLACE
    FILE_NAMELESS                  # deleted, moved or replaced; its descriptor still reads all of it
    FILE_DAMAGED                   # truncated or overwritten

cdef enum:
    RESTORE_STEP_BYTES = 1048576
    RESTORE_ATTEMPTS_MAX = 3       # a journal may be deleted again before its copy is confirmed

cdef struct FilesReport:           # about one environment
    FilesReport* next
    char folder[PATH_MAX_BYTES]
    uint64_t journals_restored
    bint is_lost

cdef const char* RESTORING_NAME = "journal.restoring"


cdef inline bint has_named_files(const Env* env) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>env.disk.extra
    return env.disk.open == real_open and not env.read_only and not atomic_load64(&real.unsettled)


cdef inline bint is_overwritten(DiskFile* file) noexcept nogil:
    """Whether a check has found the file truncated or overwritten."""
    return atomic_load64(&watch_of(file).is_overwritten) != 0


cdef FileState file_state(DiskFile* file, uint64_t size_bytes) noexcept nogil:
    """Compare an open file of at least this size with what its name leads to. Other errors are met by the writes."""
    cdef uint64_t inode = 0
    cdef uint64_t present_bytes = 0
    cdef int result = look_up(directory_of(<RealDisk*>file.disk.extra, file.name), file.name, &inode, &present_bytes)
    if result == ENOENT or (result == 0 and inode != (<RealFile*>file).inode):
        return FILE_NAMELESS
    if result == 0 and present_bytes < size_bytes:
        note_overwrite(watch_of(file))
    check_samples(watch_of(file))
    return FILE_DAMAGED if is_overwritten(file) else FILE_IN_PLACE


cdef bint is_folder_replaced(RealDisk* real) noexcept nogil:
    return inode_at(AT_FDCWD, real.absolute_path) not in (0, real.inode)


cdef void sync_folder(int directory, const char* path) noexcept nogil:
    cdef int descriptor = openat(directory, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    if descriptor >= 0:
        sync_descriptor(descriptor, True)
        close_descriptor(descriptor)


cdef void restore_journal_links(RealDisk* real) noexcept nogil:
    """Make the folder of the journals and the two links again, where they are missing. The caller checks the result."""
    cdef stat_result former, made
    symlinkat(real.journals_path, real.directory, b"journals")
    if (mkdirat(real.directory, real.journals_path, 0o700) == 0 and fstat(real.journals, &former) == 0
            and fstatat(real.directory, b"journals", &made, 0) == 0 and made.st_dev != former.st_dev):
        unlinkat(real.directory, real.journals_path, AT_REMOVEDIR)  # the disk is unmounted, and would hide it later
        return
    symlinkat(real.absolute_path, real.directory, b"journals/database")
    sync_folder(real.directory, b".")
    sync_folder(real.directory, b"journals/..")
    sync_folder(real.directory, b"journals")


cdef bint follow_replaced_journals(RealDisk* real) noexcept nogil:
    """Go on in the folder that the link `journals` leads to now, and return whether that is possible."""
    cdef int descriptor
    cdef bint is_followed
    if real.journals == real.directory:
        return True
    if inode_at(real.directory, b"journals/database") == 0:
        if inode_at(AT_FDCWD, real.absolute_path) == 0:
            return True                    # the database was moved, perhaps together with its journals
        restore_journal_links(real)
    if inode_at(real.directory, b"journals") == real.journals_inode:
        return True
    descriptor = openat(real.directory, b"journals", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    if descriptor < 0:
        return False
    # The number stays the same, because other threads use it.
    is_followed = leads_back(real, descriptor) and replace_descriptor(descriptor, real.journals) == 0
    if is_followed:
        real.journals_inode = inode_at(descriptor, b".")
    close_descriptor(descriptor)
    return is_followed


cdef bint has_data_file(Env* env) noexcept nogil:
    if is_folder_replaced(<RealDisk*>env.disk.extra):
        return False
    return file_state(env.pager.file, atomic_load64(&env.pager.file_pages) << PAGE_SHIFT) == FILE_IN_PLACE


cdef bint has_lost_its_name(Env* env) noexcept nogil:
    """Whether the name of the data file leads to another file, whose journals the folder may hold."""
    if not has_named_files(env):
        return False
    return inode_at((<RealDisk*>env.disk.extra).directory, DATA_NAME) not in (0, (<RealFile*>env.pager.file).inode)


cdef int reserve_in_own_journal(Env* env, uint64_t bytes_max, ErrorDetail* error) noexcept nogil:
    """As `journal_prepare`, but poison the environment rather than make a journal among another database's files."""
    if not journal_has_room(&env.journal, bytes_max) and has_lost_its_name(env):
        report_loss(DATA_NAME, EIDRM, error)
        env_poison(env, error)
        return error.code
    return journal_prepare(&env.journal, bytes_max, error)


cdef void stop_reads_of_damaged_file(Env* env) noexcept nogil:
    """Make every read fail if the data file no longer holds the pages that readers would find through the map."""
    cdef PageLoss* loss = &env.pager.loss
    if not has_named_files(env) or not is_overwritten(env.pager.file):
        return
    mutex_lock(&windows_mutex)
    if not atomic_load64(&loss.happened):
        report_loss(DATA_NAME, EIDRM, &loss.cause)
        atomic_store64(&loss.happened, 1)
    mutex_unlock(&windows_mutex)


cdef int copy_bytes(DiskFile* source, DiskFile* target, uint64_t size_bytes) noexcept nogil:
    cdef void* buffer = NULL
    cdef uint64_t offset = 0
    cdef uint64_t step
    cdef int result = 0
    if posix_memalign(&buffer, SECTOR_SIZE, RESTORE_STEP_BYTES) != 0:
        return ENOMEM
    while offset < size_bytes and result == 0:
        step = min(size_bytes - offset, <uint64_t>RESTORE_STEP_BYTES)
        result = source.disk.read(source, buffer, step, offset) or disk_write(target, buffer, step, offset)
        offset += step
    free(buffer)
    return result


cdef int restore_journal(Disk* disk, JournalFile* entry) noexcept nogil:
    """Give the name of a journal to a durable copy of it, and go on in that copy. Return 0 or an errno value."""
    cdef DiskFile* copy = NULL
    cdef int result
    disk.unlink(disk, RESTORING_NAME)      # a crash may have left one
    result = disk.open(disk, RESTORING_NAME, DISK_CREATE | DISK_DIRECT, &copy)
    if result != 0:
        return result
    result = copy_bytes(entry.file, copy, entry.size_bytes) or disk.sync(copy, DISK_SYNC_FULL)
    result = result or disk.rename(disk, RESTORING_NAME, entry.file.name) or disk.sync_dir(disk)
    if result != 0:
        disk.close(copy)
        disk.unlink(disk, RESTORING_NAME)
        return result
    strncpy(copy.name, entry.file.name, DISK_NAME_MAX)
    disk.close(entry.file)
    entry.file = copy
    return 0


cdef int confirm_journal(Env* env, JournalFile* entry, ErrorDetail* error) noexcept nogil:
    """Make sure that a journal has its name. The journal's mutex is held, so that no checkpoint recycles it."""
    cdef FileState state = file_state(entry.file, entry.size_bytes)
    cdef int attempts = 0
    while state == FILE_NAMELESS and attempts < RESTORE_ATTEMPTS_MAX and restore_journal(env.disk, entry) == 0:
        atomic_add64(&(<Member*>env).journals_restored, 1)
        attempts += 1
        state = file_state(entry.file, entry.size_bytes)
    return OK if state == FILE_IN_PLACE else report_loss(entry.file.name, ENOLINK, error)


cdef int stamp_data_file(Env* env, ErrorDetail* error) noexcept nogil:
    """Move the stamp on, and return OK unless the data file was overwritten.

    A commit does this before it appends its record, which could otherwise bring pages of the copy into a recovery.
    """
    if not has_named_files(env):
        return OK
    move_stamp(watch_of(env.pager.file))
    return report_loss(DATA_NAME, EIDRM, error) if is_overwritten(env.pager.file) else OK


cdef int confirm_not_overwritten(Env* env, ErrorDetail* error) noexcept nogil:
    """Return OK unless the data file or the seals were overwritten. For the closing of an environment."""
    cdef Seals* seals = <Seals*>env.pager.seals
    if not has_named_files(env):
        return OK
    check_stamp(watch_of(env.pager.file))
    if is_overwritten(env.pager.file):
        return report_loss(DATA_NAME, EIDRM, error)
    if seals == NULL:
        return OK
    check_samples(watch_of(seals.file))
    return report_loss(SEALS_NAME, EIDRM, error) if is_overwritten(seals.file) else OK


cdef int refuse_marked_folder(Env* env, ErrorDetail* error) noexcept nogil:
    """Refuse to open a folder for writing whose files were overwritten and have not been checked since."""
    if not has_named_files(env) or inode_at((<RealDisk*>env.disk.extra).directory, OVERWRITTEN_NAME) == 0:
        return OK
    error_set(error, E_CORRUPT, "files were overwritten while they were open, and may mix old and new pages. Open the "
              "folder once from Python, which checks them.")
    return E_CORRUPT


cdef int confirm_files(Env* env, ErrorDetail* error) noexcept nogil:
    """Return OK if a recovery would find every record that was appended. Otherwise the environment must be poisoned."""
    cdef Seals* seals = <Seals*>env.pager.seals
    cdef JournalFile* entry
    cdef int result
    if not has_named_files(env):
        return OK
    if not has_data_file(env):
        return report_loss(DATA_NAME, EIDRM, error)
    if seals != NULL and file_state(seals.file, 0) != FILE_IN_PLACE:
        return report_loss(SEALS_NAME, EIDRM, error)
    mutex_lock(&env.journal.mutex)
    if follow_replaced_journals(<RealDisk*>env.disk.extra):
        result = confirm_journal(env, env.journal.current, error)
    else:
        result = report_loss(env.journal.current.file.name, ENOLINK, error)
    entry = env.journal.finished
    while entry != NULL and result == OK:
        result = confirm_journal(env, entry, error)
        entry = entry.next
    mutex_unlock(&env.journal.mutex)
    if result != OK:
        begin_empty_journal(env)
    return result


cdef void begin_empty_journal(Env* env) noexcept nogil:
    """Give the last checkpoint a journal to name, so that the next opening needs none of the earlier ones."""
    cdef ErrorDetail ignored               # the checkpoint fills the data file in any case
    error_clear(&ignored)
    if not env.header.features_incompatible & FEATURE_STORES:
        journal_start(&env.journal, env.journal.current.number + 1, JOURNAL_BYTES_FIRST, True, &ignored)


cdef bint calls_for_last_checkpoint(const Env* env, const ErrorDetail* cause) noexcept nogil:
    """Whether a failure is the loss of a journal that a checkpoint can replace. It cannot replace the stores' log."""
    return cause.errno_ == ENOLINK and not env.header.features_incompatible & FEATURE_STORES


cdef void confirm_idle_files(Env* env) noexcept nogil:
    """Confirm the files in place of a commit. One that is being written does so itself."""
    cdef ErrorDetail error
    cdef bint is_idle
    error_clear(&error)
    mutex_lock(&env.mutex)
    is_idle = not env.journal_busy and env.poison.code == OK
    env.journal_busy |= is_idle
    mutex_unlock(&env.mutex)
    if not is_idle:
        return
    check_stamp(watch_of(env.pager.file))
    if confirm_files(env, &error) != OK:
        env_poison(env, &error)
    journal_give(env)
    if error.code != OK:
        checkpoint_start(env)


cdef bint is_within(const char* path, const char* folder) noexcept nogil:
    cdef size_t size = strlen(folder)
    return strncmp(path, folder, size) == 0 and (path[size] == 0 or path[size] == c"/")


cdef bint visit_within(Env* env, const char* folder) noexcept nogil:
    """Keep an environment open until `visit_end`, if it is in the folder."""
    cdef bint visits
    if not has_named_files(env) or not is_within((<RealDisk*>env.disk.extra).path, folder):
        return False
    mutex_lock(&env.mutex)
    visits = not env.closing
    env.visitors += visits
    mutex_unlock(&env.mutex)
    return visits


cdef FilesReport* check_files_within(const char* folder) noexcept nogil:
    cdef FilesReport* reports = NULL
    cdef FilesReport* report
    cdef Member* member
    mutex_lock(&members_mutex)
    member = members
    while member != NULL:
        if visit_within(&member.env, folder):
            mutex_unlock(&members_mutex)
            confirm_idle_files(&member.env)
            report = <FilesReport*>calloc(1, sizeof(FilesReport))
            mutex_lock(&members_mutex)
            mutex_lock(&member.env.mutex)
            if report != NULL:
                strncpy(report.folder, (<RealDisk*>member.env.disk.extra).path, PATH_MAX_BYTES)
                report.journals_restored = atomic_load64(&member.journals_restored)
                report.is_lost = member.env.poison.errno_ in (EIDRM, ENOLINK) and not member.needs_last_checkpoint
                report.next = reports
                reports = report
            visit_end(&member.env)
            mutex_unlock(&member.env.mutex)
        member = member.next
    mutex_unlock(&members_mutex)
    return reports


def check_open_files(folder):
    """Confirm the files of the environments that are open in a folder or below it, as a commit does. Blocks.

    Return for each its folder, how many journals it has restored, and whether it has lost what it cannot save.
    """
    cdef bytes path = os.fsencode(folder)
    cdef const char* prefix = path
    cdef FilesReport* report
    cdef FilesReport* following
    cdef list reports = []
    with nogil:
        report = check_files_within(prefix)
    while report != NULL:
        reports.append((os.fsdecode(<bytes>report.folder), report.journals_restored, report.is_lost))
        following = report.next
        free(report)
        report = following
    return reports
