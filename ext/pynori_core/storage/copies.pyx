"""Keeps spare copies of decrypted pages that are evicted while a transaction may still point into them.

An evicted page is normally decrypted from the data file again when a reader touches it (`window.pyx`). That happens
in a signal handler, which cannot return an error to the reader. So if the data file fails to deliver the page a
second time, it is taken from here. The copies are encrypted, and are stored in a ring of anonymous files.

The copies belong to a window, whose mutex guards them. Its signal handler calls these functions, so they must not
use `malloc`.
"""

from libc.stdint cimport uint8_t, uint64_t

cdef extern from "pynori_memory.h":
    void memory_discard "pyn_memory_discard"(void* memory, size_t size) noexcept nogil

cdef enum:
    COPIES_PER_FILE = 256
    COPY_FILES_MAX = 128           # 256 MB: four of the largest documents. Beyond that the oldest copies go

cdef struct CopyFile:
    uint8_t* base
    uint64_t pages[COPIES_PER_FILE]
    Seal seals[COPIES_PER_FILE]

cdef struct Relay:                 # a place in a memory file, through which a page is copied from or to a mapped file
    int descriptor
    uint64_t offset

cdef struct PageCopies:
    Disk* disk                     # NULL: the window keeps no copies
    const Cipher* cipher
    uint64_t count                 # made since the last `copies_drop`
    CopyFile* files[COPY_FILES_MAX]


cdef bint relay_page(Relay relay, uint8_t* target, uint8_t* source) noexcept nogil:
    """Copy by the kernel, which reports a failure of the disk behind a map. memcpy would get SIGBUS."""
    cdef iovec vector = iovec(source, PAGE_SIZE)
    return write_descriptor(relay.descriptor, &vector, 1, relay.offset) == 0 \
        and read_descriptor(relay.descriptor, target, PAGE_SIZE, relay.offset) == 0


cdef bint copies_add(PageCopies* copies, Relay relay, uint64_t page, uint8_t* plain) noexcept nogil:
    """Store a copy of a page, encrypting `plain` in place. Return False if it cannot be stored."""
    cdef CopyFile** file = &copies.files[copies.count // COPIES_PER_FILE % COPY_FILES_MAX]
    cdef uint64_t index = copies.count % COPIES_PER_FILE
    if file[0] == NULL:
        file[0] = <CopyFile*>memory_take(sizeof(CopyFile), False)
        if file[0] == NULL:
            return False
        if copies.disk.spill(copies.disk, COPIES_PER_FILE * PAGE_SIZE, &file[0].base) != 0:
            memory_give(file[0], sizeof(CopyFile))
            file[0] = NULL
            return False
    file[0].pages[index] = page
    cipher_seal(copies.cipher, KEY_SPILL, plain, PAGE_SIZE, &page, sizeof(page), &file[0].seals[index])
    if not relay_page(relay, file[0].base + index * PAGE_SIZE, plain):
        return False
    if index == COPIES_PER_FILE - 1:
        memory_discard(file[0].base, COPIES_PER_FILE * PAGE_SIZE)      # the file keeps the bytes
    copies.count += 1
    return True


cdef bint copies_find(const PageCopies* copies, Relay relay, uint64_t page, uint8_t* plain) noexcept nogil:
    """Decrypt the latest copy of a page into `plain`. Return False if there is no intact one."""
    cdef uint64_t number = copies.count
    cdef const CopyFile* file
    while number > 0 and copies.count - number < COPIES_PER_FILE * COPY_FILES_MAX:
        number -= 1
        file = copies.files[number // COPIES_PER_FILE % COPY_FILES_MAX]
        if file.pages[number % COPIES_PER_FILE] == page:
            if not relay_page(relay, plain, file.base + number % COPIES_PER_FILE * PAGE_SIZE):
                return False
            return cipher_unseal(copies.cipher, KEY_SPILL, plain, PAGE_SIZE, &page, sizeof(page),
                                 &file.seals[number % COPIES_PER_FILE])
    return False


cdef void copies_drop(PageCopies* copies) noexcept nogil:
    cdef int index
    for index in range(COPY_FILES_MAX):
        if copies.files[index] != NULL:
            copies.disk.unspill(copies.disk, copies.files[index].base, COPIES_PER_FILE * PAGE_SIZE)
            memory_give(copies.files[index], sizeof(CopyFile))
            copies.files[index] = NULL
    copies.count = 0
