"""The memory disk behind the seam of `disk.pxd`.

It keeps a table of names over anonymous memory files. The calls are those of the real disk, with syncs that do nothing,
so in-memory databases run the same engine.
"""

from libc.stdlib cimport realloc

from pynori_core.base cimport Mutex, mutex_destroy, mutex_init, mutex_lock, mutex_unlock


cdef struct MemoryName:
    int descriptor                 # -1: free entry
    char name[64]

cdef struct MemoryDisk:
    Mutex mutex                    # guards all below
    MemoryName* names
    int count
    bint locked


cdef MemoryName* memory_find(MemoryDisk* memory, const char* name) noexcept nogil:
    cdef int i
    for i in range(memory.count):
        if memory.names[i].descriptor >= 0 and strcmp(memory.names[i].name, name) == 0:
            return &memory.names[i]
    return NULL


cdef MemoryName* memory_add(MemoryDisk* memory, const char* name) noexcept nogil:
    cdef MemoryName* names
    cdef MemoryName* entry = NULL
    cdef int i
    for i in range(memory.count):
        if memory.names[i].descriptor < 0:
            entry = &memory.names[i]
            break
    if entry == NULL:
        if memory.count >= MEMORY_FILES_MAX:
            return NULL
        names = <MemoryName*>realloc(memory.names, (memory.count + 1) * sizeof(MemoryName))
        if names == NULL:
            return NULL
        memory.names = names
        entry = &names[memory.count]
        memory.count += 1
    memset(entry, 0, sizeof(MemoryName))
    strncpy(entry.name, name, DISK_NAME_MAX - 1)
    entry.descriptor = memory_file(is_secret=False)
    return entry if entry.descriptor >= 0 else NULL


cdef int memory_open(Disk* disk, const char* name, int flags, DiskFile** file) noexcept nogil:
    cdef MemoryDisk* memory = <MemoryDisk*>disk.extra
    cdef MemoryName* entry
    cdef int descriptor = -1
    cdef int result = 0
    if strlen(name) >= DISK_NAME_MAX:
        return EINVAL
    mutex_lock(&memory.mutex)
    entry = memory_find(memory, name)
    if entry != NULL and flags & DISK_CREATE:
        result = EEXIST
    elif entry == NULL and not flags & DISK_CREATE:
        result = ENOENT
    elif entry == NULL:
        entry = memory_add(memory, name)
        result = 0 if entry != NULL else ENOMEM
    if result == 0:
        descriptor = fcntl(entry.descriptor, F_DUPFD_CLOEXEC, 0)
        result = 0 if descriptor >= 0 else errno
    mutex_unlock(&memory.mutex)
    if result != 0:
        return result
    file[0] = file_new(disk, name, descriptor)
    if file[0] == NULL:
        return ENOMEM
    file[0].durable = True
    return 0


cdef int memory_lock(Disk* disk, const char* name, char* holder, size_t holder_size) noexcept nogil:
    cdef MemoryDisk* memory = <MemoryDisk*>disk.extra
    cdef bint busy
    mutex_lock(&memory.mutex)
    busy = memory.locked
    memory.locked = True
    mutex_unlock(&memory.mutex)
    snprintf(holder, holder_size, "this process")
    return EAGAIN if busy else 0


cdef void memory_unlock(Disk* disk) noexcept nogil:
    cdef MemoryDisk* memory = <MemoryDisk*>disk.extra
    mutex_lock(&memory.mutex)
    memory.locked = False
    mutex_unlock(&memory.mutex)


cdef int memory_rename(Disk* disk, const char* source, const char* target) noexcept nogil:
    cdef MemoryDisk* memory = <MemoryDisk*>disk.extra
    cdef MemoryName* entry
    cdef MemoryName* replaced
    cdef int result = ENOENT
    mutex_lock(&memory.mutex)
    entry = memory_find(memory, source)
    if entry != NULL:
        result = 0
        replaced = memory_find(memory, target)
        if replaced != NULL and replaced != entry:
            close_descriptor(replaced.descriptor)
            replaced.descriptor = -1
        strncpy(entry.name, target, DISK_NAME_MAX - 1)
    mutex_unlock(&memory.mutex)
    return result


cdef int memory_unlink(Disk* disk, const char* name) noexcept nogil:
    cdef MemoryDisk* memory = <MemoryDisk*>disk.extra
    cdef MemoryName* entry
    cdef int result = ENOENT
    mutex_lock(&memory.mutex)
    entry = memory_find(memory, name)
    if entry != NULL:
        close_descriptor(entry.descriptor)
        entry.descriptor = -1
        result = 0
    mutex_unlock(&memory.mutex)
    return result


cdef int memory_nothing(Disk* disk) noexcept nogil:
    return 0


cdef int memory_space(Disk* disk, uint64_t* free_bytes) noexcept nogil:
    free_bytes[0] = <uint64_t>-1
    return 0


cdef int memory_list(Disk* disk, DiskListCallback callback, void* context) noexcept nogil:
    """The callback gets a copy of each name, so that it may open and unlink."""
    cdef MemoryDisk* memory = <MemoryDisk*>disk.extra
    cdef char name[64]
    cdef int i = 0
    while True:
        mutex_lock(&memory.mutex)
        while i < memory.count and memory.names[i].descriptor < 0:
            i += 1
        if i >= memory.count:
            mutex_unlock(&memory.mutex)
            return 0
        strncpy(name, memory.names[i].name, DISK_NAME_MAX)
        i += 1
        mutex_unlock(&memory.mutex)
        callback(context, name)


cdef void memory_release(Disk* disk) noexcept nogil:
    cdef MemoryDisk* memory = <MemoryDisk*>disk.extra
    cdef int i
    for i in range(memory.count):
        if memory.names[i].descriptor >= 0:
            close_descriptor(memory.names[i].descriptor)
    mutex_destroy(&memory.mutex)
    free(memory.names)
    disk_free(disk)


cdef int disk_open_memory(Disk** disk, ErrorDetail* error) noexcept nogil:
    cdef Disk* made = disk_new(sizeof(MemoryDisk))
    if made == NULL:
        return disk_error(error, ENOMEM, b"open", b"memory", 0)
    mutex_init(&(<MemoryDisk*>made.extra).mutex)
    made.open = memory_open
    made.lock = memory_lock
    made.unlock = memory_unlock
    made.sync = file_sync_nothing
    made.allocate = file_allocate_memory
    made.rename = memory_rename
    made.unlink = memory_unlink
    made.sync_dir = memory_nothing
    made.space = memory_space
    made.list = memory_list
    made.settle = memory_nothing
    made.release = memory_release
    disk[0] = made
    return OK
