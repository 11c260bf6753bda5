"""Wraps a `Disk` (`disk.pxd`) for Python, which can list and read its files or open an environment on it."""

from libc.errno cimport EROFS

from pynori_core.base cimport error_clear, raise_error


cdef class DiskHandle:
    """An existing directory, or with None a memory disk, whose files outlive the environments opened on it."""

    def __init__(self, directory=None):
        cdef ErrorDetail error
        cdef bytes path
        cdef int code
        error_clear(&error)
        if self.disk != NULL:
            raise ValueError("a handle can be initialized only once")
        if directory is None:
            code = disk_open_memory(&self.disk, &error)
        else:
            path = os.fsencode(directory)
            code = disk_open_real(path, NULL, &self.disk, &error)
        if code != OK:
            raise_error(&error)

    def __dealloc__(self):
        if self.disk != NULL:
            self.disk.release(self.disk)

    def size(self, str name not None):
        """Bytes of a file."""
        cdef DiskFile* file = self.open_file(name)
        cdef uint64_t size_bytes = 0
        cdef int result = self.disk.size(file, &size_bytes)
        self.disk.close(file)
        if result != 0:
            raise OSError(result, os.strerror(result), name)
        return size_bytes

    def read(self, str name not None, uint64_t offset, uint64_t size):
        """`size` bytes of a file. Raises OSError, also when the file ends before."""
        cdef DiskFile* file = self.open_file(name)
        cdef bytearray content = bytearray(size)
        cdef int result = self.disk.read(file, <char*>content, size, offset)
        self.disk.close(file)
        if result != 0:
            raise OSError(result, os.strerror(result), name)
        return bytes(content)

    def add_file(self, str name not None, pieces):
        """Create a file from an iterable of bytes, without syncing it. Raises OSError."""
        cdef DiskFile* file = NULL
        cdef bytes encoded = name.encode()
        cdef bytes piece
        cdef uint64_t offset = 0
        cdef int result = self.disk.open(self.disk, encoded, DISK_CREATE, &file)
        if result != 0:
            raise OSError(result, os.strerror(result), name)
        try:
            for piece in pieces:
                result = disk_write(file, <const char*>piece, len(piece), offset)
                if result != 0:
                    raise OSError(result, os.strerror(result), name)
                offset += len(piece)
        finally:
            self.disk.close(file)

    cdef DiskFile* open_file(self, str name) except NULL:
        cdef DiskFile* file = NULL
        cdef bytes encoded = name.encode()
        cdef int result = self.disk.open(self.disk, encoded, DISK_READ_ONLY, &file)
        if result != 0:
            raise OSError(result, os.strerror(result), name)
        return file

    def names(self):
        """Names of the files, sorted."""
        cdef list found = []
        cdef int result = self.disk.list(self.disk, list_name, <void*>found)
        if result != 0:
            raise OSError(result, os.strerror(result))
        return sorted(found)


cdef class UnlockedHandle(DiskHandle):
    """A directory whose files can only be read, and whose lock is ignored, so that another process may have it open.

    That process may change the files meanwhile. The caller must find that out, and then discard what it has read.
    """

    def __init__(self, directory not None):
        DiskHandle.__init__(self, directory)
        self.disk.open = open_for_reading
        self.disk.lock = skip_lock


cdef int open_for_reading(Disk* disk, const char* name, int flags, DiskFile** file) noexcept nogil:
    return real_open(disk, name, flags, file) if flags & DISK_READ_ONLY else EROFS


cdef int skip_lock(Disk* disk, const char* name, char* holder, size_t holder_size) noexcept nogil:
    return 0


cdef void list_name(void* context, const char* name) noexcept nogil:
    with gil:
        (<list>context).append(name.decode())
