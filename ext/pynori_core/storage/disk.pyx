"""Implements the `Disk` interface of `disk.pxd` on a real directory.

The `file_*` functions work on descriptors and are shared with the memory disk. Names are resolved relative to a
directory descriptor, so the directory may be renamed while it is open. Writes are repeated after short counts and
interruptions, but a failed sync is never retried.

A new environment is *unsettled* until it is complete. It is built in a directory named `.creating-<name>`, which
`real_settle` renames. If an empty directory already exists, the environment is created *in place*, and only its data
file has a temporary name. Either way, a crash never leaves half an environment under the final name.

Journals may be in another directory. Then the link `journals` leads there, and the link `database` leads back.
"""

import os

from libc.errno cimport EAGAIN, EDQUOT, EEXIST, EIDRM, EINVAL, ENOENT, ENOMEM, ENOSPC, ENOTEMPTY, EOPNOTSUPP, errno
from libc.stdint cimport uint8_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.stdio cimport rename as rename_path, snprintf
from libc.string cimport memset, strchr, strcmp, strerror, strlen, strncmp, strncpy, strrchr

from pynori_core.base cimport (
    E_BUSY, E_DISK_FULL, E_INVALID, E_IO, E_NOT_FOUND, E_NO_MEMORY, E_UNSAFE_FILESYSTEM, HANDLE_DISK, HANDLE_FILE,
    HANDLE_MAPPING, OK, ForkMark, atomic_store64, error_set, fork_forget, fork_watch, handle_closed, handle_opened,
    mutex_init,
)

cdef extern from "pynori_disk.h" nogil:
    int PYN_DIRECT_FLAGS
    int PYN_MAP_FLAGS
    int sync_descriptor "pyn_sync"(int descriptor, int full) noexcept
    int read_descriptor "pyn_read"(int descriptor, void* buffer, size_t size, uint64_t offset) noexcept
    int read_descriptor_cached "pyn_read_cached"(int descriptor, void* buffer, size_t size, uint64_t offset) noexcept
    int write_descriptor "pyn_write"(int descriptor, iovec* vectors, int count, uint64_t offset) noexcept
    int allocate_descriptor "pyn_allocate"(int descriptor, uint64_t size) noexcept
    int memory_file "pyn_memory_file"(bint is_secret) noexcept
    int nameless_file "pyn_nameless_file"(int directory) noexcept
    int lock_descriptor "pyn_lock"(int descriptor) noexcept
    void unlock_descriptor "pyn_unlock"(int descriptor) noexcept
    void identity_text "pyn_identity"(char* text, size_t size) noexcept
    int random_bytes "pyn_random"(void* buffer, size_t size) noexcept
    uint64_t unix_ms "pyn_unix_ms"() noexcept
    const char* unsafe_filesystem "pyn_unsafe_filesystem"(int descriptor, int* lasting) noexcept
    void prefetch_descriptor "pyn_prefetch"(int descriptor, uint64_t offset, uint64_t size) noexcept

    int O_RDONLY, O_RDWR, O_CREAT, O_EXCL, O_TRUNC, O_CLOEXEC, O_DIRECTORY, F_DUPFD_CLOEXEC, AT_FDCWD, AT_REMOVEDIR
    int O_NOFOLLOW
    int LOCK_SH, LOCK_EX, LOCK_NB
    int flock(int descriptor, int operation) noexcept
    int PROT_READ, PROT_WRITE, MAP_SHARED
    void* MAP_FAILED
    int open_path "open"(const char* path, int flags, ...) noexcept
    int openat(int directory, const char* name, int flags, ...) noexcept
    int close_descriptor "close"(int descriptor) noexcept
    int fcntl(int descriptor, int command, ...) noexcept
    int ftruncate(int descriptor, long long size) noexcept
    int renameat(int source_directory, const char* source, int target_directory, const char* target) noexcept
    int unlinkat(int directory, const char* name, int flags) noexcept
    int make_directory "mkdir"(const char* path, unsigned int mode) noexcept
    void* mmap(void* address, size_t size, int protection, int flags, int descriptor, long long offset) noexcept
    int munmap(void* address, size_t size) noexcept
    cdef struct stat_result "stat":
        long long st_size
        unsigned long long st_dev, st_ino
    long readlinkat(int directory, const char* name, char* target, size_t size) noexcept
    int fstatat(int directory, const char* name, stat_result* status, int flags) noexcept
    int fstat(int descriptor, stat_result* status) noexcept
    int free_space "pyn_free_space"(int descriptor, uint64_t* free_bytes) noexcept
    ctypedef struct DIR:
        pass
    cdef struct dirent:
        char d_name[256]
    DIR* fdopendir(int descriptor) noexcept
    void rewinddir(DIR* directory) noexcept
    dirent* readdir(DIR* directory) noexcept
    int closedir(DIR* directory) noexcept

cdef extern from "pynori_system.h" nogil:
    int look_up "pyn_look_up"(int directory, const char* name, uint64_t* inode, uint64_t* size_bytes) noexcept
    int mkdirat(int directory, const char* path, unsigned int mode) noexcept
    int symlinkat(const char* target, int directory, const char* name) noexcept
    char* getcwd(char* buffer, size_t size) noexcept
    int replace_descriptor "pyn_replace_descriptor"(int descriptor, int replaced) noexcept
    bint is_descriptor_path "pyn_is_descriptor_path"(const char* path) noexcept
    void stop_read_ahead "pyn_stop_read_ahead"(int descriptor) noexcept

cdef enum:
    PATH_MAX_BYTES = 4096
    # names of one memory disk: far more than the journals that a checkpoint may lag behind
    MEMORY_FILES_MAX = 65536

cdef const char* DATA_NAME = "data.pynori"
cdef const char* SEALS_NAME = "seals.pynori"
cdef const char* UNSETTLED_NAME = "data.creating"
cdef const char* FIRST_JOURNAL_NAME = "journal.0000000000000001"
cdef const char* READER_IDENTITY = "a process that has opened it read-only"

cdef enum EntryKind:               # of a directory in which an environment is to be made; bits
    ENTRY_UNSETTLED = 1
    ENTRY_JOURNAL = 2
    ENTRY_OTHER = 4

cdef struct RealDisk:
    int directory                  # descriptor
    int journals                   # of the journals' directory; the same one, unless a link leads elsewhere
    int lock                       # descriptor of the lock file, or -1
    ForkMark fork_mark             # closes a child's copy of it
    uint64_t unsettled             # still under its temporary name; atomic for the thread that checks open files
    bint in_place                  # the directory was there before: only the data file has a temporary name
    char path[4096]                # the directory's final path
    char absolute_path[4096]       # the same, whatever becomes the working directory; "" if that is too long
    char journals_path[4096]       # the target of the link `journals`, if there is one
    uint64_t inode                 # of the directory
    uint64_t journals_inode        # of the journals' directory

cdef struct RealFile:              # how `file_new` allocates a DiskFile
    DiskFile file
    uint64_t inode                 # that its name led to when it was opened
    Watch watch

cdef struct SplitListing:          # of one of two directories
    DiskListCallback callback
    void* context
    bint of_journals


cdef int report_loss(const char* name, int errno_value, ErrorDetail* error) noexcept nogil:
    if error != NULL and error.code == OK:
        error_set(error, E_IO, "files were deleted, truncated or replaced while they were open: %s", name)
        error.errno_ = errno_value
    return E_IO


cdef int disk_error(ErrorDetail* error, int errno_value, const char* action, const char* name,
                    uint64_t offset) noexcept nogil:
    cdef int code = E_IO
    if errno_value == EIDRM:
        return report_loss(name, EIDRM, error)
    if errno_value == ENOSPC or errno_value == EDQUOT:
        code = E_DISK_FULL
    elif errno_value == ENOMEM:
        code = E_NO_MEMORY
    if error != NULL and error.code == OK:
        error_set(error, code, "%s: cannot %s at offset %llu: %s", name, action, <unsigned long long>offset,
                  strerror(errno_value))
        error.errno_ = errno_value
        error.offset = offset
    return code


cdef int disk_write(DiskFile* file, const void* buffer, size_t size, uint64_t offset) noexcept nogil:
    cdef iovec vector
    vector.iov_base = <void*>buffer
    vector.iov_len = size
    return file.disk.write(file, &vector, 1, offset)


# Files: the same for both instances, because a memory file is a descriptor too.

cdef inline Watch* watch_of(DiskFile* file) noexcept nogil:
    return &(<RealFile*>file).watch


cdef DiskFile* file_new(Disk* disk, const char* name, int descriptor) noexcept nogil:
    cdef DiskFile* file = <DiskFile*>calloc(1, sizeof(RealFile))
    if file == NULL:
        close_descriptor(descriptor)
        return NULL
    file.disk = disk
    file.descriptor = descriptor
    strncpy(file.name, name, DISK_NAME_MAX - 1)
    handle_opened(HANDLE_FILE)
    return file


cdef int file_close(DiskFile* file) noexcept nogil:
    cdef int result = 0
    if close_descriptor(file.descriptor) != 0:
        result = errno
    handle_closed(HANDLE_FILE)
    free(file)
    return result


cdef int file_size(DiskFile* file, uint64_t* size_bytes) noexcept nogil:
    cdef stat_result status
    if fstat(file.descriptor, &status) != 0:
        return errno
    size_bytes[0] = <uint64_t>status.st_size
    return 0


cdef int file_read(DiskFile* file, void* buffer, size_t size, uint64_t offset) noexcept nogil:
    return read_descriptor(file.descriptor, buffer, size, offset)


cdef int disk_read_cached(DiskFile* file, void* buffer, size_t size, uint64_t offset) noexcept nogil:
    if file.disk.read != file_read:
        return EAGAIN
    if not file.disk.lasting:
        return file_read(file, buffer, size, offset)
    return read_descriptor_cached(file.descriptor, buffer, size, offset)


cdef int file_write(DiskFile* file, iovec* vectors, int count, uint64_t offset) noexcept nogil:
    if watch_of(file).kind == WATCH_DATA:
        return write_data(watch_of(file), vectors, count, offset)
    if watch_of(file).kind == WATCH_SEALS:
        return write_seals(watch_of(file), vectors, count, offset)
    if watch_of(file).kind == WATCH_JOURNAL:
        return write_journal(watch_of(file), vectors, count, offset)
    return write_descriptor(file.descriptor, vectors, count, offset)


cdef int file_sync(DiskFile* file, int kind) noexcept nogil:
    return sync_descriptor(file.descriptor, kind == DISK_SYNC_FULL)


cdef int file_sync_nothing(DiskFile* file, int kind) noexcept nogil:
    return 0


cdef int file_allocate(DiskFile* file, uint64_t size_bytes) noexcept nogil:
    return allocate_descriptor(file.descriptor, size_bytes)


cdef int file_truncate(DiskFile* file, uint64_t size_bytes) noexcept nogil:
    return 0 if ftruncate(file.descriptor, <long long>size_bytes) == 0 else errno


cdef int file_allocate_memory(DiskFile* file, uint64_t size_bytes) noexcept nogil:
    """Memory is taken page by page on first touch: reserving it all would cost more than a small database holds."""
    cdef uint64_t present = 0
    cdef int result = file_size(file, &present)
    if result != 0 or present >= size_bytes:
        return result
    return file_truncate(file, size_bytes)


cdef int file_map(DiskFile* file, uint64_t size_bytes, uint8_t** base) noexcept nogil:
    cdef void* address = mmap(NULL, size_bytes, PROT_READ, PYN_MAP_FLAGS, file.descriptor, 0)
    if address == MAP_FAILED:
        return errno
    base[0] = <uint8_t*>address
    handle_opened(HANDLE_MAPPING)
    return 0


cdef void file_unmap(DiskFile* file, uint8_t* base, uint64_t size_bytes) noexcept nogil:
    handle_closed(HANDLE_MAPPING)
    munmap(base, size_bytes)


cdef void file_prefetch(DiskFile* file, uint64_t offset, uint64_t size_bytes) noexcept nogil:
    prefetch_descriptor(file.descriptor, offset, size_bytes)


cdef int no_spill(Disk* disk, uint64_t size_bytes, uint8_t** base) noexcept nogil:
    return EOPNOTSUPP


cdef int real_spill(Disk* disk, uint64_t size_bytes, uint8_t** base) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    cdef void* address
    cdef int descriptor
    cdef int result
    if not disk.lasting:
        return EOPNOTSUPP
    descriptor = nameless_file(real.directory)
    if descriptor < 0:
        return errno
    result = allocate_descriptor(descriptor, size_bytes)
    if result == 0:
        address = mmap(NULL, size_bytes, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor, 0)
        if address == MAP_FAILED:
            result = errno
        else:
            base[0] = <uint8_t*>address
            handle_opened(HANDLE_MAPPING)
    close_descriptor(descriptor)
    return result


cdef void disk_unspill(Disk* disk, uint8_t* base, uint64_t size_bytes) noexcept nogil:
    handle_closed(HANDLE_MAPPING)
    munmap(base, size_bytes)


cdef int disk_random(Disk* disk, void* buffer, size_t size) noexcept nogil:
    return random_bytes(buffer, size)


cdef uint64_t disk_time_ms(Disk* disk) noexcept nogil:
    return unix_ms()


cdef int disk_space(Disk* disk, uint64_t* free_bytes) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    return free_space(real.directory, free_bytes)


# The real disk.

cdef char process_filesystem[16]  # The unsafe type that this process may use, or "". The name of each type is shorter.


def allow_filesystem_type(str name not None):
    """Let all environments of this process use an unsafe type of file system. Call it before any is opened."""
    cdef bytes encoded = os.fsencode(name)
    strncpy(process_filesystem, encoded, sizeof(process_filesystem) - 1)


allow_filesystem_type(os.environ.get("PYNORI_ALLOW_UNSAFE_FILESYSTEM", ""))


cdef bint is_journal_name(const char* name) noexcept nogil:
    return strncmp(name, b"journal.", 8) == 0


cdef int directory_of(RealDisk* real, const char* name) noexcept nogil:
    return real.journals if is_journal_name(name) else real.directory


cdef void set_path(RealDisk* real, const char* path) noexcept nogil:
    cdef char working[4096]
    while strncmp(path, b"/../", 4) == 0:      # So a folder is bound where descriptors have no paths.
        path += 3
    strncpy(real.path, path, PATH_MAX_BYTES - 1)
    memset(real.absolute_path, 0, PATH_MAX_BYTES)
    # A directory that is opened through a descriptor must still notice when another one takes its name.
    if is_descriptor_path(path) and readlinkat(AT_FDCWD, path, real.absolute_path, PATH_MAX_BYTES - 1) > 0:
        strncpy(real.path, real.absolute_path, PATH_MAX_BYTES)
        return
    if path[0] == c"/":
        strncpy(real.absolute_path, path, PATH_MAX_BYTES - 1)
    elif (getcwd(working, PATH_MAX_BYTES) == NULL
            or snprintf(real.absolute_path, PATH_MAX_BYTES, "%s/%s", working, path) >= PATH_MAX_BYTES):
        real.absolute_path[0] = 0


cdef uint64_t inode_at(int directory, const char* path) noexcept nogil:
    """Return the inode that a path leads to, or 0 if it leads nowhere."""
    cdef uint64_t inode = 0
    cdef uint64_t size_bytes
    if look_up(directory, path, &inode, &size_bytes) != 0:
        return 0
    return inode


cdef bint leads_back(RealDisk* real, int journals) noexcept nogil:
    """Whether the link `database` in a directory of journals leads to this one. If not, one of the two is a copy."""
    cdef stat_result own, owner
    return (fstat(real.directory, &own) == 0 and fstatat(journals, b"database", &owner, 0) == 0
            and own.st_dev == owner.st_dev and own.st_ino == owner.st_ino)


cdef int follow_journals(RealDisk* real, ErrorDetail* error) noexcept nogil:
    """Open the directory that the link `journals` names."""
    cdef char* target = real.journals_path
    cdef long size = readlinkat(real.directory, b"journals", target, PATH_MAX_BYTES - 1)
    cdef int descriptor
    if size < 0:
        return OK if errno == ENOENT or errno == EINVAL else disk_error(error, errno, b"read", b"journals", 0)
    target[size] = 0
    descriptor = openat(real.directory, b"journals", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    if descriptor < 0:
        error_set(error, E_IO, "the journals in %s cannot be opened: %s", target, strerror(errno))
        return E_IO
    real.journals = descriptor
    real.journals_inode = inode_at(descriptor, b".")
    if not leads_back(real, descriptor):
        error_set(error, E_IO, "the journals belong to another folder: the link %s/database must lead here", target)
        return E_IO
    return OK


cdef int real_open(Disk* disk, const char* name, int flags, DiskFile** file) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    cdef int mode = O_CLOEXEC | (O_RDONLY if flags & DISK_READ_ONLY else O_RDWR)
    cdef int direct = PYN_DIRECT_FLAGS if flags & DISK_DIRECT else 0
    cdef const char* entry = name
    cdef uint64_t size_bytes
    cdef int descriptor
    if strlen(name) >= DISK_NAME_MAX:
        return EINVAL
    if flags & DISK_CREATE:
        mode |= O_CREAT | O_EXCL
    if real.unsettled and real.in_place and strcmp(name, DATA_NAME) == 0:
        entry = UNSETTLED_NAME
        mode &= ~O_EXCL            # `create_in_place` has made it
    descriptor = openat(directory_of(real, entry), entry, mode | direct, 0o600)
    if descriptor < 0 and direct != 0 and errno == EINVAL:
        direct = 0                 # this file system knows no direct writes; a creation left nothing behind
        unlinkat(directory_of(real, entry), entry, 0) if flags & DISK_CREATE else 0
        descriptor = openat(directory_of(real, entry), entry, mode, 0o600)
    if descriptor < 0:
        return errno
    if strncmp(name, b"run.", 4) == 0:
        stop_read_ahead(descriptor)     # a pass over a sorted run calls `prefetch` itself
    file[0] = file_new(disk, name, descriptor)
    if file[0] == NULL:
        return ENOMEM
    look_up(directory_of(real, entry), entry, &(<RealFile*>file[0]).inode, &size_bytes)
    file[0].direct = direct != 0
    file[0].durable = direct != 0 and not flags & DISK_READ_ONLY
    if flags & DISK_READ_ONLY:
        return 0
    watch_of(file[0]).descriptor = descriptor
    watch_of(file[0]).directory = real.directory
    mutex_init(&watch_of(file[0]).mutex)
    if is_journal_name(name):
        watch_of(file[0]).kind = WATCH_JOURNAL
    elif strcmp(name, DATA_NAME) == 0:
        watch_of(file[0]).kind = WATCH_DATA
    elif strcmp(name, SEALS_NAME) == 0:
        watch_seals(watch_of(file[0]))
    return 0


cdef int lock_file(RealDisk* real, const char* name, int kind, int* descriptor) noexcept nogil:
    """Open a file for reading and lock it without waiting. Return 0 or an errno value."""
    cdef int result = 0
    descriptor[0] = openat(real.directory, name, O_RDONLY | O_CLOEXEC)
    if descriptor[0] < 0:
        return errno
    if flock(descriptor[0], kind | LOCK_NB) != 0:
        result = errno
        close_descriptor(descriptor[0])
    return result


cdef bint is_lock_refused(RealDisk* real, const char* name, int kind) noexcept nogil:
    cdef int descriptor
    cdef int result = lock_file(real, name, kind, &descriptor)
    if result == 0:
        unlock_descriptor(descriptor)
        close_descriptor(descriptor)
    return result == EAGAIN


cdef void read_holder(RealDisk* real, const char* name, char* holder, size_t holder_size) noexcept nogil:
    """Read the identity that a writer has left in the lock file."""
    cdef int descriptor = openat(real.directory, name, O_RDONLY | O_CLOEXEC)
    memset(holder, 0, holder_size)
    if descriptor < 0:
        return
    read_descriptor(descriptor, holder, holder_size - 1, 0)    # a shorter text is what is expected
    close_descriptor(descriptor)
    if strchr(holder, c"\n") != NULL:
        strchr(holder, c"\n")[0] = 0


cdef int write_identity(int descriptor) noexcept nogil:
    """Name this process in the lock file. The name only serves messages, so a full disk may refuse it."""
    cdef char text[128]
    cdef iovec vector
    identity_text(text, sizeof(text))
    vector.iov_base = text
    vector.iov_len = strlen(text)
    cdef int result = write_descriptor(descriptor, &vector, 1, 0)
    if result == 0 and ftruncate(descriptor, <long long>strlen(text)) != 0:
        result = errno
    return 0 if result == ENOSPC or result == EDQUOT else result


cdef int real_lock(Disk* disk, const char* name, char* holder, size_t holder_size) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    cdef int descriptor = openat(real.directory, name, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)
    if descriptor < 0:
        return errno
    cdef int result = lock_descriptor(descriptor)
    snprintf(holder, holder_size, "%s", READER_IDENTITY)
    if result == 0:
        result = EAGAIN if is_lock_refused(real, DATA_NAME, LOCK_EX) else write_identity(descriptor)
    elif result == EAGAIN and is_lock_refused(real, name, LOCK_SH):
        read_holder(real, name, holder, holder_size)
    if result != 0:
        close_descriptor(descriptor)
        return result
    real.lock = descriptor
    fork_watch(&real.fork_mark, drop_lock_in_child, real)
    return 0


cdef int real_lock_shared(Disk* disk, const char* name, char* holder, size_t holder_size) noexcept nogil:
    """Exclude writers but not other readers, without writing. If a copy lacks the lock file, lock its data file."""
    cdef RealDisk* real = <RealDisk*>disk.extra
    cdef int descriptor
    cdef int result = lock_file(real, name, LOCK_SH, &descriptor)
    if result == ENOENT:
        result = lock_file(real, DATA_NAME, LOCK_SH, &descriptor)
        if result == ENOENT:
            return 0               # Opening the data file reports this.
        if result == 0 and inode_at(real.directory, name) != 0:    # A writer has come in between.
            close_descriptor(descriptor)
            result = EAGAIN
    if result != 0:
        read_holder(real, name, holder, holder_size)
        return result
    real.lock = descriptor
    fork_watch(&real.fork_mark, drop_lock_in_child, real)
    return 0


cdef void drop_lock_in_child(void* argument) noexcept nogil:
    """A child's copy of the descriptor would keep the lock beyond the life of its owner."""
    cdef RealDisk* real = <RealDisk*>argument
    close_descriptor(real.lock)
    real.lock = -1


cdef void real_unlock(Disk* disk) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    if real.lock >= 0:
        fork_forget(&real.fork_mark)
        unlock_descriptor(real.lock)
        close_descriptor(real.lock)
        real.lock = -1


cdef int real_rename(Disk* disk, const char* source, const char* target) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    return 0 if renameat(directory_of(real, source), source, directory_of(real, target), target) == 0 else errno


cdef int real_unlink(Disk* disk, const char* name) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    return 0 if unlinkat(directory_of(real, name), name, 0) == 0 else errno


cdef int real_sync_dir(Disk* disk) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    cdef int result = sync_descriptor(real.directory, 1)
    return result if result != 0 or real.journals == real.directory else sync_descriptor(real.journals, 1)


cdef int real_list(Disk* disk, DiskListCallback callback, void* context) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    cdef SplitListing listing = SplitListing(callback, context, False)
    cdef int result
    if real.journals == real.directory:
        return path_list(real.directory, b".", callback, context)
    result = path_list(real.directory, b".", list_some, &listing)
    listing.of_journals = True
    return result or path_list(real.journals, b".", list_some, &listing)


cdef void list_some(void* argument, const char* name) noexcept nogil:
    cdef SplitListing* listing = <SplitListing*>argument
    if is_journal_name(name) == listing.of_journals:
        listing.callback(listing.context, name)


cdef int path_list(int start, const char* path, DiskListCallback callback, void* context) noexcept nogil:
    cdef int descriptor = openat(start, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    cdef DIR* directory
    cdef dirent* entry
    if descriptor < 0:
        return errno
    directory = fdopendir(descriptor)
    if directory == NULL:
        close_descriptor(descriptor)
        return ENOMEM
    entry = readdir(directory)
    while entry != NULL:
        if strcmp(entry.d_name, b".") != 0 and strcmp(entry.d_name, b"..") != 0:
            callback(context, entry.d_name)
        entry = readdir(directory)
    closedir(directory)
    return 0


cdef int temporary_path(const char* path, char* target) noexcept nogil:
    """Write the temporary name of a new directory. No database can have it, so its contents may be removed."""
    cdef const char* slash = strrchr(path, c"/")
    cdef int start = 0 if slash == NULL else <int>(slash + 1 - path)
    cdef int size = snprintf(target, PATH_MAX_BYTES, "%.*s.creating-%s", start, path, path + start)
    return 0 if 0 < size < PATH_MAX_BYTES else EINVAL


cdef int real_settle(Disk* disk) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    cdef char temporary[4096]
    cdef char parent[4096]
    cdef char* slash
    cdef int descriptor, result
    if not real.unsettled:
        return 0
    if real.in_place:
        result = real_sync_dir(disk) or real_rename(disk, UNSETTLED_NAME, DATA_NAME)
        if result != 0:
            return result
        atomic_store64(&real.unsettled, False)
        return real_sync_dir(disk)
    result = temporary_path(real.path, temporary)
    if result != 0:
        return result
    if rename_path(temporary, real.path) != 0:
        return EEXIST if errno == ENOTEMPTY else errno
    atomic_store64(&real.unsettled, False)
    # Sync the parent too: after a power cut a directory without its name is a lost directory.
    strncpy(parent, real.path, PATH_MAX_BYTES)
    slash = strrchr(parent, c"/")
    if slash == NULL:
        strncpy(parent, b".", 2)
    elif slash == parent:
        parent[1] = 0
    else:
        slash[0] = 0
    descriptor = open_path(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    if descriptor < 0:
        return errno
    result = sync_descriptor(descriptor, 1)
    close_descriptor(descriptor)
    return result


cdef void disk_free(Disk* disk) noexcept nogil:
    handle_closed(HANDLE_DISK)
    free(disk.extra)
    free(disk)


cdef void real_release(Disk* disk) noexcept nogil:
    cdef RealDisk* real = <RealDisk*>disk.extra
    real_unlock(disk)
    if real.journals != real.directory:
        close_descriptor(real.journals)
    close_descriptor(real.directory)
    disk_free(disk)


cdef Disk* disk_new(size_t extra_size) noexcept nogil:
    cdef Disk* disk = <Disk*>calloc(1, sizeof(Disk))
    if disk == NULL:
        return NULL
    disk.extra = calloc(1, extra_size)
    if disk.extra == NULL:
        free(disk)
        return NULL
    handle_opened(HANDLE_DISK)
    disk.close = file_close
    disk.size = file_size
    disk.read = file_read
    disk.write = file_write
    disk.sync = file_sync
    disk.allocate = file_allocate
    disk.truncate = file_truncate
    disk.map = file_map
    disk.unmap = file_unmap
    disk.prefetch = file_prefetch
    disk.spill = no_spill
    disk.unspill = disk_unspill
    disk.random = disk_random
    disk.time_ms = disk_time_ms
    return disk


cdef int disk_open_real(const char* directory, const char* allow_filesystem, Disk** disk,
                        ErrorDetail* error) noexcept nogil:
    cdef Disk* made
    cdef RealDisk* real
    cdef const char* unsafe
    cdef int lasting = 1
    cdef int result
    disk[0] = NULL
    if strlen(directory) >= PATH_MAX_BYTES - 16:
        error_set(error, E_INVALID, "path of %zu bytes is too long", strlen(directory))
        return E_INVALID
    made = disk_new(sizeof(RealDisk))
    if made == NULL:
        return disk_error(error, ENOMEM, b"open", directory, 0)
    real = <RealDisk*>made.extra
    real.lock = -1
    set_path(real, directory)
    real.directory = open_path(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    if real.directory < 0:
        result = errno
        disk_free(made)
        if result == ENOENT:
            error_set(error, E_NOT_FOUND, "%s: no such directory", directory)
            return E_NOT_FOUND
        return disk_error(error, result, b"open", directory, 0)
    real.inode = inode_at(real.directory, b".")
    real.journals = real.directory
    result = follow_journals(real, error)
    if result != OK:
        real_release(made)
        return result
    made.open = real_open
    made.spill = real_spill
    made.lock = real_lock
    made.unlock = real_unlock
    made.rename = real_rename
    made.unlink = real_unlink
    made.sync_dir = real_sync_dir
    made.space = disk_space
    made.list = real_list
    made.settle = real_settle
    made.release = real_release
    unsafe = unsafe_filesystem(real.directory, &lasting)
    made.lasting = lasting
    if unsafe == NULL and real.journals != real.directory:
        unsafe = unsafe_filesystem(real.journals, &lasting)
    if allow_filesystem == NULL:
        allow_filesystem = process_filesystem
    if unsafe != NULL and strcmp(unsafe, allow_filesystem) != 0:
        error_set(error, E_UNSAFE_FILESYSTEM, "%s is on file system type '%s', which is not safe for a database. "
                  "To use it anyway, set PYNORI_ALLOW_UNSAFE_FILESYSTEM=%s", directory, unsafe, unsafe)
        real_release(made)
        return E_UNSAFE_FILESYSTEM
    disk[0] = made
    return OK


cdef void remove_entry(void* disk, const char* name) noexcept nogil:
    if strcmp(name, b"lock") != 0:
        real_unlink(<Disk*>disk, name)


cdef bint is_system_entry(const char* name) noexcept nogil:
    """Whether a file system or the Finder of macOS puts this name into a directory that a user takes for empty."""
    return (strcmp(name, b"lost+found") == 0 or strcmp(name, b".snapshot") == 0 or strcmp(name, b".zfs") == 0
            or strcmp(name, b".DS_Store") == 0)


cdef void note_entry(void* kinds, const char* name) noexcept nogil:
    if strcmp(name, UNSETTLED_NAME) == 0:
        (<int*>kinds)[0] |= ENTRY_UNSETTLED
    elif strcmp(name, FIRST_JOURNAL_NAME) == 0 or strcmp(name, SEALS_NAME) == 0:
        (<int*>kinds)[0] |= ENTRY_JOURNAL
    elif strcmp(name, b"lock") != 0 and not is_system_entry(name):
        (<int*>kinds)[0] |= ENTRY_OTHER


cdef bint path_vacant(int start, const char* path) noexcept nogil:
    """Whether an environment may be created here. A journal without `data.creating` is somebody's data."""
    cdef int kinds = 0
    return path_list(start, path, note_entry, &kinds) == 0 and not kinds & ENTRY_OTHER and kinds != ENTRY_JOURNAL


def is_vacant(directory):
    """Whether a directory holds nothing but what a new volume has, or what a creation that was cut off has left."""
    cdef bytes path = os.fsencode(directory)
    return path_vacant(AT_FDCWD, path)


cdef int create_in_place(Disk* disk) noexcept nogil:
    """Begin in a locked directory with an empty unsettled data file, which is durable before any journal is."""
    cdef RealDisk* real = <RealDisk*>disk.extra
    cdef int descriptor
    if not path_vacant(real.directory, b"."):
        return EEXIST              # another process was faster
    real_unlink(disk, FIRST_JOURNAL_NAME)
    real_unlink(disk, SEALS_NAME)
    descriptor = openat(real.directory, UNSETTLED_NAME, O_RDWR | O_CREAT | O_NOFOLLOW | O_TRUNC | O_CLOEXEC, 0o600)
    if descriptor < 0:
        return errno
    close_descriptor(descriptor)
    return real_sync_dir(disk)


cdef int disk_create_real(const char* directory, const char* allow_filesystem, Disk** disk,
                          ErrorDetail* error) noexcept nogil:
    cdef char temporary[4096]
    cdef char final[4096]
    cdef char holder[128]
    cdef size_t size = strlen(directory)
    cdef bint in_place = path_vacant(AT_FDCWD, directory)  # no rename can replace a mount point or a link
    cdef int result
    disk[0] = NULL
    if size == 0 or size >= PATH_MAX_BYTES - 16:
        error_set(error, E_INVALID, "a path must have 1 to %d bytes", PATH_MAX_BYTES - 17)
        return E_INVALID
    strncpy(final, directory, PATH_MAX_BYTES)
    while size > 1 and final[size - 1] == c"/":
        size -= 1
        final[size] = 0
    temporary_path(final, temporary)
    if in_place:
        strncpy(temporary, final, PATH_MAX_BYTES)
    elif readlinkat(AT_FDCWD, temporary, holder, sizeof(holder)) >= 0:  # Its target would be emptied below.
        error_set(error, E_INVALID, "%s is a symbolic link, and a creation needs that name for its temporary folder",
                  temporary)
        return E_INVALID
    elif make_directory(temporary, 0o700) != 0 and errno != EEXIST:
        return disk_error(error, errno, b"create", temporary, 0)
    result = disk_open_real(temporary, allow_filesystem, disk, error)
    if result != OK:
        return result
    set_path(<RealDisk*>disk[0].extra, final)
    (<RealDisk*>disk[0].extra).unsettled = True
    (<RealDisk*>disk[0].extra).in_place = in_place
    result = disk[0].lock(disk[0], b"lock", holder, sizeof(holder))
    if result == EAGAIN:
        error_set(error, E_BUSY, "%s is being created by %s", directory, holder)
        result = E_BUSY
    elif result != 0:
        result = disk_error(error, result, b"lock", temporary, 0)
    else:
        result = create_in_place(disk[0]) if in_place else disk[0].list(disk[0], remove_entry, disk[0])
        if result != 0:
            result = disk_error(error, result, b"create", temporary, 0)
    if result != OK:
        disk[0].release(disk[0])
        disk[0] = NULL
    return result
